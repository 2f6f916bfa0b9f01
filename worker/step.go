package worker

import (
	"context"
	"errors"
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
	// No all-reduce precedes an epoch, so with --adv-ahead its first step is attacked now.
	if err := v.attackAhead(ctx, v.position()); err != nil {
		return score.BatchMetrics{}, err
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
	// All-reduce, and meanwhile attack the next step. A new view interrupts the attack, but a complete sum is still committed.
	next := v.replica.Job.NextPosition(v.position())
	if stepper.Ahead.CanAttack(next) && stepper.Ahead.IsEager() { // A graph is launched at once.
		reducer.startSum(ctx)
	}
	err := v.attackAhead(ctx, next)
	if err != nil && !errors.Is(err, context.Canceled) {
		return score.BatchMetrics{}, err
	}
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

// attackAhead attacks this member's shards of the step at pos, if --adv-ahead allows that now.
func (v *viewRun) attackAhead(ctx context.Context, pos train.Position) error {
	if !v.replica.Stepper.Ahead.CanAttack(pos) {
		return nil
	}
	start := time.Now()
	batches, err := v.loader.LoadAhead(ctx, pos.Step)
	v.meter.dataWait += time.Since(start)
	if err != nil {
		return err
	}
	if err := v.replica.Stepper.Ahead.Attack(ctx, pos, batches); err != nil {
		return fmt.Errorf("attack ahead: %w", train.WithAdvice(err))
	}
	return nil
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
