package bench

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"slices"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/input"
	"mp/internal/job"
)

// A stepSpec holds the settings of one measurement, which runs in child processes. A variant is a
// name, a stepSpec and the command that runs it. compare measures variants alternately and returns
// the timings of each. A Row is one line of the results.

// torchStep is the script that measures PyTorch's training step.
//
//go:embed step.py
var torchStep string

// torchNetworks defines the PyTorch models. It is prepended to the scripts that use them.
//
//go:embed networks.py
var torchNetworks string

// benchStepOptions are the flags of `mp bench step`.
type benchStepOptions struct {
	stepSpec
	models, modes   []string
	shapes          map[string]modelShape // by model
	repetitions     int
	device          string
	python          pythonRunner
	byCPU, compiled bool   // --cpu-time, --compile
	measure         string // JSON stepSpec; set in a child process
}

// newBenchStepCommand returns `mp bench step`.
func newBenchStepCommand(e *cli.Env) *cobra.Command {
	var o benchStepOptions
	c := &cobra.Command{
		Use:   "step",
		Short: "Compare the speed of training steps with PyTorch's",
		Long: "step measures a worker's training step (load a batch, forward, backward, clip, update) and the same step in eager PyTorch,\n" +
			"whose batch is already in memory. It needs a Python with torch; --venv creates one. Each measurement runs in its own process,\n" +
			"mp and PyTorch alternate, and the ratio is the median over the pairs. --profile times each operation of mp's step instead.\n\n" +
			"--compile adds torch.compile. On a CPU, \"fastest peer\" is then the best of it and of eager PyTorch in either memory format.\n" +
			"All four processes stay in memory, so that each compiles and warms up once.\n" + peakHelp + "\n\n" +
			"--workers N trains with a global batch of 64 in N single-threaded processes. It compares them with N ranks of\n" +
			"DistributedDataParallel on gloo, and both with one process of N threads. With --data-path both sides read and augment the\n" +
			"same images: mp as its recipe does, PyTorch with crops and flips.\n\n" +
			"\"hidden\" is the fraction of the all-reduce that overlaps computation: 1 - waited/working, over all steps and ranks. Working is\n" +
			"the time from a rank's contribution of a bucket to its result, including waits for slower ranks and mp's fixed-point\n" +
			"conversion. Waited is the time from the rank's last gradient to the complete sum. For DistributedDataParallel a hook measures\n" +
			"both in separate steps. \"by processor time\" is images per CPU second of all ranks.",
		Example: "  mp bench step\n  mp bench step --model resnet18 --mode bf16 --repetitions 5\n  mp bench step --workers 2 --seconds 5\n  mp bench step --workers 2 --data-path --compile\n  mp bench step --profile --model simplenet --mode channels_last",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if o.measure != "" {
				return measureStep(c.Context(), e, o.measure, c.InOrStdin())
			}
			group := c.Flags().Changed("workers") // measure several worker processes
			switch {
			case o.Profile && group:
				return fmt.Errorf("%w: --profile measures one process: leave --workers out", job.ErrConfig)
			case o.byCPU && group:
				return fmt.Errorf("%w: --cpu-time is for one process; with --workers the table already shows CPU time", job.ErrConfig)
			case o.LoadData && !group:
				return fmt.Errorf("%w: --data-path requires --workers", job.ErrConfig)
			case group:
				if err := o.prepareGroup(c); err != nil {
					return err
				}
			}
			defer o.removeModules()
			if err := o.prepareNetworks(c.Context(), e, c.Flags().Changed("image-size")); err != nil {
				return err
			}
			if err := o.validate(); err != nil {
				return err
			}
			if o.Profile {
				return benchProfile(c.Context(), e, o)
			}
			return benchStep(c.Context(), e, o)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&o.models, "model", job.ModelNames(), "comma-separated models, or networks exported from PyTorch")
	f.StringSliceVar(&o.modes, "mode", []string{modeFP32, modeChannelsLast, modeBF16}, "comma-separated precisions and memory formats")
	f.IntVar(&o.Batch, "batch-size", 32, "images per step; with --workers: 64 for all workers together")
	f.IntVar(&o.Size, "image-size", input.MiniPlacesSize, "image size in pixels")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads per process; 0: one per core, with --workers 1")
	f.IntVar(&o.Workers, "workers", 0, "worker processes, compared with DistributedDataParallel; 0: a single process")
	f.IntVar(&o.Shards, "shards", 0, "with --workers: shards per batch; 0: as in mp train")
	f.BoolVar(&o.byCPU, "cpu-time", false, "compare the CPU time of one thread, which other load affects less")
	f.Float64Var(&o.Seconds, "seconds", 3, "seconds per measurement, at least one step after the warm-up")
	f.IntVar(&o.repetitions, "repetitions", 3, "pairs of measurements")
	f.StringVar(&o.device, "device", job.DeviceAuto, "cpu, auto or a GPU index")
	f.BoolVar(&o.Profile, "profile", false, "time each operation of mp's step instead")
	f.BoolVar(&o.compiled, "compile", false, "also compare with torch.compile; takes minutes per model and mode")
	o.python.addFlags(c)
	f.BoolVar(&o.LoadData, "data-path", false, "with --workers: both sides load, augment and normalise their batches")
	addMeasureFlag(c, &o.measure)
	return c
}

