package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"mp/internal/host"
	"mp/internal/median"
	"mp/ops"
	"mp/run/job"
)

// workload is a training job that `mp bench gpu` times, in bf16 with SGD.
type workload struct {
	name        string
	model, timm string // a built-in network, or one that is exported from timm
	size, batch int
	steps       int // of PGD; 0: natural training
}

func listWorkloads() []workload {
	return []workload{
		{name: "simplenet", model: "simplenet", size: 128, batch: 256},
		{name: "resnet18", model: "resnet18", size: 128, batch: 256},
		{name: "r50", model: "resnet50", size: 224, batch: 256},
		{name: "preact", model: "preactresnet18", size: 32, batch: 128, steps: 10},
		{name: "wrn", model: "wrn-28-10", size: 32, batch: 128, steps: 10},
		{name: "wrnsilu", model: "wrn-28-10-silu", size: 32, batch: 512, steps: 10},
		{name: "r50adv", model: "resnet50", size: 224, batch: 64, steps: 3},
		{name: "convnext", timm: "convnext_tiny", size: 224, batch: 128, steps: 2},
		{name: "vit", timm: "vit_small_patch16_224", size: 224, batch: 128, steps: 2},
	}
}

// The parts of `mp bench gpu` that are not workloads.
const (
	partStart  = "start"
	partPhotos = "photos"
)

// ListGPUParts returns the names that GPUOptions.Only may contain.
func ListGPUParts() (names []string) {
	for _, w := range listWorkloads() {
		names = append(names, w.name)
	}
	return append(names, partStart, partPhotos)
}

// GPUOptions configures `mp bench gpu`.
type GPUOptions struct {
	Only         []string
	Device       string
	Batch        int // replaces that of every workload, unless 0
	Seconds      float64
	Repetitions  int
	AdvPrecision string
	WithPeer     bool
	Python       Python
}

// GPUResult is the result of one part of `mp bench gpu`.
type GPUResult struct {
	Rows    []Row
	Profile *StepProfile // of a workload
}

// contest is a workload with the processes that were prepared for it.
type contest struct {
	name string
	spec stepSpec
	peer *resident // nil without GPUOptions.WithPeer
	err  error
}

