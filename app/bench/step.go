package bench

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"mp/internal/host"
	"mp/run/job"
)

// torchStep is the script that measures PyTorch's training step.
//
//go:embed step.py
var torchStep string

// torchNetworks defines the PyTorch models. It is prepended to the scripts that use them.
//
//go:embed networks.py
var torchNetworks string

// StepOptions configures the benchmarks that run models.
type StepOptions struct {
	stepSpec
	Models, Modes   []string
	shapes          map[string]modelShape // by model
	Repetitions     int
	Device          string // cpu, auto or a GPU index
	ExplicitSize    bool   // Size was chosen, so a network with another fixed size is an error
	Python          Python
	ByCPU, Compiled bool  // --cpu-time, --compile
	LinkGPUs        []int // for Scaling: sizes of the clusters whose links are simulated
}

// specOf returns the settings for a model, without a mode and data.
func (o StepOptions) specOf(model string) stepSpec {
	spec := o.stepSpec
	shape := o.shapes[model]
	spec.Model = model
	spec.Size = shape.size
	spec.Channels = shape.channels
	return spec
}

// forEachSpec calls f for every model and mode, with synthetic data for the model.
func (o StepOptions) forEachSpec(ctx context.Context, f func(stepSpec) error) error {
	for _, model := range o.Models {
		spec := o.specOf(model)
		if err := spec.generateData(ctx, o.shapes[model].classes); err != nil {
			return err
		}
		defer os.RemoveAll(spec.Data)
		for _, spec.Mode = range o.Modes {
			if err := f(spec); err != nil {
				return err
			}
		}
	}
	return nil
}

// Step compares every model in every mode with PyTorch.
func Step(ctx context.Context, h Host, o StepOptions) ([]Row, error) {
	defer o.removeModules()
	if err := o.prepareNetworks(ctx, h); err != nil {
		return nil, err
	}
	if err := o.validate(h); err != nil {
		return nil, err
	}
	if err := o.Python.locate(ctx, h); err != nil {
		return nil, err
	}

	if all := o.Workers * o.Threads; all > host.Local.Cores() {
		fmt.Fprintf(h.Progress, "warning: %d threads share %d cores, so the figures measure oversubscription\n", all, host.Local.Cores())
	}

	compareIn := o.compareProcess
	if o.Workers > 0 {
		compareIn = o.compareGroup
	} else if o.Compiled && o.CUDA >= 0 {
		compareIn = o.compareOnGPU
	} else if o.Compiled {
		peak := peakMeter{python: o.Python}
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
		more, err := compareIn(spec, selfCommand(ctx, "step"), o.Python.scriptCommand(ctx, torchStep))
		rows = appendRows(h, rows, more...)
		return err
	})
	if err != nil {
		return nil, err
	}
	return requireComparison(ctx, rows)
}

// compareProcess compares a single mp process with eager PyTorch.
func (o StepOptions) compareProcess(spec stepSpec, ours, torch func(string) *exec.Cmd) (rows []Row, err error) {
	all, err := compare(o.Repetitions, newVariant("mp", spec, ours), newPeer("PyTorch", spec, torch))
	return o.baselineRows(all), err
}

// compareOnGPU compares mp with eager PyTorch, and with torch.compile in one CUDA graph.
func (o StepOptions) compareOnGPU(spec stepSpec, ours, torch func(string) *exec.Cmd) ([]Row, error) {
	peer := startGPUPeer(spec, torch)
	defer residents{peer}.stop()
	if peer.failure != nil { // as without a C compiler, which eager PyTorch does not need
		rows, err := o.compareProcess(spec, ours, torch)
		if err != nil {
			return nil, err
		}
		return append(rows, Row{Name: rows[0].Name, Value: rows[0].Value, Unit: unitThroughput, Baseline: describeFailure(peer.name, peer.failure)}), nil
	}

	running, err := startResidents(newVariant("mp", spec, ours))
	if err != nil {
		return nil, err
	}
	defer running.stop()
	return compareWithGPUPeer(running[0], peer, o.Repetitions, strings.TrimSpace(spec.Model+" "+spec.Mode+" "+spec.Strategy))
}

