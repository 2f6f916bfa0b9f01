package evaluation

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"mp/app/eval"
	"mp/app/launch"
	"mp/cmd/cli"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
)

// sessionFlags are the flags shared by all commands that run trained models on images. They
// configure an eval session: the loaded networks and images.
type sessionFlags struct {
	eval.Options
	device  string
	threads int

	pretrained bool
}

// addFlags declares the flags that all of these commands have.
func (o *sessionFlags) addFlags(f *pflag.FlagSet) {
	f.StringVar(&o.Weights, "weights", "", checkpoint.WeightsHelp)
	f.IntVar(&o.Size, "val-size", 0, "input size in pixels, keeping the model's crop ratio; 0 uses the model's input size, else the dataset's")
	f.StringVar(&o.device, "device", job.DeviceAuto, "cpu, a GPU index, or auto")
	f.IntVar(&o.threads, "threads", 0, "CPU threads per operation; 0 uses one per core")
}

// addModelFlags declares the flags that supply or override a checkpoint's architecture and
// preprocessing.
func (o *sessionFlags) addModelFlags(f *pflag.FlagSet) {
	f.StringVar(&o.Arch, "model", "", fmt.Sprintf("pretrained Hugging Face model to use instead of --checkpoint, as OWNER/NAME[@REVISION] or a folder; with --checkpoint, "+
		"the architecture if the file does not record it, which may also be %s, or an exported model file; default: from the checkpoint", strings.Join(job.ModelChoices(), ", ")))
	f.BoolVar(&o.pretrained, "pretrained", false, "use resnet18 with ImageNet weights instead of --checkpoint")
	f.StringVar(&o.Classifier, "classifier", "", "exported classifier or run, such as a zero-shot one or a linear probe, whose encoder gets the weights of --checkpoint; "+
		"default: the checkpoint's own head")
	cli.AddInputFlags(f, &o.Options)
}

// addSubsetFlags declares the flags that restrict the images and the classes.
func (o *sessionFlags) addSubsetFlags(f *pflag.FlagSet) {
	f.StringVar(&o.ImageList, "image-list", "", "file that lists the images to use, one name per line; all of them are used unless --images is set; default: the whole split")
	f.StringVar(&o.Logits, "logits", "", "logits to use if DATA has only some of the model's classes: all or dataset; ImageNet-R and ImageNet-A specify dataset; default: all")
	f.Lookup("logits").Annotations = map[string][]string{cli.FlagChoices: {eval.AllLogits, eval.DatasetLogits}}
}

// resolveImageCount returns the value of --images, whose default does not shorten an --image-list.
func (o *sessionFlags) resolveImageCount(f *pflag.FlagSet, images int) int {
	if o.ImageList != "" && !f.Changed("images") {
		return 0
	}
	return images
}

// addDatasetFlags declares the flags that select the dataset's labels and split.
func (o *sessionFlags) addDatasetFlags(f *pflag.FlagSet) {
	cli.AddDatasetFlags(f, &o.Choices)
	f.BoolVar(&o.IndexedLabels, "indexed-labels", false, "read labels as indices of the model's outputs, as mp_trainer does for data in memory")
	f.Lookup("indexed-labels").Hidden = true
	f.StringVar((*string)(&o.Split), "split", "", "split to use: train, val, test or all; default: val if DATA has one or the model was trained on DATA, else all")
}

// newHost validates the flags and returns the Host through which an evaluation opens devices and
// datasets and prints messages.
func (o *sessionFlags) newHost(e *cli.Env) (eval.Host, error) {
	if o.threads < 0 {
		return eval.Host{}, eval.Invalid("--threads %d: must not be negative", o.threads)
	}
	if o.device != job.DeviceAuto {
		if _, err := cli.ParseDevice(o.device); err != nil {
			return eval.Host{}, err
		}
	}

	return eval.Host{
		Version: cli.Version(), PackFolders: launch.PackFolders, Progress: e.Progress,
		OpenDevice: func() (*ops.Device, error) {
			device, err := cli.PickDevice(o.device)
			if err != nil {
				return nil, err
			}
			return cli.OpenDevice(device, o.threads)
		},
		HashPack: func(ctx context.Context, spec job.Spec, root *layout.Root) (string, error) {
			return cli.HashPack(ctx, e, spec, root)
		},
		OpenRoot: func(ctx context.Context, dir string, o reading.Options) (*layout.Root, error) {
			return cli.OpenDataset(ctx, e, dir, o)
		},
		Note: func(text string) {
			if !e.Quiet {
				fmt.Fprintln(e.Stderr, plain.Escape(text))
			}
		},
		Warn: func(text string) { fmt.Fprintln(e.Stderr, "warning:", plain.Escape(text)) },
	}, nil
}

