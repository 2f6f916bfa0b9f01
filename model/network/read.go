package network

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mp/data/input"
	"mp/internal/arch"
	"mp/internal/badinput"
	"mp/internal/plain"
	"mp/model"
	"mp/run/checkpoint"
	"mp/run/job"
)

// Names of tensors that are not weights.
const (
	emaPrefix     = "ema."
	BatchesSuffix = "num_batches_tracked" // the update counter of PyTorch's batch norm
)

// ErrAmbiguous is wrapped by GuessArch's error if the tensors match several architectures.
var ErrAmbiguous = badinput.New("two architectures have the file's tensors")

// File specifies a network to read.
type File struct {
	Path    string // a run directory, or any path that checkpoint.Read accepts
	Arch    string // a built-in architecture or an exported network; empty: detect it from the file
	Weights string // see checkpoint.WeightsHelp

	Classifier string // a file or run for Network.InClassifier; empty: none
}

// Read reads a network with the weights that validation uses. It does not load the optimizer state. The result's Warnings
// report what it had to choose or guess.
func Read(f File) (Network, error) {
	selected, err := checkpoint.Select(f.Path, f.Weights, checkpoint.WeightsBest)
	if err != nil {
		return Network{}, err
	}
	state, err := selected.Open()
	if err != nil {
		return Network{}, err
	}
	defer state.Close()

	if selected.Weights == checkpoint.WeightsRaw {
		state.Optimizer = nil // which has the EMA
	}

	var exported Network
	if job.IsExported(f.Arch) {
		if exported, err = readExported(f.Arch); err != nil {
			return Network{}, fmt.Errorf("load %s: %w", f.Path, err)
		}
	}
	matched, err := MatchState(exported.Graph, state.State)
	if err != nil {
		return Network{}, fmt.Errorf("load %s: %w", f.Path, err)
	}

	n := newNetwork(f, matched)
	n.Selected = selected
	if selected.Warning != "" {
		n.Warnings = append(n.Warnings, selected.Warning)
	}
	if choice := state.DescribeEntries(f.Path, state.Entry); choice != "" {
		n.Entry = state.Entry
		if f.Weights == "" {
			n.Warnings = append(n.Warnings, choice+"; --weights selects another")
		}
	}

	_, hasVariants := arch.SwapActivation(f.Arch)
	trainedAsBuiltIn := state.Meta.Job != nil && job.IsBuiltIn(state.Meta.Arch)
	switch {
	case job.IsExported(f.Arch):
		n.Graph = exported.Graph
		n.Input = n.Input.WithDefaults(exported.Input)
		// Weights that mp trained are for a softmax, and record their job or at least their classes.
		trainedByMP := state.Meta.Job != nil || state.Meta.Images.Classes != nil
		if !trainedByMP && n.Outputs() == exported.Graph.Classes {
			n.Output = cmp.Or(n.Output, exported.Output)
		}
	case f.Arch == "":
		if n.Graph, err = GraphOf(state.State); n.Graph != nil {
			n.Arch = cmp.Or(state.Meta.Arch, n.Graph.Name)
		} else if err == nil {
			n.Arch, err = GuessArch(state.State)
		}
		if err == nil && n.Graph == nil && job.IsExported(n.Arch) {
			err = fmt.Errorf("the file has the weights of %s, but not its graph: pass that file as --model: %w", n.Arch, job.ErrConfig)
		}
		if text := FormatActivationWarning(f.Path, n.Arch, state.Meta); text != "" && n.Graph == nil {
			n.Warnings = append(n.Warnings, text)
		}
	case hasVariants && trainedAsBuiltIn && f.Arch != state.Meta.Arch: // loading would not fail: variants have the same tensors
		err = fmt.Errorf("it was trained as %s: remove --model %s: %w", state.Meta.Arch, f.Arch, job.ErrConfig)
	}
	if err != nil {
		return Network{}, fmt.Errorf("load %s: %w", f.Path, err)
	}

	for name, a := range n.Arrays { // copy out of the mapped file, which is closed on return
		a.Data = bytes.Clone(a.Data)
		n.Arrays[name] = a
	}
	if state.Best != nil {
		n.Selected.Weights = checkpoint.WeightsBest
	}
	n.describeOutputs()
	if f.Classifier == "" {
		return n, nil
	}

	classifier, err := Read(File{Path: f.Classifier})
	if err != nil {
		return Network{}, fmt.Errorf("--classifier: %w", err)
	}
	return n.InClassifier(classifier)
}

