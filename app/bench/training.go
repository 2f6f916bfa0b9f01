package bench

import (
	"context"
	"fmt"
	"os"
	"slices"

	"mp/internal/host"
	"mp/ops"
	"mp/run/job"
)

// TrainingOptions configures `mp bench attack --training`.
type TrainingOptions struct {
	Enabled, WithPyTorch bool // --training, --pytorch
	Models, Strategies   []string
	Size, Workers        int
	Precision            string
}

// Run compares each adversarial strategy with natural training, and several workers with one.
// With --pytorch it compares with PyTorch instead.
func (o *TrainingOptions) Run(ctx context.Context, h Host, a AttackOptions) ([]Row, error) {
	base, err := o.baseSpec(h, a)
	if err != nil {
		return nil, err
	}

	canCompile := o.WithPyTorch && base.CUDA != ops.CPU
	if a.Compiled && !canCompile {
		return nil, fmt.Errorf("%w: --training takes --compile only with --pytorch on a GPU", job.ErrConfig)
	}

	if err := base.generateData(ctx, benchClasses); err != nil {
		return nil, err
	}
	defer os.RemoveAll(base.Data)
	if o.WithPyTorch {
		return o.compareWithPyTorch(ctx, h, a, base)
	}

	var rows []Row
	for _, base.Model = range o.Models {
		var variants []variant // per strategy, natural training first: one worker, then o.Workers if that is more
		counts := slices.Compact([]int{1, o.Workers})
		for _, base.Strategy = range append([]string{job.AdversarialNone}, o.Strategies...) {
			for _, base.Workers = range counts {
				variants = append(variants, newVariant(base.Strategy, base, selfCommand(ctx, "step")))
			}
		}

		all, err := compare(a.Repetitions, variants...)
		if err != nil {
			return nil, err
		}

		ratio := func(i, j int, of func(measurement) float64) float64 {
			return medianRatio(all[i].values(of), all[j].values(of))
		}
		for i := 0; i < len(variants); i += len(counts) {
			name := base.Model + " natural"
			if i > 0 {
				name = base.Model + " " + variants[i].name
				rows = appendRows(h, rows, Row{Name: name, Value: ratio(i, 0, measurement.meanStep), Unit: "times natural training, by the clock"})
			}
			if i > 0 && base.CUDA == ops.CPU { // processor time omits a GPU's work
				rows = appendRows(h, rows, Row{Name: name, Value: ratio(i, 0, measurement.cpuPerStep), Unit: "times natural training, by processor time"})
			}
			if o.Workers > 1 {
				rows = appendRows(h, rows, Row{
					Name: fmt.Sprintf("%s, %d workers", name, o.Workers), Value: ratio(i, i+1, measurement.meanStep), Unit: "times as fast as 1 worker",
				})
			}
		}
	}
	return rows, nil
}

// compareWithPyTorch returns the throughput of each strategy, and its ratio to that of PyTorch's faster memory format.
func (o *TrainingOptions) compareWithPyTorch(ctx context.Context, h Host, a AttackOptions, s stepSpec) ([]Row, error) {
	if err := a.Python.locate(ctx, h); err != nil {
		return nil, err
	}
	var rows []Row
	for _, s.Model = range o.Models {
		for _, s.Strategy = range o.Strategies {
			s.Steps = 0
			j, err := s.jobSpec()
			if err != nil {
				return nil, err
			}
			s.Steps = j.AdvSteps
			torch := a.Python.scriptCommand(ctx, torchStep)
			if a.Compiled {
				more, err := StepOptions{Repetitions: a.Repetitions}.compareOnGPU(s, selfCommand(ctx, "step"), torch)
				if err != nil {
					return nil, err
				}
				rows = appendRows(h, rows, more...)
				continue
			}

			plain := s
			plain.Mode = ModeFP32
			all, err := compare(a.Repetitions, newVariant("mp", s, selfCommand(ctx, "step")),
				newPeer("PyTorch "+s.Mode, s, torch), newPeer("PyTorch "+plain.Mode, plain, torch))
			if err != nil {
				return nil, err
			}
			for i, seconds := range []func(measurement) float64{measurement.medianStep, measurement.cpuPerStep} {
				name := s.Model + " " + s.Strategy + []string{"", ", by processor time"}[i]
				pairs := []Row{all[0].compareWith(all[1], name, seconds), all[0].compareWith(all[2], name, seconds)}
				rows = appendRows(h, rows, pickFastestPeer(pairs))
			}
		}
	}
	return requireComparison(ctx, rows)
}

