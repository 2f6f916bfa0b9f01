package worker

import (
	"context"
	"time"

	"mp/internal/diskfull"
	"mp/internal/transfer"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/worker/train"
)

// This file takes checkpoints. savepolicy.go decides when, and the saver (saver.go) writes them in the background.

// saveRetryDelay is the pause before a required checkpoint is attempted again.
const saveRetryDelay = 2 * time.Second

// saveFailure is the error of a checkpoint that was saved in the background.
type saveFailure struct {
	job string
	err error
}

// saveCheckpoint takes a snapshot, a copy of the training state, and saves it in the background,
// after the best weights. It also logs its digest.
func (e *engine) saveCheckpoint(view *mppb.View) error {
	if err := e.saveBest(view); err != nil {
		return err
	}
	r := e.replica
	r.Env.Spool.Dir = e.spool.Dir
	if e.saver.isDiskFull() { // A quota cannot be detected in advance. Leave the remaining space to the checkpoint.
		r.Env.Spool.Dir = ""
	}
	start := time.Now()
	s, err := r.Snapshot()
	if err != nil {
		return err
	}
	e.savedPos = s.Position
	e.startStateDigest(s)
	e.saves.record(saveRecord{at: time.Now(), stall: time.Since(start), bytes: uploadSize(s.State), progress: e.runProgress()})
	name := checkpointName(r.Job.Spec, s.Position, r.Job.ValidationDue(s.Position))
	endsEpoch := s.Position.Step == s.Position.Epoch*r.Job.StepsPerEpoch()
	isKept := endsEpoch && r.Job.Spec.KeepsCheckpointOf(s.Position.Epoch)
	e.saver.enqueue(e.saveCtx, saveRequest{view: view, name: name, state: s.State, isKept: isKept})
	return nil
}

// saveBest saves the weights of the best validation in the background, unless the saver has them.
func (e *engine) saveBest(view *mppb.View) error {
	best := e.replica.State.History.Best
	if best.Weights == nil || best.Step == e.savedBestStep {
		return nil
	}
	meta, err := e.replica.State.Meta()
	if err != nil {
		return err
	}
	meta.Epoch = best.Epoch
	meta.Step = best.Step
	e.savedBestStep = best.Step
	state := &checkpoint.State{Model: best.Weights, Meta: meta}
	e.saver.enqueue(e.saveCtx, saveRequest{view: view, name: bestName(*e.spec(), best.Step), best: true, state: state})
	return nil
}

// checkSaveFailure handles a failed background save, if there was one. It is an error only for a
// standalone worker, which has no coordinator; others log a warning.
func (v *viewRun) checkSaveFailure() error {
	select {
	case failure := <-v.saveFailures:
		if v.standalone {
			return failure.err
		}
		if failure.job != v.job {
			v.log.Warn("a checkpoint of the previous job could not be saved", "job", failure.job, "reason", failure.err)
			return nil
		}
		v.emitMessage(metrics.Message{
			Topic: "checkpoint", Warning: true, Text: "a checkpoint could not be saved: " + describeSaveError(failure.err),
			Advice: "training continues, and the next checkpoint is written as scheduled",
		})
	default:
	}
	return nil
}

// savePausedJob handles a view without members, which pauses the job. The last writer saves any unsaved steps.
func (e *engine) savePausedJob(view *mppb.View) error {
	wroteThisJob := e.replica != nil && e.hasJob(view) && e.isWriter
	if !wroteThisJob {
		return nil
	}
	if !e.replica.State.Valid || e.position().Step <= int(view.CheckpointUpdate) {
		return nil
	}
	return e.saveCheckpoint(view)
}

// runSaveView executes a view whose only purpose is to save a checkpoint. The writer saves the
// state unless the view's checkpoint already has it; a member without the state copies it, to
// replace a writer whose disk has failed.
func (v *viewRun) runSaveView(ctx context.Context) error {
	if v.transfer != nil {
		return v.awaitState(ctx)
	}
	alreadySaved := v.view.Checkpoint != "" && v.position().Step <= int(v.view.CheckpointUpdate)
	if !v.isWriter || alreadySaved {
		return nil
	}
	if v.saver.isIdle() { // The coordinators may have lost what it saved.
		v.savedPos = train.NoPosition
	}
	v.setPhase(mppb.Phase_SAVING)
	return v.saveDurably(ctx)
}

// saveDurably blocks until the current state and the best weights are stored. In a cluster it retries until it succeeds
// or the view is canceled.
func (v *viewRun) saveDurably(ctx context.Context) error {
	lastError := ""
	for {
		if err := v.saveBest(v.view); err != nil {
			return err
		}
		if v.savedPos != v.position() {
			if err := v.saveCheckpoint(v.view); err != nil {
				return err
			}
		}
		err := v.saver.flush(transfer.WithProgress(ctx, v.control.reportProgress))
		if err == nil || v.standalone || ctx.Err() != nil {
			return err
		}
		if text := describeSaveError(err); text != lastError {
			lastError = text
			v.emitMessage(metrics.Message{
				Topic: "checkpoint", Warning: true, Text: "the last checkpoint could not be saved: " + lastError,
				Advice: "retrying until it is saved",
			})
		}
		v.savedPos = train.NoPosition
		v.savedBestStep = 0
		select {
		case <-time.After(saveRetryDelay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// saveAndStop saves the state and then returns reason. All members must call it.
func (v *viewRun) saveAndStop(ctx context.Context, reason error) error {
	if v.isWriter {
		if err := v.saveDurably(ctx); err != nil {
			return err
		}
	}
	if _, err := v.group.Exchange(ctx, nil); err != nil { // Barrier: no member fails the job before the state is saved.
		return err
	}
	return reason
}

// describeSaveError shortens the error of a full disk, which would otherwise name another file at each attempt.
func describeSaveError(err error) string {
	cause := diskfull.FindCause(err.Error())
	switch {
	case cause == nil:
		return err.Error()
	case diskfull.Is(err):
		return cause.Error() + "; free up space in the worker's --scratch"
	}
	return cause.Error() + "; free up space in the coordinator's --runs"
}
