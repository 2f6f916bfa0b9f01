package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"mp/allreduce"
	"mp/ops"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/worker/train"
)

// recoverState brings the members to a common training state at the start of a view. They agree on
// a plan of who downloads a snapshot (a copy of the state) from whom, and this worker prepares its
// role in it. If no member has a usable state, all first initialize one. Finally, it chooses
// between NCCL and the ring.
func (v *viewRun) recoverState(ctx context.Context) error {
	checkpointStep := -1
	if v.view.Checkpoint != "" {
		checkpointStep = int(v.view.CheckpointUpdate)
	}
	if err := v.exchangeStates(ctx, ""); err != nil {
		return err
	}
	v.plan = planRecovery(v.memberStates, int(v.view.Committed), checkpointStep)
	comparedPos := v.plan.target
	if v.plan.initialize {
		if err := v.initializeGroup(ctx); err != nil {
			return err
		}
		comparedPos = train.NoPosition // All members have just initialized, so all must agree.
	}
	if a, b, found := findInitMismatch(v.memberStates, comparedPos); found {
		return v.initMismatchError(a, b)
	}
	if other := v.plan.findRoundingMismatch(v.memberStates, v.rank); other >= 0 {
		return fmt.Errorf("%w: this processor %s, and that of %s %s: in bf16 their results differ; use one CPU type in a cluster, or submit jobs with --precision fp32",
			ErrRefused, v.memberStates[v.rank].BF16Rounding, v.view.Members[other].Name, v.memberStates[other].BF16Rounding)
	}
	if err := v.applyPlan(); err != nil {
		return err
	}
	v.chooseTransport()
	return nil
}

// initializeGroup initializes this worker's state and plans again. A member that fails downloads the state from the others.
func (v *viewRun) initializeGroup(ctx context.Context) error {
	initError := ""
	err := v.initializeState(ctx)
	if damage := v.checkDownloads(); damage != nil {
		return damage
	}
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if _, yielded := errors.AsType[ops.YieldError](err); yielded { // The next view has more memory.
			return err
		}
		if errors.As(err, new(*diskError)) { // The next view has other workers.
			return err
		}
		initError = err.Error()
		v.log.Warn("this worker cannot start the job", "job", v.job, "reason", err)
	}
	if err := v.exchangeStates(ctx, initError); err != nil {
		return err
	}
	v.plan = planRecovery(v.memberStates, 0, -1)
	if v.plan.initialize { // Any initialized state is usable.
		return v.initFailedError()
	}
	return nil
}

// exchangeStates sends this worker's memberState to the group, and stores those of all members.
func (v *viewRun) exchangeStates(ctx context.Context, initError string) error {
	state, err := v.localState(initError)
	if err != nil {
		return err
	}
	message, err := json.Marshal(state)
	if err != nil {
		return fmt.Errorf("encode this worker's state: %w", err)
	}
	messages, err := v.group.Exchange(ctx, message)
	if err != nil {
		return err
	}
	if v.memberStates, err = decodeMemberStates(messages); err != nil { // The sender violates the protocol.
		return errors.Join(err, allreduce.ErrBroken)
	}
	return nil
}

// localState returns this worker's memberState.
func (v *viewRun) localState(initError string) (s memberState, err error) {
	st := v.replica.State
	heldOut := st.History.LastHeldOut
	s = memberState{
		HasState: st.Valid, Position: st.Position, InitError: initError, ClassMetric: st.History.LastClassMetric,
		LastVal: toWireTally(st.History.LastVal), Clean: toWireTally(heldOut.Clean), Robust: toWireTally(heldOut.Robust),
		Snapshots: v.snapshots.positions(jobKey(v.view)), TransferPos: train.NoPosition,
	}
	if t := v.transfer; t != nil {
		s.HasState = false
		s.TransferPos = t.snapshotPos
		s.QueuedPos = t.queuedPos
	}
	if len(v.view.Members) == 1 { // The remaining fields are only compared between members.
		return s, nil
	}
	s.Transport = v.supportedTransports()
	if v.spec().Precision == job.BF16 && v.device.IsCPU() {
		s.BF16Rounding = "has instructions for bfloat16"
		if v.device.EmulatesBF16() {
			s.BF16Rounding = "has no instructions for bfloat16"
		}
	}
	s.InitChecksum, err = v.replica.InitChecksum()
	return s, err
}