// CompareOnGPU times the selected parts, and passes each result to emit as soon as it is known. A part that fails does not stop the
// others.
func CompareOnGPU(ctx context.Context, h Host, o GPUOptions, emit func(GPUResult) error) error {
	gpu, err := o.validate(h)
	if err != nil {
		return err
	}
	modules, err := writeModules()
	defer os.RemoveAll(modules)
	if err != nil {
		return err
	}

	base := stepSpec{Mode: ModeBF16, CUDA: gpu, Threads: host.Local.Cores(), Seconds: o.Seconds, Package: modules, AdvPrecision: o.AdvPrecision}
	contests, err := o.prepareContests(ctx, h, base)
	if err != nil {
		return err
	}
	var failures []error
	report := func(name string, result GPUResult, err error) {
		if err != nil && ctx.Err() == nil { // an interrupt kills the processes
			fmt.Fprintf(h.Stderr, "warning: %s: %v\n", name, err)
			failures = append(failures, fmt.Errorf("%s: %w", name, err))
		}
		if len(result.Rows) > 0 {
			failures = append(failures, emit(result))
		}
	}

	for _, c := range contests {
		if ctx.Err() == nil {
			result, err := c.run(ctx, o.Repetitions)
			report(c.name, result, err)
		}
		c.close()
	}
	if slices.Contains(o.Only, partStart) && ctx.Err() == nil {
		rows, err := timeStart(ctx, base, o.Batch)
		report(partStart, GPUResult{Rows: rows}, err)
	}
	if slices.Contains(o.Only, partPhotos) && ctx.Err() == nil {
		rows, err := timePhotoLoader(ctx)
		report(partPhotos, GPUResult{Rows: rows}, err)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return errors.Join(failures...)
}

// validate returns the index of the GPU.
func (o *GPUOptions) validate(h Host) (int, error) {
	isUnknown := func(name string) bool { return !slices.Contains(ListGPUParts(), name) }
	if len(o.Only) == 0 || slices.ContainsFunc(o.Only, isUnknown) {
		return 0, fmt.Errorf("%w: --only %q: choose from %v", job.ErrConfig, strings.Join(o.Only, ","), ListGPUParts())
	}
	attack := stepSpec{Model: job.ModelSimpleNet, Mode: ModeBF16, Batch: 1, Size: 32, Threads: 1, Data: "any", Strategy: job.AdversarialPGD, AdvPrecision: o.AdvPrecision}
	if _, err := attack.jobSpec(); err != nil {
		return 0, err
	}
	if o.Repetitions < 1 || o.Seconds < 0 || o.Batch < 0 {
		return 0, fmt.Errorf("%w: --repetitions must be at least 1, and --seconds and --batch-size not negative", job.ErrConfig)
	}
	gpu, err := h.PickGPU(o.Device)
	if err != nil {
		return 0, err
	}
	if gpu == ops.CPU {
		return 0, fmt.Errorf("%w: this benchmark needs a GPU: use `mp bench step` on a CPU", job.ErrConfig)
	}
	driver, err := ops.QueryDriver()
	if err == nil && gpu >= len(driver.GPUs) {
		return 0, fmt.Errorf("%w: --device %d: choose from 0 to %d", job.ErrConfig, gpu, len(driver.GPUs)-1)
	}
	return gpu, err
}

// prepareContests compiles the peers and exports the networks concurrently, which takes longer than all measurements. The caller must
// close the contests.
func (o GPUOptions) prepareContests(ctx context.Context, h Host, base stepSpec) (contests []*contest, err error) {
	for _, w := range listWorkloads() {
		if slices.Contains(o.Only, w.name) {
			contests = append(contests, &contest{name: w.name, spec: w.specify(base, o.Batch)})
		}
	}
	needsPython := func(c *contest) bool { return o.WithPeer || c.spec.Timm != "" }
	if slices.ContainsFunc(contests, needsPython) {
		if err := o.Python.selectInterpreter(h, "pretrained", "torch", "timm"); err != nil {
			return nil, err
		}
		fmt.Fprintln(h.Progress, "preparing the networks in PyTorch")
	}

	var preparing sync.WaitGroup
	for _, c := range contests {
		if o.WithPeer {
			spec := c.spec
			preparing.Go(func() {
				c.peer = startGPUPeer(spec, o.Python.scriptCommand(ctx, torchStep, "TORCHINDUCTOR_COMPILE_THREADS=4"))
			})
		}
		preparing.Go(func() { c.err = c.prepareInputs(ctx, &o.Python) })
	}
	preparing.Wait()
	return contests, nil
}

// specify returns the settings of w. A batch other than 0 replaces its own.
func (w workload) specify(spec stepSpec, batch int) stepSpec {
	spec.Model = w.model
	spec.Timm = w.timm
	if w.timm != "" {
		spec.Model = filepath.Join(spec.Package, w.timm+".safetensors")
	}
	spec.Size = w.size
	spec.Channels = 3
	spec.Batch = w.batch
	if batch > 0 {
		spec.Batch = batch
	}
	if w.steps > 0 {
		spec.Strategy = job.AdversarialPGD
		spec.Steps = w.steps
	}
	return spec
}

// prepareInputs generates the images, and exports the network if it comes from timm.
func (c *contest) prepareInputs(ctx context.Context, python *Python) error {
	if err := c.spec.generateData(ctx, benchClasses); err != nil || c.spec.Timm == "" {
		return err
	}
	const script = "import timm, mp_trainer; mp_trainer.export(timm.create_model(%q, num_classes=%d), %q, %d)"
	export := python.command(ctx, fmt.Sprintf(script, c.spec.Timm, benchClasses, c.spec.Model, c.spec.Size), "")
	export.Env = append(export.Environ(), "PYTHONPATH="+c.spec.Package, "OMP_NUM_THREADS=2")
	_, err := export.Output()
	return wrapExitError(export, err)
}

// run compares mp with the peer, and then profiles mp, because the profiler slows the process that it has traced.
func (c *contest) run(ctx context.Context, repetitions int) (result GPUResult, err error) {
	if c.err != nil {
		return result, c.err
	}
	running, err := startResidents(newVariant("mp", c.spec, selfCommand(ctx, "step")))
	if err != nil {
		return result, err
	}
	defer running.stop()

	if result.Rows, err = compareWithGPUPeer(running[0], c.peer, repetitions, c.name); err != nil {
		return result, err
	}
	m, err := running[0].measureTask(taskProfile)
	if err != nil {
		return result, err
	}
	result.Profile = &StepProfile{Model: c.name, Mode: c.spec.Mode, Seconds: m.meanStep(), Costs: m[0].Costs}
	return result, nil
}

func (c *contest) close() {
	if c.peer != nil {
		residents{c.peer}.stop()
	}
	os.RemoveAll(c.spec.Data)
}

// startGPUPeer starts PyTorch, and waits until it has compiled the step. If that fails, so do the peer's tasks.
func startGPUPeer(spec stepSpec, torch func(string) *exec.Cmd) *resident {
	spec.Compile = true
	peer := &resident{variant: newPeer("torch.compile in a CUDA graph", spec, torch)}
	peer.failure = peer.start()
	return peer
}

// compareWithGPUPeer returns mp's speed relative to the peer's eager step and to its compiled one, or without a peer only that speed.
func compareWithGPUPeer(ours, peer *resident, repetitions int, name string) ([]Row, error) {
	variants := []variant{ours.variant}
	if peer != nil {
		variants = append(variants, newPeer("PyTorch", peer.spec, nil), peer.variant)
	}
	all, err := alternate(repetitions, variants, func(i int) (measurement, error) {
		return []*resident{ours, peer, peer}[i].measureTask([]string{"", "eager", "compiled"}[i])
	})
	if err != nil {
		return nil, err
	}
	if peer == nil {
		return []Row{{Name: name, Value: median.Of(all[0].throughputs(measurement.medianStep)), Unit: unitThroughput}}, nil
	}
	return []Row{all[0].compareWith(all[1], name, measurement.medianStep), all[0].compareWith(all[2], name, measurement.medianStep)}, nil
}
