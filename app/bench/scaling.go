package bench

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"
	"slices"

	"mp/run/job"
)

const (
	scalingWorkers     = 2 // each sends one gradient's bytes per step
	scalingAttackSteps = 3
	maxLinkGPUs        = 512
	unthrottledSpeed   = 1e5 // Mbit/s
)

// ScalingRow is one system's result on one link. Value is its efficiency, and Ratio compares that with DDP's.
type ScalingRow struct {
	Row
	System        string  `json:"system"`
	GPUs          int     `json:"gpus"`
	WireRatio     float64 `json:"wire_ratio"`          // see wireRatio
	LinkSpeed     float64 `json:"link_mbit"`           // per second
	Unthrottled   float64 `json:"unthrottled_seconds"` // of the pair of steps with the median efficiency
	Throttled     float64 `json:"throttled_seconds"`
	Calculated    float64 `json:"calculated"`     // the expected efficiency
	GradientBytes int64   `json:"gradient_bytes"` // in float32
	SentBytes     int64   `json:"sent_bytes"`     // by one worker per step, with headers
	HookRatio     float64 `json:"hook_ratio"`     // Value divided by that of DDP with the fp16 hook
}

// wireRatio returns the time that A100s at 25 Gbit/s need to send ResNet-50's float32 gradient, divided by that of a
// PGD-3 step. Each of M machines sends 2(M-1)/M gradients and computes 1/M of the batch, so it is proportional to M-1.
func wireRatio(gpus int) float64 {
	const ofTwoMachines = 0.607
	return ofTwoMachines * float64(gpus/GPUsPerMachine-1)
}

// isMachineMultiple reports whether the GPUs fill several machines, but not too many to simulate.
func isMachineMultiple(gpus int) bool {
	return gpus > GPUsPerMachine && gpus <= maxLinkGPUs && gpus%GPUsPerMachine == 0
}

// scalingSystem is a trainer and its options.
type scalingSystem struct {
	name     string
	isTorch  bool
	sumBits  int
	advAhead bool
}

// scalingSystems starts with the two baselines.
func scalingSystems() []scalingSystem {
	return []scalingSystem{
		{name: "DDP", isTorch: true, sumBits: 32},
		{name: "DDP, fp16 hook", isTorch: true, sumBits: 16},
		{name: "mp", sumBits: 32},
		{name: "mp, 16 bits, ahead", sumBits: 16, advAhead: true},
		{name: "mp, 8 bits, ahead", sumBits: 8, advAhead: true},
		{name: "mp, 6 bits, ahead", sumBits: 6, advAhead: true},
	}
}

// calculateEfficiency returns the efficiency at a wireRatio, if the link is busy from the start of the backward pass.
func (s scalingSystem) calculateEfficiency(ratio float64) float64 {
	spec := job.Spec{Adversarial: job.AdversarialPGD, AdvSteps: scalingAttackSteps, AdvAhead: s.advAhead, SumBits: s.sumBits}
	spec.Shards = scalingWorkers
	return 1 / spec.EstimateStep(job.StepCost{Compute: 1, Wire: ratio, Shards: 1, NCCL: s.isTorch})
}

// Scaling compares the efficiency of adversarial training on throttled links with DistributedDataParallel's. Each system's
// link is set from its own speed, because a common link would favor the slower one. o.Repetitions counts the pairs of steps.
func Scaling(ctx context.Context, h Host, o StepOptions) ([]ScalingRow, error) {
	defer o.removeModules()
	if err := o.prepareScaling(ctx, h); err != nil {
		return nil, err
	}

	network, err := newLinks(ctx, scalingWorkers, unthrottledSpeed)
	if err != nil {
		return nil, err
	}
	defer network.close()
	if err := network.tuneTCP(ctx); err != nil {
		return nil, err
	}
	if err := o.Python.checkGloo(ctx); err != nil {
		return nil, err
	}
	cpus, err := pickCPUs(h, scalingWorkers)
	if err != nil {
		return nil, err
	}

	var rows []ScalingRow
	err = o.forEachSpec(ctx, func(spec stepSpec) error {
		run := scalingRun{host: h, options: o, spec: spec, machines: pinnedMachines{links: network, cpus: cpus}}
		more, err := run.compareSystems(ctx)
		rows = append(rows, more...)
		return err
	})
	return rows, cmp.Or(ctx.Err(), err) // an interrupt kills the ranks
}