// initializeState loads the view's checkpoint or, without one, the job's initial state.
func (v *viewRun) initializeState(ctx context.Context) error {
	v.setPhase(mppb.Phase_COPYING)
	v.transfer = nil
	path := ""
	if v.view.Checkpoint != "" {
		var err error
		if path, err = v.fetchViewCheckpoint(ctx); err != nil {
			return err
		}
	} else if v.replica.State.Origin.WeightsModified { // Only a new replica has the seeded initial weights.
		spec := *v.spec()
		v.closeReplica()
		v.control.updateStatus(func(s *mppb.Status) {
			s.Job = v.view.Job
			s.JobUid = v.view.JobUid
		})
		if err := v.buildReplica(ctx, v.view, spec); err != nil {
			return err
		}
	}
	v.meter = nil
	v.savedPos = train.NoPosition
	v.savedBestStep = 0
	inRunDir, err := v.replica.Initialize(ctx, path)
	if inRunDir {
		v.savedPos = v.position()
	}
	return err
}

// initFailedError returns the error that ends the job because no member could initialize its state.
func (v *viewRun) initFailedError() error {
	var reasons []string
	for rank, m := range v.memberStates {
		if m.InitError != "" {
			reasons = append(reasons, fmt.Sprintf("%s: %s", v.view.Members[rank].Name, m.InitError))
		}
	}
	return fmt.Errorf("no worker can start: %s: %w", strings.Join(reasons, "; "), errJobFailed)
}

// initMismatchError returns the error that ends the job because ranks a and b started from
// different states, and neither is known to be right.
func (v *viewRun) initMismatchError(a, b int) error {
	cause := "their CPUs or libraries compute different initial values"
	switch spec := v.spec(); {
	case v.view.Checkpoint != "":
		cause = "checkpoint " + v.view.Checkpoint + " is not the same on both"
	case spec.Resume != "":
		cause = "--resume " + spec.Resume + " differs between their machines: copy the same file to all of them"
	case spec.Init != "":
		cause = "--init " + spec.Init + " differs between their machines: copy the same file to all of them"
	}
	x := v.memberStates[a]
	y := v.memberStates[b]
	return fmt.Errorf("%s and %s start from different states (after update %d, CRC-64 %s, and after update %d, CRC-64 %s): %s: %w",
		v.view.Members[a].Name, v.view.Members[b].Name, x.Position.Step, x.InitChecksum, y.Position.Step, y.InitChecksum, cause, errJobFailed)
}

// applyPlan takes this worker's role in the plan: it commits a validation result that it missed,
// prepares a download or serves a snapshot, and may become the writer.
func (v *viewRun) applyPlan() error {
	p := v.plan
	if p.adoptsValidation[v.rank] {
		holder := v.memberStates[p.holders[0]]
		heldOut := train.HeldOutMetrics{Clean: holder.Clean.tally(), Robust: holder.Robust.tally()}
		if err := v.replica.CommitValidation(holder.LastVal.tally(), heldOut, holder.ClassMetric); err != nil {
			return err
		}
	}
	v.snapshots.retain(jobKey(v.view), p.isRequested)
	switch pos := p.transferPos[v.rank]; {
	case pos == train.NoPosition:
		v.transfer = nil
		if v.position() != p.target {
			return fmt.Errorf("agree on the run's position: this worker is at %+v, the plan at %+v", v.position(), p.target)
		}
	case v.transfer == nil || p.restartsTransfer[v.rank]:
		v.transfer = newStateTransfer(pos, v.replica.Env.Spool, v.control.reportProgress)
	}
	wasWriter := v.isWriter
	v.isWriter = p.holders[0] == v.rank
	if v.transfer == nil && p.isRequested(p.target) {
		snapshot, err := v.replica.Snapshot()
		if err != nil {
			return err
		}
		if err := v.snapshots.add(jobKey(v.view), snapshot); err != nil {
			return err
		}
	}
	if v.isWriter && !wasWriter {
		return v.becomeWriter()
	}
	return nil
}