// compareWithFastest is compareProcess with --compile on a CPU. It adds a row for the fastest baseline, which may also be eager PyTorch
// in the other memory format. torch.compile needs no such variant: it always converts CPU convolutions to channels last.
func (o StepOptions) compareWithFastest(spec stepSpec, ours, torch func(string) *exec.Cmd) ([]Row, error) {
	compiled := spec
	other := spec
	otherName := "PyTorch NCHW"
	compiled.Compile = true
	other.OtherFormat = true
	if spec.Mode == ModeFP32 {
		otherName = "PyTorch NHWC"
	}

	running, err := startResidents(newVariant("mp", spec, ours),
		newPeer("PyTorch", spec, torch), newPeer("torch.compile", compiled, torch), newPeer(otherName, other, torch))
	if err != nil {
		return nil, err
	}
	defer running.stop()
	all, err := running.compare(o.Repetitions, "")
	if err != nil {
		return nil, err
	}

	rows := o.baselineRows(all)
	fastest := pickFastestPeer(rows)
	fastest.Name += ", fastest peer"
	return append(rows[:2], fastest), nil
}

// baselineRows compares the first variant with each of the others.
func (o StepOptions) baselineRows(all []variantResults) (rows []Row) {
	seconds := measurement.medianStep
	if o.ByCPU {
		seconds = measurement.cpuPerStep
	}
	for i := 1; i < len(all); i++ {
		spec := all[i].spec
		rows = append(rows, all[0].compareWith(all[i], spec.Model+" "+spec.Mode, seconds))
	}
	return rows
}

// validateChannelsLast is validate for the commands that have no other memory format.
func (o *StepOptions) validateChannelsLast(h Host) error {
	for _, mode := range o.Modes {
		if mode != ModeChannelsLast && mode != ModeBF16 {
			return fmt.Errorf("%w: --mode %q: choose %s or %s", job.ErrConfig, mode, ModeChannelsLast, ModeBF16)
		}
	}
	return o.validate(h)
}

// validate checks the options and fills in defaults.
func (o *StepOptions) validate(h Host) error {
	for _, mode := range o.Modes {
		if !slices.Contains([]string{ModeFP32, ModeChannelsLast, ModeBF16, ModeFP16}, mode) {
			return fmt.Errorf("%w: --mode %q: choose %s, %s, %s or %s", job.ErrConfig, mode, ModeFP32, ModeChannelsLast, ModeBF16, ModeFP16)
		}
	}

	sizesValid := o.Batch >= 1 && o.Size >= 32 && o.Repetitions >= 1
	limitsValid := o.Threads >= 0 && o.Seconds >= 0
	if !sizesValid || !limitsValid {
		return fmt.Errorf("%w: --batch-size and --repetitions must be at least 1, --image-size at least 32, and --threads and --seconds not negative", job.ErrConfig)
	}
	if o.ByCPU && o.Threads > 1 {
		return fmt.Errorf("%w: --cpu-time measures one thread: leave --threads out", job.ErrConfig)
	}

	if o.ByCPU {
		o.Threads = 1
	}
	o.Threads = cmp.Or(o.Threads, host.Local.Cores())

	var err error
	if o.CUDA, err = h.PickGPU(o.Device); err != nil {
		return err
	}
	if o.CUDA < 0 && slices.Contains(o.Modes, ModeFP16) {
		return fmt.Errorf("%w: --mode %s needs a GPU", job.ErrConfig, ModeFP16)
	}
	if o.ByCPU && o.CUDA >= 0 {
		return fmt.Errorf("%w: --cpu-time does not apply to a GPU: add --device cpu", job.ErrConfig)
	}
	return nil
}
