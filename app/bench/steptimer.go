package bench

import (
	"context"
	"math"
	"time"

	"mp/ops"
	"mp/worker"
)

// warmUpSteps lets a GPU select its kernels, capture the step and replay it once.
const warmUpSteps = 3

// stepTimer times the steps of one rank.
type stepTimer struct {
	worker *worker.Worker
	device *ops.Device
}

// runSteps runs n steps, and adds their times to t. A GPU's steps only enqueue work, so each gets the mean time until all have finished.
func (r stepTimer) runSteps(ctx context.Context, n int, t *timings) error {
	first := len(t.Seconds)
	start := time.Now()
	for range n {
		stepStart := time.Now()
		allReduce, err := r.worker.Step(ctx)
		if err != nil {
			return err
		}
		t.Seconds = append(t.Seconds, time.Since(stepStart).Seconds())
		t.Working += allReduce.Active.Seconds()
		t.Waited += allReduce.Exposed.Seconds()
	}
	if r.device.IsCPU() {
		return nil
	}

	err := r.device.Synchronize(ctx)
	mean := time.Since(start).Seconds() / float64(n)
	for i := range n {
		t.Seconds[first+i] = mean
	}
	return err
}

// timeSteps runs complete batches, at least one, until so many seconds have passed. All ranks run the same number.
func (r stepTimer) timeSteps(ctx context.Context, seconds float64) (t timings, err error) {
	replays := r.worker.Spec.Replays()
	cpu, err := cpuSeconds(true, func() error {
		start := time.Now()
		for batches := uint32(1); batches > 0; {
			if err := r.runSteps(ctx, int(batches)*replays, &t); err != nil {
				return err
			}
			elapsed := time.Since(start).Seconds()
			remaining := (seconds/elapsed - 1) * float64(len(t.Seconds)/replays)
			if batches, err = r.worker.AllReduceMax(ctx, uint32(math.Ceil(min(max(remaining, 0), 1e6)))); err != nil {
				return err
			}
		}
		return nil
	})

	steps := float64(len(t.Seconds))
	t.CPU = cpu / steps
	t.Working /= steps
	t.Waited /= steps
	return t, err
}