// specOf returns the settings for a model, without a mode and data.
func (o benchStepOptions) specOf(model string) stepSpec {
	spec, shape := o.stepSpec, o.shapes[model]
	spec.Model, spec.Size, spec.Channels = model, shape.size, shape.channels
	return spec
}

// forEachSpec calls f for every model and mode, with synthetic data for the model.
func (o benchStepOptions) forEachSpec(ctx context.Context, f func(stepSpec) error) error {
	for _, model := range o.models {
		spec := o.specOf(model)
		if err := spec.generateData(ctx, o.shapes[model].classes); err != nil {
			return err
		}
		defer os.RemoveAll(spec.Data)
		for _, spec.Mode = range o.modes {
			if err := f(spec); err != nil {
				return err
			}
		}
	}
	return nil
}

// benchStep compares every model in every mode with PyTorch.
func benchStep(ctx context.Context, e *cli.Env, o benchStepOptions) error {
	if err := o.python.locate(ctx, e); err != nil {
		return err
	}
	if all := o.Workers * o.Threads; all > cli.Cores() && !e.Quiet {
		fmt.Fprintf(e.Stderr, "warning: %d threads share %d cores, so the figures measure oversubscription\n", all, cli.Cores())
	}
	compareIn := o.compareProcess
	if o.Workers > 0 {
		compareIn = o.compareGroup
	} else if o.compiled && o.CUDA < 0 {
		peak := peakMeter{python: o.python}
		compareIn = func(spec stepSpec, ours, torch func(string) *exec.Cmd) ([]Row, error) {
			rows, err := o.compareWithFastest(spec, ours, torch)
			if err != nil {
				return nil, err
			}
			ofPeak, err := peak.peakRow(ctx, rows[0].Name, spec, rows[0].Value*trainingStepCost)
			if err != nil {
				return nil, err
			}
			return append(rows, ofPeak), nil
		}
	}
	var rows []Row
	err := o.forEachSpec(ctx, func(spec stepSpec) error {
		more, err := compareIn(spec, selfCommand(ctx, "step"), o.python.scriptCommand(ctx, torchStep))
		rows = appendRows(e, rows, more...)
		return err
	})
	if err != nil {
		return err
	}
	return printBench(e, rows)
}

// compareProcess compares a single mp process with eager PyTorch and, with --compile,
// torch.compile.
func (o benchStepOptions) compareProcess(spec stepSpec, ours, torch func(string) *exec.Cmd) (rows []Row, err error) {
	variants := []variant{{"mp", spec, ours}, {"PyTorch", spec, torch}}
	if spec.Compile = o.compiled; o.compiled {
		variants = append(variants, variant{"torch.compile", spec, torch})
	}
	all, err := compare(o.repetitions, variants...)
	return o.baselineRows(variants, all), err
}

