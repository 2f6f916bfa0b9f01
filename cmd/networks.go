package cmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"mp/cmd/cli"
	"mp/data/layout"
	"mp/eval"
	"mp/job"
	"mp/ops"
)

// sessionFlags are the flags of every command that runs trained networks on images.
type sessionFlags struct {
	eval.Options
	device  string
	threads int
}

// add declares the flags that all such commands have.
func (o *sessionFlags) add(f *pflag.FlagSet) {
	f.StringVar(&o.Weights, "weights", "", "which weights of a run: best or last; empty: best")
	f.IntVar(&o.Size, "val-size", 0, "input size in pixels, with the network's crop ratio; 0: the network's own, else that of the images")
	f.StringVar(&o.device, "device", job.DeviceAuto, "cpu, the number of a GPU, or auto")
	f.IntVar(&o.threads, "threads", 0, "CPU threads per operation; 0: one per core")
}

// addFiles declares the flags that complete what a file of weights specifies.
func (o *sessionFlags) addFiles(f *pflag.FlagSet) {
	f.StringVar(&o.Arch, "model", "", fmt.Sprintf("architecture, for files that do not name theirs: %s, or the file that the network was exported to; empty: the file's", strings.Join(job.ModelNames(), ", ")))
	f.Float64SliceVar(&o.Mean, "mean", nil, "mean that the network was trained with, of pixel values from 0 to 1: one number, or three for red, green and blue. Of several networks it applies to those whose files specify none; empty: the file's, else ImageNet's")
	f.Float64SliceVar(&o.Std, "std", nil, "standard deviation that belongs to --mean; empty: the file's, else ImageNet's. Give --mean 0 --std 1 for a network that normalises by itself")
}

func (o *sessionFlags) addSplit(f *pflag.FlagSet) {
	f.StringVar((*string)(&o.Split), "split", "", "images to use: train, val, test, all; empty: val if DATA has it or the run was trained on DATA, else all")
}

// host checks the flags and connects an evaluation to this machine and terminal.
func (o *sessionFlags) host(e *cli.Env) (eval.Host, error) {
	if o.threads < 0 {
		return eval.Host{}, eval.Invalid("--threads %d: choose nothing negative", o.threads)
	}
	if o.device != job.DeviceAuto {
		if _, err := cli.ParseDevice(o.device); err != nil {
			return eval.Host{}, err
		}
	}
	return eval.Host{
		Version: cli.Version(), PackFolders: cli.PackFolders, Progress: e.Progress,
		OpenDevice: func() (*ops.Device, error) {
			word, err := cli.PickDevice(o.device)
			if err != nil {
				return nil, err
			}
			return cli.OpenDevice(word, o.threads)
		},
		OpenRoot: func(ctx context.Context, dir, valSplit string) (*layout.Root, error) {
			return cli.OpenRoot(ctx, e, dir, valSplit)
		},
		Note: func(text string) {
			if !e.Quiet {
				fmt.Fprintln(e.Stderr, text)
			}
		},
		Warn: func(text string) { fmt.Fprintln(e.Stderr, "warning:", text) },
	}, nil
}

// ensembleFlags are what `mp evaluate` and `mp predict` have in common.
type ensembleFlags struct {
	sessionFlags
	eval.Inference
	checkpoints []string
	seed        uint64
}

func (o *ensembleFlags) add(f *pflag.FlagSet) {
	o.sessionFlags.add(f)
	o.addFiles(f)
	f.StringArrayVar(&o.checkpoints, "checkpoint", nil, "run directory, checkpoint, .safetensors or PyTorch file; several are averaged; needed")
	f.StringVar(&o.Conv, "conv", job.ConvLibrary, "implementation of the convolution: library, own")
	f.BoolVar(&o.Mirror, "mirror", false, "average the logits over the image and its mirror image")
	f.StringVar(&o.Scale, "scale", "", "short side before the centre crop in pixels, or none; empty: as in the validation of the network's run, else none")
	f.StringVar(&o.Interpolation, "interpolation", "", "how images are resized: nearest, bilinear, bicubic, random; empty: as in that validation, else bilinear")
	f.StringVar(&o.Precision, "precision", "", "number format in the forward pass: fp32, tf32, bf16; empty: as in that validation, else fp32")
	f.IntVarP(&o.Batch, "batch-size", "b", 100, "images per batch")
	f.Uint64Var(&o.seed, "seed", 0, "random seed of --interpolation random; default: the run's, with the numbers of the epoch that the network is of")
}

// parse checks the flags before anything is opened.
func (o *ensembleFlags) parse(e *cli.Env, f *pflag.FlagSet) (eval.Host, error) {
	o.Seed = given(f, "seed", o.seed)
	switch {
	case len(o.checkpoints) == 0:
		return eval.Host{}, eval.Invalid("no network: give --checkpoint a run directory or a file of weights")
	case !slices.Contains([]string{"", job.ConvLibrary, job.ConvOwn}, o.Conv):
		return eval.Host{}, eval.Invalid("--conv %q: choose one of %s, %s", o.Conv, job.ConvLibrary, job.ConvOwn)
	case !slices.Contains([]string{"", job.FP32, job.TF32, job.BF16}, o.Precision):
		return eval.Host{}, eval.Invalid("--precision %q: choose one of %s, %s, %s", o.Precision, job.FP32, job.TF32, job.BF16)
	case o.Batch < 1:
		return eval.Host{}, eval.Invalid("--batch-size %d: choose a batch of at least 1", o.Batch)
	}
	return o.host(e)
}

// given returns the value of a flag that the command line or the environment sets, else nil.
func given[T any](f *pflag.FlagSet, name string, value T) *T {
	if !f.Changed(name) {
		return nil
	}
	return &value
}

// several is a string flag that may be repeated.
type several []string

func (s *several) String() string { return strings.Join(*s, ",") }

// Set appends a value that is not empty.
func (s *several) Set(value string) error {
	if value != "" {
		*s = append(*s, value)
	}
	return nil
}

// Type is that of the usual, single value.
func (s *several) Type() string { return "string" }
