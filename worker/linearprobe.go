package worker

import (
	"context"
	"errors"
	"time"

	"mp/model"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// runLinearProbe gathers the features of all members and fits the model's head to them. It is one
// commit, like a step. A joining member queues steps while it downloads the state, but cannot queue
// this commit, so it finishes the download first.
func (v *viewRun) runLinearProbe(ctx context.Context) error {
	r := v.replica
	spec := v.spec()
	shards := v.evalShards()
	v.setPhase(mppb.Phase_VALIDATING)
	// ProbeSteps is the number of initial training steps that the linear probe replaces.
	done := 0
	total := min(spec.ProbeSteps(r.Job.StepsPerEpoch())*spec.BatchSize, r.Job.Sampler.Images())
	onShard := func(images int) {
		v.control.reportProgress()
		done += images
		if v.isWriter {
			v.emitProgress("features", int64(min(done*spec.Shards/len(shards), total)), int64(total))
		}
	}
	var features []int32
	err := r.State.Model.WithFrozenWeights(func() (err error) {
		features, err = r.Probe.Features(ctx, shards, onShard)
		return err
	})
	if err == nil {
		err = v.group.Sum(ctx, features)
	}
	if err == nil {
		v.meter.epochTally, err = r.Probe.Commit(features)
	}
	if errors.Is(err, model.ErrConfig) {
		return asJobFailure(err)
	}
	if err != nil {
		return err
	}
	now := time.Now()
	// Restart the throughput and ETA estimate at the new position.
	v.meter.estimator = newEstimator(r, now)
	v.reportPosition()
	if !v.isWriter {
		return nil
	}
	v.emitMessage(metrics.Message{Topic: "probe", Text: "fitted the head to the pretrained features (linear probe)"})
	if r.Job.ValidationDue(v.position()) {
		v.emit(v.meter.endEpoch(r, now))
	}
	return nil
}
