package bench

import (
	"cmp"
	"fmt"
	"os/exec"

	"mp/internal/median"
	"mp/internal/sharding"
	"mp/run/job"
)

// PrepareGroup fills in the threads and shards of a group of o.Workers processes, and validates them.
// Call it before Step to measure a group.
func (o *StepOptions) PrepareGroup() error {
	o.Threads = cmp.Or(o.Threads, 1)
	if o.Workers < 2 || o.Workers > 64 {
		return fmt.Errorf("%w: --workers %d: choose 2 to 64, or leave it out to measure one process", job.ErrConfig, o.Workers)
	}
	if o.Shards == 0 {
		o.Shards = sharding.ForCPUs(o.Workers, o.Batch)
	}
	switch {
	case o.Device != job.DeviceCPU:
		return fmt.Errorf("%w: --workers compares with gloo on the CPU: leave --device out", job.ErrConfig)
	case o.Shards < o.Workers || o.Batch%o.Shards != 0 || o.Batch%o.Workers != 0:
		return fmt.Errorf("%w: --batch-size %d must be divisible by --workers %d and by --shards %d, and each worker needs a shard", job.ErrConfig, o.Batch, o.Workers, o.Shards)
	case o.Size > 256:
		return fmt.Errorf("%w: --image-size %d: choose 32 to 256 with --workers", job.ErrConfig, o.Size)
	}
	return nil
}

// compareGroup compares several workers with DistributedDataParallel, and both with one process
// with the same total number of threads.
func (o StepOptions) compareGroup(spec stepSpec, mp, torch func(string) *exec.Cmd) ([]Row, error) {
	single := spec
	single.Workers = 1
	single.Shards = 1
	single.Threads = spec.Workers * spec.Threads
	variants := []variant{newVariant("mp", spec, mp), newPeer("DDP", spec, torch), newVariant("one process", single, mp), newPeer("PyTorch", single, torch)}
	single.Compile = o.Compiled
	if o.Compiled {
		variants = append(variants, newPeer("torch.compile", single, torch))
	}

	all, err := compare(o.Repetitions, variants...)
	if err != nil {
		return nil, err
	}

	rates := func(i int) []float64 { return all[i].throughputs(measurement.medianStep) }
	ours := rates(0)
	ddp := rates(1)
	one := rates(2)
	eager := rates(3)

	name := fmt.Sprintf("%s %s, %d workers", spec.Model, spec.Mode, spec.Workers)
	singleName := fmt.Sprintf("%s %s, 1 process of %d threads", spec.Model, spec.Mode, single.Threads)
	withDDP := all[0].compareWith(all[1], name, measurement.medianStep)
	withEager := all[2].compareWith(all[3], singleName, measurement.medianStep)
	if all[1].failure != nil || all[3].failure != nil { // the other rows need both
		return []Row{withDDP, withEager}, nil
	}

	perCore := all[0].compareWith(all[1], name+", by processor time", measurement.cpuPerStep)
	perCore.Unit = "images/s/core"
	// "by processor time" is images per CPU second, "hidden" the overlapped fraction of the
	// all-reduce, and "beside 1 process" the workers' speedup over the single process.
	rows := []Row{
		withDDP, perCore, overlapRow(name+", hidden", all[0], all[1]), withEager,
		{
			Name: name + ", beside 1 process", Value: medianRatio(ours, one), Unit: "times",
			Baseline: fmt.Sprintf("DDP over one PyTorch process: %.3g times", medianRatio(ddp, eager)),
		},
	}

	if !o.Compiled {
		return rows, nil
	}
	rows = append(rows, all[2].compareWith(all[4], singleName, measurement.medianStep))
	if all[4].failure != nil {
		return rows, nil
	}

	compiled := rates(4)
	// "the best of ours" compares the fastest variant of each side, per repetition.
	best := rates(0)
	theirs := rates(1)
	for i := range best {
		best[i] = max(best[i], one[i])
		theirs[i] = max(theirs[i], eager[i], compiled[i])
	}
	return append(rows, throughputRow(fmt.Sprintf("%s %s, the best of ours", spec.Model, spec.Mode), best, "the best of PyTorch's", theirs)), nil
}

// overlapRow compares the fractions of the all-reduce that overlap computation. Working is the
// whole all-reduce time per step, and Waited the portion after the backward pass.
func overlapRow(name string, ours, ddp variantResults) Row {
	working := func(m measurement) float64 { return m.mean(func(t timings) float64 { return t.Working }) }
	waited := func(m measurement) float64 { return m.mean(func(t timings) float64 { return t.Waited }) }
	hidden := func(m measurement) float64 {
		if working(m) == 0 {
			return 0
		}
		return max(0, 1-waited(m)/working(m))
	}
	ms := func(s variantResults) string {
		return fmt.Sprintf("waited %.3g of %.3g ms per step", 1e3*median.Of(s.values(waited)), 1e3*median.Of(s.values(working)))
	}
	return Row{Name: name, Value: median.Of(ours.values(hidden)), Unit: "of the sum", Ratio: medianRatio(ours.values(hidden), ddp.values(hidden)),
		Baseline: fmt.Sprintf("DDP %.3g; %s, DDP %s", median.Of(ddp.values(hidden)), ms(ours), ms(ddp))}
}
