package export

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/model/network"
	"mp/run/checkpoint"
	"mp/run/job"
)

// ConvertOptions select a checkpoint and the name of its copy.
type ConvertOptions struct {
	From    string // a checkpoint or a run
	To      string // its extension selects the format
	Weights string // see checkpoint.WeightsHelp; for a checkpoint directory, the default is last
}

// Converted describes a converted checkpoint.
type Converted struct {
	Checkpoint string `json:"checkpoint"`
	Tensors    int    `json:"tensors"`
	Parameters int    `json:"parameters"`
	Optimizer  int    `json:"optimizer_tensors"`
	SHA256     string `json:"sha256"`
	Source     string `json:"source"`            // the checkpoint that was read
	Weights    string `json:"weights,omitempty"` // best, last or raw, for a checkpoint of a run
	UsesEMA    bool   `json:"averaged"`          // commands that open it use a run's EMA
	Epoch      int    `json:"epoch"`             // epochs completed; 0: none, or unknown

	Selected checkpoint.Selection `json:"-"`
	State    *checkpoint.State    `json:"-"` // as it was read
}

// Convert writes a checkpoint in another format, and verifies the weights that it wrote. To must not exist.
func Convert(ctx context.Context, o ConvertOptions) (Converted, error) {
	to := filepath.Clean(o.To)
	if err := checkDestination(to); err != nil {
		return Converted{}, err
	}

	isSafetensors := strings.HasSuffix(to, ".safetensors")
	isFile := isSafetensors || checkpoint.HasTorchExtension(to)
	byDefault := checkpoint.WeightsLast
	if isFile {
		byDefault = checkpoint.WeightsBest
	}
	selected, err := checkpoint.Select(o.From, o.Weights, byDefault)
	if err != nil {
		return Converted{}, err
	}
	s, err := selected.Read()
	if err != nil {
		return Converted{}, err
	}

	graph, err := network.GraphOf(s)
	if err != nil {
		return Converted{}, fmt.Errorf("convert %s: %w", o.From, err)
	}
	if selected.Weights == checkpoint.WeightsRaw {
		s.Optimizer = nil // which has the EMA
	}
	if isFile && s.Best != nil {
		s.Model = s.Best
		s.ModelEntry = s.Entry
	} else if isFile && selected.UsesEMA {
		s.Model = network.CompleteStateDict(graph, network.ValidationWeights(s)) // aliases take the EMA too
	}

	// The module of an encoder lacks the placeholder head, without which the graph is of no use.
	isEncoder := graph != nil && s.Meta.Images.Output == checkpoint.OutputFeatures
	if isEncoder && isFile && !isSafetensors {
		s.Model = network.RemoveHead(graph, s.Model)
		s.Optimizer = nil
		s.Meta.Job = nil
		s.Meta.Network = ""
	} else if graph != nil { // so that the file is usable without its run
		s.Meta.Network = graph.Text
	} else if job.IsBuiltIn(s.Meta.Arch) && isSafetensors {
		// Weights that do not match the architecture are converted without a graph.
		n := network.Network{Arch: s.Meta.Arch, Arrays: network.Arrays(s.Model), Input: s.Meta.Images.Input()}
		if graph, err = traceGraph(ctx, n); err == nil {
			s.Meta.Network = graph.Text
		}
	}

	if graph.HasStructure() {
		s.ModuleVersions = graph.Structure.Versions
	}

	if isFile {
		err = checkpoint.Export(to, s)
	} else {
		_, err = checkpoint.Write(filepath.Dir(to), filepath.Base(to), s)
	}
	if err != nil {
		return Converted{}, err
	}

	written, err := checkpoint.Read(to)
	if err != nil {
		return Converted{}, fmt.Errorf("verify the converted checkpoint: %w", err)
	}
	var names []string
	for _, t := range s.Model {
		names = append(names, t.Name)
	}
	written = written.WithWrappers(names)
	digest := checkpoint.Digest(written.Model)
	if want := checkpoint.Digest(s.Model); digest != want {
		return Converted{}, fmt.Errorf("verification failed: %s has weights with digest %s, but %s has %s: check the disk and memory",
			to, digest, o.From, want)
	}

	return Converted{
		Checkpoint: to, SHA256: digest, Epoch: s.Meta.Epoch,
		Tensors: len(written.Model), Parameters: checkpoint.CountParameters(written.Model), Optimizer: len(written.Optimizer),
		Source: selected.Path, Weights: selected.Weights, UsesEMA: selected.UsesEMA,
		Selected: selected, State: s,
	}, nil
}

// checkDestination rejects a path that exists, has an unsupported extension, or has no parent
// directory.
func checkDestination(to string) error {
	if _, err := os.Lstat(to); err == nil {
		return fmt.Errorf("%w: %s already exists: remove it or choose another name", job.ErrConfig, to)
	}
	if slices.Contains(unsupportedExtensions(), strings.ToLower(filepath.Ext(to))) {
		return fmt.Errorf("%w: unsupported output format %s: use .safetensors, .pth, .pt, .pth.tar, or no extension for a checkpoint directory; "+
			"`mp export` writes .onnx and .pt2", job.ErrConfig, filepath.Ext(to))
	}
	if _, err := os.Stat(filepath.Dir(to)); err != nil {
		return fmt.Errorf("%w: the parent directory of %s is not accessible: %w", job.ErrConfig, to, err)
	}
	return nil
}

// unsupportedExtensions belong to other model formats, so they must not name a checkpoint directory.
func unsupportedExtensions() []string {
	return []string{
		".onnx", ".pt2", ".ckpt", ".bin", ".h5", ".keras", ".pb", ".tflite",
		".mlmodel", ".engine", ".gguf", ".npz", ".npy", ".pkl", ".pickle", ".zip",
	}
}
