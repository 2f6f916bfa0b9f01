// Package network reads trained networks from checkpoints: architecture, weights, class names and
// input specification. A Network is in host memory, and Build creates a model from it on a device.
// SelectKernels derives the kernels of any model from its job. The package must not import
// datasets, workers or commands.
//
// Start reading at Network, then Read.
package network

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"mp/data/input"
	"mp/internal/plain"
	"mp/model"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
)

// Network is an architecture with its weights. Arch, Graph and Arrays suffice for Build; Read fills in the rest.
type Network struct {
	Arch   string
	Graph  *model.Graph           // nil for a built-in architecture
	Arrays map[string]model.Array // float32, by PyTorch's names

	Path     string               // as specified by the user
	Selected checkpoint.Selection // the checkpoint that Path resolved to
	Meta     checkpoint.Meta
	Classes  []string   // names of the outputs; nil if the file has none
	Input    input.Spec // fields that the file does not specify are zero
	Output   string     // what the outputs mean, as in checkpoint.Images; empty: logits of a softmax
	Entry    string     // the key of the weights, if the file has several sets
	Warnings []string

	Classifier       *Network // the source of the head, without its tensors; set by InClassifier
	ClassifierSHA256 string   // of the tensors that InClassifier has added; empty if there are none
}

// Outputs returns the number of classes, or 0 if the head is missing.
func (n Network) Outputs() int {
	for _, head := range model.HeadLayers(n.Arch, n.Graph) {
		if a := n.Arrays[head.Bias]; len(a.Shape) == 1 {
			return int(a.Shape[0])
		}
		if a := n.Arrays[head.Weight]; len(a.Shape) > 1 {
			return int(a.Shape[0])
		}
	}
	if n.Graph == nil {
		return 0
	}
	return n.Graph.Classes
}

// Job returns the job that trained the network, and whether the file has one.
func (n Network) Job() (spec job.Spec, ok bool) {
	return spec, json.Unmarshal(n.Meta.Job, &spec) == nil && spec.Data != ""
}

// Build creates the model, with the network's weights and number of classes. The caller must free
// it.
func (n Network) Build(s *ops.Scope, o model.Options) (*model.Model, error) {
	o.SkipInit = true
	o.Graph = n.Graph
	o.Classes = max(n.Outputs(), 1) // without a head, Load reports that it is missing
	m, err := model.New(s, n.Arch, o)
	if err != nil {
		return nil, err
	}
	if _, err := m.Load(s, n.Arrays, model.Exact); err != nil {
		m.Free()
		return nil, err
	}
	return m, nil
}

// Digest returns a hash of the weights (checkpoint.Digest). It equals that of a float32 file unless
// Reorder has permuted the outputs.
func (n Network) Digest() string {
	var all []checkpoint.Tensor
	for name, a := range n.Arrays {
		all = append(all, checkpoint.Tensor{Name: name, DType: checkpoint.F32, Shape: a.Shape, Data: a.Data})
	}
	return checkpoint.Digest(all)
}

// maxListedClasses is the maximum number of class names in a message.
const maxListedClasses = 12

// Reorder returns the network with its outputs permuted. The required classes come first and must
// all exist, then the preferred ones that exist, then the rest. A network without class names is
// returned unchanged.
func (n Network) Reorder(required, preferred []string) (Network, error) {
	if n.Classes == nil {
		return n, nil
	}

	index := make(map[string]int, len(n.Classes))
	for i, name := range n.Classes {
		index[name] = i
	}
	var order []int
	var names, unknown []string
	taken := make([]bool, len(n.Classes))
	for i, list := range [][]string{required, preferred, n.Classes} {
		for _, name := range list {
			output, ok := index[name]
			if !ok && i == 0 {
				unknown = append(unknown, name)
			}
			if ok && !taken[output] {
				order = append(order, output)
				names = append(names, name)
				taken[output] = true
			}
		}
	}

	if len(unknown) > 0 {
		source := n.Path
		advice := "leave those images out, or train with --init " + n.Path + " on all"
		if n.Classifier != nil {
			source = "--classifier " + n.Classifier.Path
			advice = "build it with the dataset's class names"
		}
		return n, fmt.Errorf("%w: %s does not know %d of the %d classes of these images: %s; it knows %s: %s",
			job.ErrConfig, source, len(unknown), len(required),
			plain.JoinTruncated(unknown, maxListedClasses), plain.JoinTruncated(n.Classes, maxListedClasses), advice)
	}
	if slices.Equal(names, n.Classes) {
		return n, nil
	}

	head := HeadArrays(model.HeadLayers(n.Arch, n.Graph), n.Arrays)
	if len(head) == 0 {
		return n, fmt.Errorf("%w: the classes of %s are in a different order than the dataset's, "+
			"and the model has no classifier head to reorder: "+
			"use a dataset with its classes, %s", job.ErrConfig, n.Path, plain.JoinTruncated(n.Classes, maxListedClasses))
	}

	n.Classes = names
	n.Arrays = maps.Clone(n.Arrays)
	for name, a := range head {
		size := len(a.Data) / len(order)
		permuted := model.Array{Shape: a.Shape, Data: make([]byte, 0, len(a.Data))}
		for _, from := range order {
			permuted.Data = append(permuted.Data, a.Data[from*size:(from+1)*size]...)
		}
		n.Arrays[name] = permuted
	}
	return n, nil
}

// WithNegativeClass turns a network with one logit z into one with the logits (0, z), whose softmax is the sigmoid
// of z. classes are the names of the two outputs, or nil.
func (n Network) WithNegativeClass(classes []string) (Network, error) {
	head := HeadArrays(model.HeadLayers(n.Arch, n.Graph), n.Arrays)
	if len(head) == 0 || !model.HasLinearHead(n.Arch, n.Graph) {
		return n, fmt.Errorf("%w: %s has one logit and does not end with a linear layer, so only mp predict can score it: "+
			"export it with the two logits (0, z)", job.ErrConfig, n.Path)
	}
	n.Classes = classes
	n.Output = ""
	n.Arrays = maps.Clone(n.Arrays)
	for name, a := range head {
		n.Arrays[name] = model.Array{Shape: append([]int64{2}, a.Shape[1:]...), Data: append(make([]byte, len(a.Data)), a.Data...)}
	}
	var err error
	if n.Graph != nil {
		n.Graph, err = n.Graph.WithClasses(2)
	}
	return n, err
}

// HeadArrays returns the weight and bias of each head, which have one row per class.
func HeadArrays(heads []model.HeadLayer, arrays map[string]model.Array) map[string]model.Array {
	out := map[string]model.Array{}
	for _, layer := range heads {
		for _, name := range []string{layer.Weight, layer.Bias} {
			if a, ok := arrays[name]; ok && len(a.Shape) > 0 && a.Shape[0] > 0 {
				out[name] = a
			}
		}
	}
	return out
}

// ClassNames returns the class names of a file, or nil unless there is a distinct one for each output.
func ClassNames(m checkpoint.Images, outputs int) []string {
	sorted := slices.Sorted(slices.Values(m.Classes))
	if len(m.Classes) != outputs || len(slices.Compact(sorted)) != outputs {
		return nil
	}
	return m.Classes
}
