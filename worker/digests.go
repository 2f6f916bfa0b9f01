package worker

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/worker/train"
)

// This file computes SHA-256 digests of the training state, for two purposes. The writer logs them as events, so that
// mp verify can rerun the training and compare them. In a job with different GPU models, every member also sends them
// to the coordinator.

// digestEvery is the interval, in steps within an epoch, at which a digest is logged even without a
// checkpoint, as far as digestShare allows.
const digestEvery = 500

// isDigestDue reports whether this worker logs a periodic digest after the last step.
func (v *viewRun) isDigestDue() bool {
	step := v.stepInEpoch()
	return v.isWriter && step != 0 && step%digestEvery == 0 && v.saves.digests.isAvailable(time.Now())
}

// digestCurrentState takes a snapshot and passes it to startStateDigest.
func (e *engine) digestCurrentState() error {
	start := time.Now()
	snapshot, err := e.replica.Snapshot()
	if err == nil {
		e.startStateDigest(snapshot)
		e.saves.digests.spend(time.Since(start), time.Now())
	}
	return err
}

// startStateDigest hashes a snapshot in the background, which takes a second for a large model.
// emitStateDigest emits the result. If an earlier digest is pending, startStateDigest first waits
// for it and emits it.
func (e *engine) startStateDigest(s *train.Snapshot) {
	e.emitStateDigest(true)
	result := make(chan metrics.State, 1)
	e.stateDigest = result
	go func() {
		result <- metrics.State{
			Epoch: s.Position.Epoch, Update: s.Position.Step, Replay: s.Position.Replay,
			SHA256: checkpoint.Digest(s.State.Model), OptimizerSHA256: checkpoint.Digest(s.State.Optimizer),
		}
	}()
}

// emitStateDigest emits the pending result of startStateDigest, if any, as an event. If that result
// is not ready, it blocks if wait is true, and otherwise leaves the result pending.
func (e *engine) emitStateDigest(wait bool) {
	if e.stateDigest == nil {
		return
	}
	if ready := len(e.stateDigest) > 0; !ready && !wait {
		return
	}
	state := <-e.stateDigest
	e.stateDigest = nil
	e.emit(metrics.Event{Kind: metrics.KindState, State: &state})
}

// digestForVerify does nothing unless the job is a rerun by mp verify and has reached one of the
// positions to compare. At such a position the writer logs a digest. At the last one the writer
// saves a checkpoint, which also logs a digest, and all members return an error that ends the job.
func (v *viewRun) digestForVerify(ctx context.Context) error {
	if v.spec().Replay == "" {
		return nil
	}
	pos := v.position()
	positions := strings.Fields(v.spec().Replay)
	i := slices.Index(positions, metrics.State{Epoch: pos.Epoch, Update: pos.Step, Replay: pos.Replay}.Position())
	switch {
	case i < 0:
		return nil
	case i == len(positions)-1:
		// This is the normal end of a rerun, which the message calls a replay. Wrapping
		// errJobFailed is how a worker ends a job before its last epoch.
		return v.saveAndStop(ctx, fmt.Errorf("the replay is complete: %w", errJobFailed))
	case v.isWriter:
		return v.digestCurrentState()
	}
	return nil
}

// reportReplicaDigest sends a digest of the state to the coordinator, which checks that the
// replicas on different GPU models are identical. It does so only in a job with --mixed-devices and
// several members, and only at the positions of scheduled checkpoints and digests, which all
// members can compute.
func (v *viewRun) reportReplicaDigest() error {
	if !v.view.MixedDevices || len(v.memberStates) == 1 {
		return nil
	}
	j := v.replica.Job
	pos := v.position()
	// Skip positions within a batch, and those just before a validation or the linear probe.
	if pos.Replay > 0 || j.ValidationDue(pos) || j.ProbeDue(pos) {
		return nil
	}
	every := j.Spec.CheckpointEvery
	step := v.stepInEpoch()
	atCheckpoint := every != 0 && step%every == 0
	if step%digestEvery != 0 && !atCheckpoint {
		return nil
	}
	s, err := v.replica.Snapshot()
	if err != nil {
		return err
	}
	sum := sha256.Sum256([]byte(checkpoint.Digest(s.State.Model) + checkpoint.Digest(s.State.Optimizer)))
	v.control.updateStatus(func(st *mppb.Status) {
		st.Replica = &mppb.Replica{Update: uint64(s.Position.Step), Sha256: fmt.Sprintf("%x", sum)}
	})
	return nil
}