// ensembleFlags are the flags shared by `mp evaluate` and `mp predict`.
type ensembleFlags struct {
	sessionFlags
	eval.Inference
	checkpoints []string
	seed        uint64
}

func (o *ensembleFlags) addFlags(f *pflag.FlagSet) {
	o.sessionFlags.addFlags(f)
	o.addModelFlags(f)
	f.StringArrayVar(&o.checkpoints, "checkpoint", nil, "run directory or checkpoint file (required without --model); .safetensors and PyTorch files work; repeat the flag for an ensemble")
	f.StringVar(&o.Conv, "conv", job.ConvLibrary, "convolution implementation: library or own")
	f.BoolVar(&o.Mirror, "mirror", false, "average the logits over the image and its horizontal flip")
	f.StringVar(&o.Precision, "precision", "", "compute precision: fp32, tf32, bf16 or fp16; default: as in the run's validation, else fp32")
	f.IntVarP(&o.Batch, "batch-size", "b", 100, "images per batch")
	f.Uint64Var(&o.seed, "seed", 0, "random seed for --interpolation random; default: the run's seed and the checkpoint's epoch")
}

// validateAndPrepare validates the inference flags and then calls prepare.
func (o *ensembleFlags) validateAndPrepare(ctx context.Context, e *cli.Env, f *pflag.FlagSet) (eval.Host, error) {
	o.Seed = explicitValue(f, "seed", o.seed)
	switch {
	case !slices.Contains([]string{"", job.ConvLibrary, job.ConvOwn}, o.Conv):
		return eval.Host{}, eval.Invalid("--conv %q: must be %s or %s", o.Conv, job.ConvLibrary, job.ConvOwn)
	case !slices.Contains([]string{"", job.FP32, job.TF32, job.BF16, job.FP16}, o.Precision):
		return eval.Host{}, eval.Invalid("--precision %q: must be %s, %s, %s or %s", o.Precision, job.FP32, job.TF32, job.BF16, job.FP16)
	case o.Batch < 1:
		return eval.Host{}, eval.Invalid("--batch-size %d: must be at least 1", o.Batch)
	}
	return o.prepare(ctx, e, &o.checkpoints)
}

// explicitValue returns a pointer to value if the flag was set on the command line or in the
// environment, and nil otherwise.
func explicitValue[T any](f *pflag.FlagSet, name string, value T) *T {
	if !f.Changed(name) {
		return nil
	}
	return &value
}

// prepare resolves the checkpoints to load, and returns the result of newHost. If --model (o.Arch)
// or --pretrained names a Hugging Face model, prepare downloads the model and sets o.Arch to its
// file. If *checkpoints is empty, o.Arch must be an exported network, and becomes the only
// checkpoint.
func (o *sessionFlags) prepare(ctx context.Context, e *cli.Env, checkpoints *[]string) (eval.Host, error) {
	host, err := o.newHost(e)
	if err != nil {
		return host, err
	}

	name := cli.ModelFolder(o.Arch)
	if o.pretrained && !job.IsHubModel(name) {
		if cmp.Or(name, job.ModelResNet18) != job.ModelResNet18 || len(*checkpoints) > 0 {
			return host, eval.Invalid("--pretrained requires --model %s and no --checkpoint", job.ModelResNet18)
		}
		name = launch.ImageNetResNet18
	}

	if job.IsHubModel(name) {
		m, err := e.FetchPretrained(ctx, name, o.Size)
		if err != nil {
			return host, err
		}
		o.Arch = m.Path
	}

	if len(*checkpoints) > 0 {
		return host, nil
	}
	if !job.IsExported(o.Arch) {
		return host, eval.Invalid("%w, or name a pretrained model, as in --model %s", eval.ErrNoCheckpoint, launch.ImageNetResNet18)
	}
	*checkpoints = []string{o.Arch}
	o.Arch = ""
	return host, nil
}