// prepareScaling validates the options and fills in defaults.
func (o *StepOptions) prepareScaling(ctx context.Context, h Host) error {
	for _, gpus := range o.LinkGPUs {
		if !isMachineMultiple(gpus) {
			return fmt.Errorf("%w: --link-gpus %d: choose a multiple of %d from %d to %d",
				job.ErrConfig, gpus, GPUsPerMachine, 2*GPUsPerMachine, maxLinkGPUs)
		}
	}
	o.Workers = cmp.Or(o.Workers, scalingWorkers)
	if o.Workers != scalingWorkers || o.Threads > 1 {
		return fmt.Errorf("%w: --link-gpus measures two workers with one thread each: leave --workers and --threads out", job.ErrConfig)
	}

	o.Shards = cmp.Or(o.Shards, scalingWorkers)
	o.Linked = true
	o.Resident = true
	o.Strategy = job.AdversarialPGD
	o.Steps = scalingAttackSteps
	// With --adv-ahead an epoch's first step attacks twice and its last not at all, so neither may be timed.
	o.minEpochSteps = warmUpSteps + 2*o.Repetitions*len(o.LinkGPUs) + 1

	if err := o.PrepareGroup(); err != nil {
		return err
	}
	if err := o.prepareNetworks(ctx, h); err != nil {
		return err
	}
	if err := o.validate(h); err != nil {
		return err
	}
	if _, err := exec.LookPath("taskset"); err != nil {
		return fmt.Errorf("%w: --link-gpus needs taskset of util-linux: %w", job.ErrConfig, err)
	}
	return o.Python.locate(ctx, h)
}

// scalingRun is the comparison for one model and mode.
type scalingRun struct {
	host          Host
	options       StepOptions
	spec          stepSpec
	machines      pinnedMachines
	gradientBytes int64 // reported by the first system
}

// compareSystems returns the rows of all systems, ordered by link.
func (s *scalingRun) compareSystems(ctx context.Context) ([]ScalingRow, error) {
	var bySystem [][]ScalingRow
	for _, system := range scalingSystems() {
		rows, err := s.measureSystem(ctx, system)
		if err != nil {
			return nil, err
		}
		bySystem = append(bySystem, rows)
	}

	var all []ScalingRow
	for link := range s.options.LinkGPUs {
		ddp := bySystem[0][link].Value
		hook := bySystem[1][link].Value
		for _, rows := range bySystem {
			row := rows[link]
			row.Ratio = row.Value / ddp
			row.HookRatio = row.Value / hook
			row.Baseline = fmt.Sprintf("DDP %.3g", ddp)
			all = append(all, row)
		}
	}
	return all, nil
}

// measureSystem starts a system's ranks, and returns a row without ratios for each link.
func (s *scalingRun) measureSystem(ctx context.Context, system scalingSystem) ([]ScalingRow, error) {
	v := variant{name: system.name, spec: s.spec, command: selfCommand(ctx, "step")}
	v.spec.SumBits = system.sumBits
	v.spec.AdvAhead = system.advAhead
	if system.isTorch {
		v.command = s.options.Python.scriptCommand(ctx, torchStep)
	}
	group, err := s.machines.startGroup(ctx, v)
	if err != nil {
		return nil, v.wrapError(err)
	}
	defer group.stop()
	s.gradientBytes = cmp.Or(s.gradientBytes, 4*group.parameters)

	var rows []ScalingRow
	for _, gpus := range s.options.LinkGPUs {
		ratio := wireRatio(gpus)
		pair, err := s.measureMedianPair(ctx, group, ratio)
		if err != nil {
			return nil, err
		}
		name := fmt.Sprintf("%s %s, as %d GPUs: %s", s.spec.Model, s.spec.Mode, gpus, system.name)
		row := ScalingRow{
			Row:           Row{Name: name, Value: pair.efficiency(), Unit: "of the unthrottled speed"},
			System:        system.name,
			GPUs:          gpus,
			WireRatio:     ratio,
			LinkSpeed:     pair.mbit,
			Unthrottled:   pair.unthrottled.seconds,
			Throttled:     pair.throttled.seconds,
			Calculated:    system.calculateEfficiency(ratio),
			GradientBytes: s.gradientBytes,
			SentBytes:     pair.throttled.sentBytes,
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// stepPair is an unthrottled step, and the next step on a link whose speed was derived from it.
type stepPair struct {
	unthrottled linkedStep
	throttled   linkedStep
	mbit        float64
}

func (p stepPair) efficiency() float64 { return p.unthrottled.seconds / p.throttled.seconds }

// measureMedianPair returns the pair with the median efficiency at a wireRatio. Steps alternate, because the speed of a
// virtual machine drifts by more than the systems differ.
func (s *scalingRun) measureMedianPair(ctx context.Context, group *linkedGroup, ratio float64) (stepPair, error) {
	var pairs []stepPair
	for range s.options.Repetitions {
		unthrottled, err := group.measureStep(ctx, unthrottledSpeed)
		if err != nil {
			return stepPair{}, err
		}
		mbit := 8e-6 * float64(s.gradientBytes) / (ratio * unthrottled.seconds)
		throttled, err := group.measureStep(ctx, mbit)
		if err != nil {
			return stepPair{}, err
		}

		pair := stepPair{unthrottled: unthrottled, throttled: throttled, mbit: mbit}
		pairs = append(pairs, pair)
		fmt.Fprintf(s.host.Progress, "%-20s %5.1f %%  C %.3f s, T %.3f s, %.2f MB at %.1f Mbit/s\n",
			group.name, 100*pair.efficiency(), unthrottled.seconds, throttled.seconds, float64(throttled.sentBytes)/1e6, mbit)
	}

	slices.SortFunc(pairs, func(a, b stepPair) int { return cmp.Compare(a.efficiency(), b.efficiency()) })
	return pairs[(len(pairs)-1)/2], nil
}