// FromState is Read for an open checkpoint whose architecture is known: f.Arch, or graph if that is not nil. The weights
// need not match it, and are valid only while the checkpoint is open.
func FromState(f File, graph *model.Graph, state *checkpoint.State) Network {
	n := newNetwork(f, state)
	if choice := state.DescribeEntries(f.Path, state.Entry); choice != "" {
		n.warn("%s; extract another with `mp checkpoint convert FILE OUT.pth --weights ENTRY`", choice)
	}
	n.Graph = graph
	n.describeOutputs()
	return n
}

func newNetwork(f File, state *checkpoint.State) Network {
	return Network{
		Arch: f.Arch, Arrays: Arrays(ValidationWeights(state)),
		Path: f.Path, Meta: state.Meta, Input: state.Meta.Images.Input(), Output: state.Meta.Images.Output,
	}
}

// describeOutputs sets Classes, and Output for a single output.
func (n *Network) describeOutputs() {
	n.Classes = ClassNames(n.Meta.Images, n.Outputs())
	if n.Output == "" && n.Outputs() == 1 {
		n.Output = checkpoint.OutputSigmoid
		if n.Graph != nil && n.Meta.Job == nil { // the exporter marks a head of one logit, but not its placeholder
			n.Output = checkpoint.OutputFeatures
		}
	}
}

// FormatActivationWarning returns a warning if the activation of guessed, the result of GuessArch for a
// file, is an assumption, and otherwise "".
func FormatActivationWarning(path, guessed string, meta checkpoint.Meta) string {
	other, ok := arch.SwapActivation(guessed)
	if !ok || guessed == meta.Arch {
		return ""
	}
	return fmt.Sprintf("the tensors of %s do not tell ReLU from SiLU: assuming --model %s, not --model %s", path, guessed, other)
}

// GuessArch identifies a built-in architecture from the name in the metadata, ignoring case, or from its tensors.
// The error wraps ErrAmbiguous if the tensors match two architectures.
func GuessArch(state *checkpoint.State) (string, error) {
	recorded := state.Meta.Arch
	found := arch.Detect(func(name string) []int64 {
		t, _ := checkpoint.Find(state.Model, name)
		return t.Shape
	})
	matchesTensors := slices.Contains(found, strings.TrimSuffix(recorded, "-silu"))
	switch {
	case job.IsExported(recorded), matchesTensors, len(found) == 0 && job.IsBuiltIn(recorded):
		return recorded, nil
	case len(found) > 1:
		return "", fmt.Errorf("%w: specify --model %s if the shortcuts take the activated input (Rice 2020, AWP), "+
			"or --model %s if they take the block's input (Wong 2020)",
			ErrAmbiguous, found[0], found[1])
	case len(found) == 1 && strings.HasPrefix(found[0], "dm-"): // all published DeepMind (dm-) models use SiLU
		return found[0] + "-silu", nil
	case len(found) == 1:
		return found[0], nil
	}

	for _, m := range job.Models() {
		if strings.EqualFold(m.Name, state.Meta.Arch) {
			return m.Name, nil
		}
	}
	for _, m := range job.Models() {
		if _, ok := checkpoint.Find(state.Model, m.Tensor); ok { // m.Tensor names a parameter that only m has
			return m.Name, nil
		}
	}

	var names []string
	for _, t := range state.Model {
		names = append(names, t.Name)
	}
	return "", fmt.Errorf("the file names no model, and its tensors (%s) match no built-in one; if it is one of %s, specify --model: %w",
		plain.JoinTruncated(names, 3), strings.Join(job.ModelChoices(), ", "), job.ErrConfig)
}

