package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"mp/allreduce"
	"mp/protocol/mppb"
	"mp/worker/train"
)

// viewRun is the execution of one view in which this worker is a member. A member without the
// current training state downloads it from the others (the state transfer, v.transfer), and
// meanwhile queues the group's commits.
type viewRun struct {
	*engine                  // the state that outlives a view, including the replica
	assignment               // the view and this worker's rank
	group      *meteredGroup // the all-reduce group, with timing
	nccl       *ncclGroup    // nil if the view uses only the ring
	timer      stepTimer     // splits the step time by cause
	muon       muonSharing   // whether the members divide the optimizer's work

	deferredErr error // of the group, in an update that completed nevertheless

	commitsOnDevice     bool // one GPU has all shards, and sums and updates without waiting for the host
	saveIntervalElapsed bool // a checkpoint is due by time after the current step

	// how the members reach a common state
	plan         recoveryPlan
	memberStates []memberState       // by rank: what each member reported at the start of the view
	downloaded   chan downloadResult // delivers once, when the state transfer finishes
}

// self returns this worker's entry in the view.
func (v *viewRun) self() *mppb.Member { return v.view.Members[v.rank] }

// run forms the group, recovers a common state, and trains until the run finishes or ctx is
// canceled. In a view with Save set, it only saves a checkpoint.
func (v *viewRun) run(ctx context.Context) error {
	if err := v.joinGroup(ctx); err != nil {
		return err
	}
	defer v.group.Close()
	defer func() { v.nccl.close() }()
	defer v.emitStateDigest(true)
	if err := v.recoverState(ctx); err != nil {
		return err
	}
	stopTransfer := v.startTransfer(ctx)
	defer stopTransfer()
	r := v.replica
	if v.transfer != nil { // This worker's own state is stale.
		r.State.Valid = false
	}
	if v.meter == nil {
		v.meter = newThroughputMeter(r, time.Now())
	}
	v.reportPosition()
	if ledger := statusLedger(r.State.History.Ledger, true); v.transfer == nil && len(ledger) > 0 {
		v.control.updateStatus(func(s *mppb.Status) { s.Ledger = ledger })
	}
	v.emitShardChanges()
	if v.view.Save {
		return v.runSaveView(ctx)
	}
	defer r.Stepper.Buffers.EndView()
	err := v.trainLoop(ctx)
	if v.commitsOnDevice {
		err = errors.Join(err, r.Stepper.Synchronize(0))
		r.Stepper.DiscardShards()
	}
	return err
}

// joinGroup forms the view's all-reduce group, and decides whether steps are committed on the
// device.
func (v *viewRun) joinGroup(ctx context.Context) error {
	v.setPhase(mppb.Phase_FORMING)
	g, err := v.groups.formGroup(ctx, v.assignment)
	if err != nil {
		return fmt.Errorf("form view %d: %w: %w", v.view.Number, allreduce.ErrBroken, err)
	}
	v.group = &meteredGroup{Group: g, onProgress: v.control.reportProgress}
	v.commitsOnDevice = g.Size() == 1 && v.replica.Stepper.CanCommitLocal()
	if v.commitsOnDevice {
		v.replica.Stepper.DiscardShards()
	}
	return nil
}

// trainLoop runs the linear probe, updates and validations until the run finishes.
func (v *viewRun) trainLoop(ctx context.Context) error {
	r := v.replica
	v.meter.pause(time.Now())
	for {
		if err := v.betweenCommits(ctx); err != nil {
			return err
		}
		switch pos := v.groupPosition(); {
		case r.State.Finished(pos):
			return v.finishRun(ctx)
		case r.Job.ProbeDue(pos):
			if err := v.runLinearProbe(ctx); err != nil {
				return fmt.Errorf("linear probe: %w", err)
			}
		case r.Job.ValidationDue(pos):
			if err := v.validate(ctx); err != nil {
				return fmt.Errorf("validate epoch %d: %w", pos.Epoch+1, err)
			}
		default:
			if err := v.runUpdate(ctx); err != nil {
				steps := r.Job.StepsPerEpoch()
				return fmt.Errorf("epoch %d, step %d: %w", pos.Step/steps+1, pos.Step%steps+1, err)
			}
		}
	}
}

