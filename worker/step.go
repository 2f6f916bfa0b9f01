package worker

import (
	"context"
	"fmt"
	"time"

	"mp/data/loader"
	"mp/run/metrics/score"
	"mp/worker/train"
)

// step performs one update and returns its metrics: it computes this member's shards, all-reduces
// them, and applies the sum, which is the same on every member. A failed step does not change the
// state, and its finished shards are kept for the next attempt.
func (v *viewRun) step(ctx context.Context) (score.BatchMetrics, error) {
	stepper := v.replica.Stepper
	if err := v.prepareLoader(); err != nil {
		return score.BatchMetrics{}, err
	}
	// Drills can make a step fail on purpose.
	if err := v.injectedFault.trigger(v.device, v.position().Step); err != nil {
		return score.BatchMetrics{}, train.WithAdvice(err)
	}
	shards := v.loader.Missing()
	reducer := v.newReducer(shards)
	defer reducer.close()
	stepper.BeginStep(shards, v.commitsOnDevice)
	for i := range shards {
		// Load the shard.
		b, err := v.loadShard(ctx)
		if err != nil {
			return score.BatchMetrics{}, err
		}
		// Attack, forward and backward pass. The all-reduce overlaps the last backward pass.
		shard := b.Shard
		ready, err := reducer.beginShard(ctx, shard, i == shards-1)
		if err == nil {
			err = stepper.ComputeShard(ctx, b, ready)
		}
		v.loader.Release(b)
		if err != nil {
			return score.BatchMetrics{}, fmt.Errorf("shard %d: %w", shard, train.WithAdvice(err))
		}
		v.replica.Env.OnProgress()
	}
	// All-reduce.
	if err := reducer.wait(ctx); err != nil {
		return score.BatchMetrics{}, err
	}
	// Also exchange per-sample state, such as the perturbation of free adversarial training.
	sampleState, err := v.gatherSampleState(ctx, v.position())
	if err != nil {
		return score.BatchMetrics{}, err
	}
	// Clip, update and commit.
	switch shared, err := v.sharesUpdate(ctx, v.position()); {
	case err != nil:
		return score.BatchMetrics{}, err
	case shared:
		return stepper.CommitShared(sampleState, v.muon.share, v.sumMuonShares(ctx))
	}
	return reducer.commit(sampleState)
}

// prepareLoader adapts the buffers to this worker's shards, and replaces the loader if it cannot supply
// the missing ones of the current step.
func (v *viewRun) prepareLoader() (err error) {
	shards := v.assignedShards()
	if err := v.replica.Stepper.AssignShards(train.Assignment{Shards: shards, Alone: v.group.Size() == 1}); err != nil {
		return err
	}
	if v.loader.CanContinue(shards) {
		return nil
	}
	v.loader.Close()
	v.loader = nil
	if v.loader, err = train.NewShardLoader(v.replica.Stepper, shards); err != nil {
		return fmt.Errorf("load images: %w", asJobFailure(err))
	}
	return nil
}

// loadShard returns the next missing shard, and records the time spent waiting for it.
func (v *viewRun) loadShard(ctx context.Context) (*loader.Batch, error) {
	start := time.Now()
	b, err := v.loader.Next(ctx)
	v.meter.dataWait += time.Since(start)
	return b, err
}