// becomeWriter repeats the events and checkpoints that the previous writer, if any, may not have completed.
func (v *viewRun) becomeWriter() error {
	st := v.replica.State
	v.emitStart()
	v.logNewWarnings(train.AttackSettingWarnings(st))
	lastDue := st.Position.Epoch * st.Job.StepsPerEpoch()
	if every := v.spec().CheckpointEvery; every > 0 {
		lastDue = max(lastDue, st.Position.Step-v.stepInEpoch()%every)
	}
	v.savedBestStep = 0
	if err := v.saveBest(v.view); err != nil {
		return err
	}
	// Advanced is false if the state is unchanged since its initialization, and so needs no save.
	if lastDue > int(v.view.CheckpointUpdate) && st.Origin.Advanced {
		return v.saveCheckpoint(v.view)
	}
	return nil
}

// startTransfer downloads the state in the background, if this worker needs it. stop cancels the download and waits.
func (v *viewRun) startTransfer(ctx context.Context) (stop func()) {
	t := v.transfer
	if t == nil {
		return func() {}
	}
	var sources []stateSource
	for _, rank := range v.plan.sources(v.memberStates, t.snapshotPos) {
		sources = append(sources, stateSource{rank, v.view.Members[rank]})
	}
	ctx, cancel := context.WithCancel(ctx)
	v.downloaded = make(chan downloadResult, 1)
	done := make(chan struct{})
	go func() {
		defer close(done)
		snapshot, err := t.fetch(ctx, v.peers, jobKey(v.view), v.view.Number, sources)
		v.downloaded <- downloadResult{snapshot, err}
	}()
	return func() {
		cancel()
		<-done
	}
}

type downloadResult struct {
	snapshot *train.Snapshot
	err      error
}

// catchUp installs the downloaded state if it has arrived. It blocks only if the group cannot continue without it.
func (v *viewRun) catchUp(ctx context.Context) error {
	if v.transfer == nil {
		return nil
	}
	if !v.needsStateNow() {
		select {
		case result := <-v.downloaded:
			return v.installState(ctx, result)
		default:
			return nil
		}
	}
	return v.awaitState(ctx)
}

// awaitState blocks until the state is downloaded, and installs it.
func (v *viewRun) awaitState(ctx context.Context) error {
	v.setPhase(mppb.Phase_COPYING)
	select {
	case result := <-v.downloaded:
		return v.installState(ctx, result)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// needsStateNow reports whether this worker must finish its download before the group's next operation.
func (v *viewRun) needsStateNow() bool {
	r := v.replica
	pos := v.transfer.queuedPos
	hasShards := len(v.self().Shards) > 0 || len(v.self().ValShards) > 0
	runMayEnd := r.State.Finished(pos) || r.Job.MayStopEarly(pos)
	cannotQueue := v.transfer.isQueueFull(v.buffers().Layout.Length) || r.Job.ProbeDue(pos)
	return hasShards || runMayEnd || cannotQueue
}

// installState loads the downloaded snapshot, and applies the commits that the group has made since.
func (v *viewRun) installState(ctx context.Context, result downloadResult) error {
	if result.err != nil {
		return result.err
	}
	t := v.transfer
	r := v.replica
	if err := r.LoadSnapshot(ctx, result.snapshot); err != nil {
		return err
	}
	for _, c := range t.queue {
		if err := c.apply(r); err != nil {
			return err
		}
		v.control.reportProgress()
	}
	if v.position() != t.queuedPos {
		return errors.New("copy state: the queued updates do not reach the group's position")
	}
	v.transfer = nil
	v.meter = newThroughputMeter(r, time.Now())
	v.log.Info("caught up", "job", v.job, "update", v.position().Step, "sums applied", len(t.queue))
	v.reportPosition()
	return nil
}