// compareWithFastest is compareProcess with --compile on a CPU. It adds a row for the fastest baseline, which may also be eager PyTorch
// in the other memory format. torch.compile needs no such variant: it always converts CPU convolutions to channels last.
func (o benchStepOptions) compareWithFastest(spec stepSpec, ours, torch func(string) *exec.Cmd) ([]Row, error) {
	compiled, other, otherName := spec, spec, "PyTorch NCHW"
	compiled.Compile, other.OtherFormat = true, true
	if spec.Mode == modeFP32 {
		otherName = "PyTorch NHWC"
	}
	variants := []variant{{"mp", spec, ours}, {"PyTorch", spec, torch}, {"torch.compile", compiled, torch}, {otherName, other, torch}}
	running, err := startResidents(variants...)
	if err != nil {
		return nil, err
	}
	defer running.stop()
	all, err := running.compare(o.repetitions, "")
	if err != nil {
		return nil, err
	}
	rows := o.baselineRows(variants, all)
	fastest := slices.MinFunc(rows, func(a, b Row) int { return cmp.Compare(a.Ratio, b.Ratio) })
	fastest.Name += ", fastest peer"
	return append(rows[:2], fastest), nil
}

// baselineRows compares the first variant with each of the others.
func (o benchStepOptions) baselineRows(variants []variant, all []variantResults) (rows []Row) {
	seconds := measurement.medianStep
	if o.byCPU {
		seconds = measurement.cpuPerStep
	}
	for i := 1; i < len(all); i++ {
		spec := variants[i].spec
		ourRates, torchRates := all[0].throughputs(spec.Batch, seconds), all[i].throughputs(spec.Batch, seconds)
		rows = append(rows, throughputRow(spec.Model+" "+spec.Mode, ourRates, variants[i].name, torchRates))
	}
	return rows
}

// validateChannelsLast is validate for the commands that have no other memory format.
func (o *benchStepOptions) validateChannelsLast() error {
	for _, mode := range o.modes {
		if mode != modeChannelsLast && mode != modeBF16 {
			return fmt.Errorf("%w: --mode %q: choose %s or %s", job.ErrConfig, mode, modeChannelsLast, modeBF16)
		}
	}
	return o.validate()
}

// validate checks the options and fills in defaults.
func (o *benchStepOptions) validate() error {
	for _, mode := range o.modes {
		if !slices.Contains([]string{modeFP32, modeChannelsLast, modeBF16}, mode) {
			return fmt.Errorf("%w: --mode %q: choose %s, %s or %s", job.ErrConfig, mode, modeFP32, modeChannelsLast, modeBF16)
		}
	}
	sizesValid := o.Batch >= 1 && o.Size >= 32 && o.repetitions >= 1
	limitsValid := o.Threads >= 0 && o.Seconds >= 0
	if !sizesValid || !limitsValid {
		return fmt.Errorf("%w: --batch-size and --repetitions must be at least 1, --image-size at least 32, and --threads and --seconds not negative", job.ErrConfig)
	}
	if o.byCPU && o.Threads > 1 {
		return fmt.Errorf("%w: --cpu-time measures one thread: leave --threads out", job.ErrConfig)
	}
	if o.byCPU {
		o.Threads = 1
	}
	if o.Threads == 0 {
		o.Threads = cli.Cores()
	}
	deviceName, err := cli.PickDevice(o.device)
	if err != nil {
		return err
	}
	if o.CUDA, err = cli.ParseDevice(deviceName); err != nil {
		return err
	}
	if o.byCPU && o.CUDA >= 0 {
		return fmt.Errorf("%w: --cpu-time does not apply to a GPU: add --device cpu", job.ErrConfig)
	}
	return nil
}