// ValidationWeights returns the tensors that validation uses: the best weights of a PyTorch file that has them, else the EMA if there is one.
func ValidationWeights(state *checkpoint.State) []checkpoint.Tensor {
	if state.Best != nil {
		return state.Best
	}
	out := slices.Clone(state.Model)
	for i, t := range out {
		if average, ok := checkpoint.Find(state.Optimizer, emaPrefix+t.Name); ok {
			average.Name = t.Name
			out[i] = average
		}
	}
	return out
}

// Arrays converts the weights among a checkpoint's tensors to float32. Masks and counters are dropped.
func Arrays(tensors []checkpoint.Tensor) map[string]model.Array {
	numeric := []checkpoint.DType{checkpoint.F64, checkpoint.F32, checkpoint.F16, checkpoint.BF16, checkpoint.I64, checkpoint.I32}
	out := make(map[string]model.Array, len(tensors))
	for _, t := range tensors {
		if strings.HasSuffix(t.Name, BatchesSuffix) || !slices.Contains(numeric, t.DType) || t.Len() == 0 {
			continue
		}
		if t.DType != checkpoint.F32 {
			t = checkpoint.FromFloat32s(t.Name, t.Shape, t.Float32s())
		}
		out[t.Name] = model.Array{Shape: t.Shape, Data: t.Data}
	}
	return out
}

// GraphOf returns the graph of an exported network from the checkpoint's metadata or job, or nil if
// there is none.
func GraphOf(state *checkpoint.State) (*model.Graph, error) {
	text := state.Meta.Network
	var spec struct {
		Graph string `json:"graph"`
	}
	if text == "" && json.Unmarshal(state.Meta.Job, &spec) == nil {
		text = spec.Graph
	}
	if text == "" || job.IsBuiltIn(state.Meta.Arch) { // a built-in model's traced graph is only for Python
		return nil, nil
	}
	g, err := model.ReadGraph(text)
	if err != nil {
		return nil, err
	}
	return g.WithClasses(Network{Graph: g, Arrays: Arrays(state.Model)}.Outputs()) // the job may have replaced the head
}

// ReadGraph reads the graph of an exported network.
func ReadGraph(path string) (*model.Graph, error) {
	n, err := readExported(path)
	return n.Graph, err
}

// readExported reads an exported network's graph and input specification.
func readExported(path string) (Network, error) {
	selected, err := checkpoint.Select(path, "", checkpoint.WeightsBest)
	if err != nil {
		return Network{}, err
	}
	state, err := checkpoint.Open(selected.Path)
	if err != nil {
		return Network{}, err
	}
	defer state.Close()
	g, err := GraphOf(state.State)
	switch {
	case err == nil && g == nil:
		err = fmt.Errorf("the file has weights but no model graph: export it in Python with mp_trainer.export(NETWORK, %q): %w",
			filepath.Base(path), job.ErrConfig)
	case err == nil:
		err = g.CheckWeights(Arrays(state.Model))
	}
	if err != nil {
		return Network{}, fmt.Errorf("load %s: %w", path, err)
	}
	return Network{Graph: g, Input: state.Meta.Images.Input(), Output: state.Meta.Images.Output}, nil
}

// CheckNormalization returns an error if a third-party CIFAR network has no normalisation, because
// the default, ImageNet's, is almost always wrong for it.
func CheckNormalization(path, name string, in input.Spec) error {
	if in.Mean != nil || !arch.HasCIFARStem(name) {
		return nil
	}
	return fmt.Errorf("%w: %s records no normalization: specify the authors'. "+
		"On CIFAR-10 that is --mean 0 --std 1 for TRADES, MART and TRADES-AWP; otherwise --mean 0.4914,0.4822,0.4465, "+
		"with --std 0.2471,0.2435,0.2616 for Rice, Wong, AT-AWP and the dm- models, "+
		"or --std 0.2023,0.1994,0.2010 for Cohen", job.ErrConfig, path)
}