// betweenCommits runs before every operation of trainLoop. It handles a failed save, pauses while
// no coordinator is reachable, installs a downloaded state, emits the digests that are due, and
// stops the job after catastrophic overfitting if so configured. An error ends the view.
func (v *viewRun) betweenCommits(ctx context.Context) error {
	if v.deferredErr != nil {
		return v.deferredErr
	}
	if err := v.checkSaveFailure(); err != nil {
		return err
	}
	if err := v.control.waitForCoordinator(ctx); err != nil {
		return err
	}
	if err := v.catchUp(ctx); err != nil {
		return err
	}
	if err := v.applyShardChange(); err != nil {
		return err
	}
	if v.transfer != nil { // The remaining checks need the state.
		return nil
	}
	if err := v.digestForVerify(ctx); err != nil {
		return err
	}
	if err := v.reportReplicaDigest(); err != nil {
		return err
	}
	return v.stopIfCollapsed(ctx)
}

// groupPosition returns the group's position. During a state transfer, the replica's own position is stale.
func (v *viewRun) groupPosition() train.Position {
	if v.transfer != nil {
		return v.transfer.queuedPos
	}
	return v.position()
}

// runUpdate runs one update, and then logs and saves what is due. During a state transfer it only
// queues the group's update.
func (v *viewRun) runUpdate(ctx context.Context) error {
	if v.transfer != nil {
		return v.queueUpdate(ctx)
	}
	r := v.replica
	m := v.meter
	v.setPhase(mppb.Phase_COMPUTING)
	v.saveIntervalElapsed = v.isSaveIntervalElapsed() // Decided before the step, which synchronizes a GPU only if needed.
	if m.lastUpdate.IsZero() {
		v.group.endPause()
	}
	start := cmp.Or(m.lastUpdate, time.Now())
	dataWait := m.dataWait
	tally, err := v.step(ctx)
	if err != nil {
		return err
	}
	tally.Add(r.Stepper.TakeTally())
	now := time.Now()
	m.addUpdate(tally, now)
	busy := v.group.endStep()
	m.reduce.add(busy)
	v.paceUpload(now.Sub(start), busy)
	v.timer.endStep(v.group, now.Sub(start), m.dataWait-dataWait)
	v.reportNetworkWait()
	if seconds := m.shard.seconds; seconds > 0 {
		// Record the job's speed for mp doctor.
		imageSeconds := seconds * float64(v.totalShards()) / float64(r.Job.BatchSize(0))
		v.workload.Store(&workload{v.job, int64(v.buffers().Layout.Length), imageSeconds})
	}
	v.reportPosition()
	if v.position().Replay > 0 { // The batch has more replays.
		return nil
	}
	v.emitStep(now)
	if v.isCheckpointDue() {
		return v.saveCheckpoint(v.view)
	}
	if v.isDigestDue() {
		if err := v.digestCurrentState(); err != nil {
			return err
		}
	}
	if v.isWriter && r.Job.ValidationDue(v.position()) && m.epochTally.Images > 0 {
		v.emit(m.endEpoch(r, now))
	}
	return nil
}

// queueUpdate joins a step's all-reduce without contributing, and queues the result until the state transfer finishes.
func (v *viewRun) queueUpdate(ctx context.Context) error {
	v.setPhase(mppb.Phase_COPYING)
	sum, err := v.sumWithoutShards(ctx)
	if err != nil {
		return err
	}
	pos := v.transfer.queuedPos
	sampleState, err := v.gatherSampleState(ctx, pos)
	if err != nil {
		return err
	}
	shared, err := v.sharesUpdate(ctx, pos)
	if err != nil {
		return err
	}
	v.transfer.enqueueUpdate(sum, sampleState, v.replica.Job.NextPosition(pos))
	if shared {
		err = v.buffers().JoinSharedUpdate(v.sumMuonShares(ctx))
	}
	v.timer.exposed = 0
	return err
}