// selectDevice applies --device to s, and with it the mode that only a GPU has.
func selectDevice(s *stepSpec, h Host, a AttackOptions) (err error) {
	s.CUDA, err = h.PickGPU(a.Device)
	if err != nil || !slices.Equal(a.Modes, []string{ModeFP16}) {
		return err
	}
	if s.CUDA == ops.CPU {
		return fmt.Errorf("%w: --mode %s needs a GPU", job.ErrConfig, ModeFP16)
	}
	s.Mode = ModeFP16
	return nil
}

// baseSpec returns the settings that all measurements share, and resolves the default of o.Workers.
// It validates every model and strategy, so that errors appear before the first measurement.
func (o *TrainingOptions) baseSpec(h Host, a AttackOptions) (stepSpec, error) {
	s := stepSpec{
		Mode: ModeChannelsLast, CUDA: ops.CPU, Batch: a.Batch, Size: o.Size,
		Threads: max(a.Threads, 1), Seconds: a.Seconds, AdvPrecision: o.Precision,
	}
	if slices.Equal(a.Modes, []string{ModeBF16}) {
		s.Mode = ModeBF16
	}

	workersValid := o.Workers >= 0 && o.Workers <= 64
	countsValid := a.Batch >= 1 && a.Repetitions >= 1 && workersValid
	limitsValid := a.Threads >= 0 && a.Seconds >= 0
	sizeValid := o.Size >= 32 && o.Size <= 256
	if !countsValid || !limitsValid || !sizeValid {
		return s, fmt.Errorf("%w: --batch-size and --repetitions must be at least 1, --image-size 32 to 256, --workers at most 64, and --threads and --seconds not negative", job.ErrConfig)
	}

	if o.WithPyTorch {
		unsupported := func(name string) bool {
			return !slices.Contains([]string{job.AdversarialPGD, job.AdversarialFGSMRS, job.AdversarialNFGSM}, name)
		}
		if o.Workers > 1 || o.Precision != job.AdvSame || slices.ContainsFunc(o.Strategies, unsupported) {
			return s, fmt.Errorf("%w: --pytorch needs --strategy pgd, fgsm-rs or nfgsm, and takes neither --workers nor --adv-precision", job.ErrConfig)
		}
		o.Workers = 1
	}

	if o.Workers <= 1 {
		if err := selectDevice(&s, h, a); err != nil {
			return s, err
		}
	} else if a.Device != job.DeviceAuto && a.Device != job.DeviceCPU {
		fmt.Fprintf(h.Stderr, "warning: --device %s has no effect: --workers compares workers on the CPU\n", a.Device)
	}

	if s.CUDA != ops.CPU {
		o.Workers = 1
	}
	if o.Workers == 0 {
		o.Workers = host.Local.Cores()
	}
	s.Shards = o.Workers
	if a.Batch%s.Shards != 0 { // equal shards make one worker and several do the same work
		return s, fmt.Errorf("%w: --batch-size %d must be divisible by --workers %d", job.ErrConfig, a.Batch, o.Workers)
	}

	s.Data = "painted" // a placeholder for validation; generateData replaces it
	for _, s.Model = range o.Models {
		for _, s.Strategy = range o.Strategies {
			if s.Strategy == job.AdversarialNone {
				return s, fmt.Errorf("%w: --strategy none is the baseline: leave it out", job.ErrConfig)
			}
			if _, err := s.jobSpec(); err != nil {
				return s, err
			}
		}
	}
	return s, nil
}
