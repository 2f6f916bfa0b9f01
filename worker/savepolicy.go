package worker

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"mp/internal/transfer"
	"mp/run/checkpoint"
	"mp/run/metrics"
)

// This file decides when the writer saves. What the job's options request is always saved, and the default
// checkpoints as far as their cost allows. The weights do not depend on it.

// The fractions of the time for which snapshots may stall training. The rest of 1 % is for the best weights.
const (
	checkpointShare = 0.004
	digestShare     = 0.001
)

const (
	// stallBurst may be spent at once, so that a small model saves after each of many short epochs.
	stallBurst = time.Second
	// uploadBudget is the size of a run's default checkpoints in bytes. It postpones none beyond maxUploadPause.
	uploadBudget   = 400e9
	maxUploadPause = time.Hour
	maxBestWait    = 5 * time.Second
)

// stallBudget is a token bucket for pauses of training.
type stallBudget struct {
	share   float64
	readyAt time.Time // when the pauses so far are paid for
}

func (b *stallBudget) isAvailable(now time.Time) bool { return !now.Before(b.readyAt) }

func (b *stallBudget) spend(stall time.Duration, now time.Time) {
	credit := min(now.Sub(b.readyAt), time.Duration(float64(stallBurst)/b.share))
	b.readyAt = now.Add(time.Duration(float64(stall)/b.share) - credit)
}

// saveRecord describes a checkpoint that was passed to the saver.
type saveRecord struct {
	at       time.Time
	stall    time.Duration // how long training paused for it
	bytes    int
	progress float64 // fraction of the run's steps that it has
}

// savePolicy tracks what saving has cost in a job.
type savePolicy struct {
	last                 saveRecord // at first, only the time at which this worker started the job
	checkpoints, digests stallBudget

	waits        int // for kept checkpoints
	waited       time.Duration
	waitingSince time.Time // the end of the first
	hasReported  bool
}

func newSavePolicy(now time.Time) savePolicy {
	return savePolicy{last: saveRecord{at: now}, checkpoints: stallBudget{share: checkpointShare}, digests: stallBudget{share: digestShare}}
}

func (p *savePolicy) record(r saveRecord) {
	p.last = r
	p.checkpoints.spend(r.stall, r.at)
}

// canAfford reports whether another checkpoint fits the budgets for stalls and uploads.
func (p *savePolicy) canAfford(progress float64, now time.Time) bool {
	uploadFits := math.Abs(progress-p.last.progress)*uploadBudget >= float64(p.last.bytes) // a rollback reduces the progress
	mayUpload := uploadFits || now.Sub(p.last.at) >= maxUploadPause
	return p.checkpoints.isAvailable(now) && mayUpload
}

// uploadSize returns the bytes of a checkpoint and of the best weights that may precede it.
func uploadSize(s *checkpoint.State) (bytes int) {
	for _, t := range slices.Concat(s.Model, s.Optimizer, s.Model) {
		bytes += len(t.Data)
	}
	return bytes + 2*len(s.Meta.Ledger)
}

// runProgress returns the fraction of the run's steps that are complete.
func (e *engine) runProgress() float64 {
	return float64(e.position().Step) / float64(e.replica.Job.TotalSteps())
}

// isSaveIntervalElapsed reports whether a checkpoint is due by time. A running upload postpones it.
func (e *engine) isSaveIntervalElapsed() bool {
	// The write counts twice, because hashing the state for the event log takes about as long.
	interval := e.spec().SaveInterval(e.saves.last.stall + 2*time.Duration(e.saver.cost.Load()))
	if interval == 0 || time.Since(e.saves.last.at) < interval || !e.saver.isIdle() {
		return false
	}
	return e.spec().CheckpointInterval != "" || e.saves.canAfford(e.runProgress(), time.Now())
}

// isCheckpointDue reports whether this worker saves a mid-epoch checkpoint after the last step.
func (v *viewRun) isCheckpointDue() bool {
	every := v.spec().CheckpointEvery
	step := v.stepInEpoch()
	if !v.isWriter || step == 0 {
		return false
	}
	scheduled := every > 0 && step%every == 0
	return scheduled || v.saveIntervalElapsed
}

// hasNewSelectedBest reports whether a metric has made the last epoch the best, whose weights a kill must not lose.
func (v *viewRun) hasNewSelectedBest() bool {
	return v.replica.State.History.Best.Epoch == v.position().Epoch && v.spec().ExplainLastIsBest() == ""
}

// storeNewBest waits until new best weights are stored, so that they are announced only then. Slow storage must not
// stop training, and checkSaveFailure reports an error.
func (v *viewRun) storeNewBest(ctx context.Context) error {
	if !v.hasNewSelectedBest() {
		return nil
	}
	if err := v.saveBest(v.view); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, maxBestWait)
	defer cancel()
	_ = v.saver.flush(transfer.WithProgress(ctx, v.control.reportProgress))
	return nil
}

// saveAfterEpoch saves a checkpoint if one is due.
func (v *viewRun) saveAfterEpoch(ctx context.Context) error {
	if v.spec().KeepsCheckpointOf(v.position().Epoch) {
		return v.saveKept(ctx)
	}
	isRequested := v.spec().MustSaveAfter(v.position().Epoch) || v.isSaveIntervalElapsed() || v.hasNewSelectedBest()
	if isRequested || v.saves.canAfford(v.runProgress(), time.Now()) {
		return v.saveCheckpoint(v.view)
	}
	if isRerun := v.spec().Replay != ""; isRerun { // The verified run may have afforded this checkpoint.
		return v.digestCurrentState()
	}
	return nil
}

// saveKept stores a checkpoint of --keep-checkpoints before training continues. If this worker fails meanwhile, the others
// still have that state.
func (v *viewRun) saveKept(ctx context.Context) error {
	start := time.Now()
	if err := v.saveDurably(ctx); err != nil {
		return err
	}
	if share, isCostly := v.saves.recordWait(start, time.Now()); isCostly {
		v.emitMessage(metrics.Message{
			Topic: "checkpoint", Warning: true, Text: fmt.Sprintf("training spends %.0f %% of its time waiting for the checkpoints that it must keep", 100*share),
			Advice: "lower --keep-checkpoints, or use a faster disk",
		})
	}
	return nil
}

// recordWait adds a wait for a kept checkpoint. It returns the fraction of the time that these take, and once whether that is too much.
func (p *savePolicy) recordWait(start, end time.Time) (share float64, isCostly bool) {
	const minWaits, maxShare = 3, 0.1 // the default of two checkpoints is not worth a warning
	if p.waits++; p.waits == 1 {
		p.waitingSince = end
		return 0, false
	}
	p.waited += end.Sub(start)
	share = p.waited.Seconds() / end.Sub(p.waitingSince).Seconds()
	isCostly = !p.hasReported && p.waits >= minWaits && p.waited >= stallBurst && share > maxShare
	p.hasReported = p.hasReported || isCostly
	return share, isCostly
}
