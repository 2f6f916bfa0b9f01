package launch

import (
	"context"
	"encoding/json"
	"fmt"

	"mp/internal/plain"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
)

// chooseMethodStart sets Spec.MethodStart, so that a run is not credited with the best weights of an earlier method.
func (b *builder) chooseMethodStart(context.Context) error {
	s := &b.Spec
	if s.Replay != "" { // mp verify repeats a job as it was
		return nil
	}
	if s.Resume == "" { // the job file of another run may have one
		s.MethodStart = 0
	}
	if b.previous == nil {
		return nil
	}

	last, err := b.previous.readMeta()
	var saved job.Spec // job.yaml may be outdated or edited
	if err != nil || json.Unmarshal(last.Job, &saved) != nil {
		return nil
	}
	s.MethodStart = saved.MethodStart
	first := last.Epoch + 1
	if b.awaitsValidation(last, saved) {
		first++
	}
	if len(saved.MethodChanges(*s)) == 0 || last.Step == 0 || first > s.Epochs {
		return nil
	}

	s.MethodStart = first
	note := fmt.Sprintf("the method has changed, so the best checkpoint is chosen from epoch %d on", first)
	if b.resumesInPlace() && last.BestEpoch > 0 {
		b.replacedBestEpoch = last.BestEpoch
		note += "; the earlier one is kept in " + run.LocateKeptBest(b.previous.dir, last.BestEpoch)
	}
	b.addNote(plain.Escape(note))
	return nil
}

// awaitsValidation reports whether a checkpoint has all updates of an epoch that it does not count yet.
func (b *builder) awaitsValidation(last checkpoint.Meta, saved job.Spec) bool {
	if !b.hasDataset() {
		return false
	}
	sampler, err := newSampler(saved, b.trainImages())
	return err == nil && last.Step >= (last.Epoch+1)*sampler.Steps()
}
