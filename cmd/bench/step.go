package bench

import (
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/data/input"
	"mp/run/job"
)

// newBenchStepCommand returns `mp bench step`.
func newBenchStepCommand(e *cli.Env) *cobra.Command {
	var o bench.StepOptions
	var childSpec string
	c := &cobra.Command{
		Use:   "step",
		Short: "Compare the speed of training steps with PyTorch's",
		Long: "step measures a worker's training step (load a batch, forward, backward, clip, update) and the same step in eager PyTorch,\n" +
			"whose batch is already in memory. It needs a Python with torch; --venv creates one. Each measurement runs in its own process,\n" +
			"mp and PyTorch alternate, and the ratio is the median over the pairs. --profile times each operation of mp's step instead,\n" +
			"and on a GPU each kernel and the time in which the GPU is idle.\n\n" +
			"--compile adds torch.compile, on a GPU with the whole step in one CUDA graph. On a CPU, \"fastest peer\" is then the best of it and of\n" +
			"eager PyTorch in either memory format. All processes stay in memory, so that each compiles and warms up once.\n" + peakHelp + "\n\n" +
			"--workers N trains with a global batch of 64 in N single-threaded processes. It compares them with N ranks of\n" +
			"DistributedDataParallel on gloo, and both with one process of N threads. With --data-path both sides read and augment the\n" +
			"same images: mp as its recipe does, PyTorch with crops and flips.\n\n" +
			"\"hidden\" is the fraction of the all-reduce that overlaps computation: 1 - waited/working, over all steps and ranks. Working is\n" +
			"the time from a rank's contribution of a bucket to its result, including waits for slower ranks and mp's fixed-point\n" +
			"conversion. Waited is the time from the rank's last gradient to the complete sum. For DistributedDataParallel a hook measures\n" +
			"both in separate steps. \"by processor time\" is images per CPU second of all ranks.\n\n" + scalingHelp,
		Example: "  mp bench step\n  mp bench step --model resnet18 --mode bf16 --repetitions 5\n  mp bench step --workers 2 --seconds 5\n  mp bench step --workers 2 --data-path --compile\n  mp bench step --link-gpus 16,64\n  mp bench step --profile --model simplenet --mode channels_last",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if childSpec != "" {
				return bench.MeasureStep(c.Context(), newHost(e), childSpec, c.InOrStdin())
			}
			o.ExplicitSize = c.Flags().Changed("image-size")
			if len(o.LinkGPUs) > 0 {
				return runScaling(e, c, o)
			}

			group := c.Flags().Changed("workers") // measure several worker processes
			switch {
			case o.Profile && group:
				return fmt.Errorf("%w: --profile measures one process: leave --workers out", job.ErrConfig)
			case o.ByCPU && group:
				return fmt.Errorf("%w: --cpu-time is for one process; with --workers the table already shows CPU time", job.ErrConfig)
			case o.LoadData && !group:
				return fmt.Errorf("%w: --data-path requires --workers", job.ErrConfig)
			case group:
				applyGroupDefaults(&o, c)
				if err := o.PrepareGroup(); err != nil {
					return err
				}
			}

			if o.Profile {
				return printProfiles(c.Context(), e, o)
			}
			return runAndPrint(c.Context(), e, bench.Step, o)
		},
	}

	f := c.Flags()
	f.StringSliceVar(&o.Models, "model", job.ModelNames(), "comma-separated models, or networks exported from PyTorch")
	f.StringSliceVar(&o.Modes, "mode", []string{bench.ModeFP32, bench.ModeChannelsLast, bench.ModeBF16}, "comma-separated precisions and memory formats; a GPU also takes fp16")
	f.IntVar(&o.Batch, "batch-size", 32, "images per step; with --workers: 64 for all workers together")
	f.IntVar(&o.Size, "image-size", input.MiniPlacesSize, "image size in pixels")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads per process; 0: one per core, with --workers 1")
	f.IntVar(&o.Workers, "workers", 0, "worker processes, compared with DistributedDataParallel; 0: a single process")
	f.IntVar(&o.Shards, "shards", 0, "with --workers: shards per batch; 0: as in mp train")
	f.IntSliceVar(&o.LinkGPUs, "link-gpus", nil, "measure the efficiency of adversarial training on links throttled as for each number of GPUs, "+
		"such as 16,64; needs root; default: measure the speed of a step")
	f.BoolVar(&o.ByCPU, "cpu-time", false, "compare the CPU time of one thread, which other load affects less")
	f.Float64Var(&o.Seconds, "seconds", 3, "seconds per measurement, at least one step after the warm-up")
	f.IntVar(&o.Repetitions, "repetitions", 3, "pairs of measurements; 5 with --link-gpus")
	f.StringVar(&o.Device, "device", job.DeviceAuto, "cpu, auto or a GPU index")
	f.BoolVar(&o.Profile, "profile", false, "time each operation of mp's step instead")
	f.BoolVar(&o.Compiled, "compile", false, "also compare with torch.compile; takes minutes per model and mode")
	addPythonFlags(&o.Python, c)
	f.BoolVar(&o.LoadData, "data-path", false, "with --workers: both sides load, augment and normalise their batches")
	addMeasureFlag(c, &childSpec)
	return c
}

// applyGroupDefaults gives the flags that were not set their defaults for --workers.
func applyGroupDefaults(o *bench.StepOptions, c *cobra.Command) {
	unset := func(flag string) bool { return !c.Flags().Changed(flag) }
	if unset("model") {
		o.Models = []string{job.ModelSimpleNet, job.ModelResNet18}
	}
	if unset("mode") {
		o.Modes = []string{bench.ModeChannelsLast}
	}
	if unset("batch-size") {
		o.Batch = 64
	}
	if unset("device") {
		o.Device = job.DeviceCPU
	}
}
