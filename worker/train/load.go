package train

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"mp/model"
	"mp/model/network"
	"mp/model/optim"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
)

// This file loads a State, a replica's training state, from a checkpoint or from another worker.

// overwrite prepares the state for new weights, and runs load on the device. It marks the state as
// invalid and its weights as modified, and discards its History and any progress within a replayed
// batch: the replay count and the perturbation. The caller sets Valid on success.
func (st *State) overwrite(ctx context.Context, load func(s *ops.Scope) error) error {
	st.Valid = false
	st.Origin.WeightsModified = true
	st.History = History{}
	st.Position.Replay = 0
	st.signs = nil
	return WithAdvice(st.env.Device.Do(ctx, load))
}

// loadSnapshot replaces the state with a copy of another worker's, and marks it valid.
func (st *State) loadSnapshot(ctx context.Context, from *Snapshot) error {
	err := st.overwrite(ctx, func(s *ops.Scope) error { return st.loadTensors(s, "a peer's state", from.State) })
	if err != nil {
		return err
	}
	st.Position = from.Position
	st.History = from.History
	st.History.Ledger = slices.Clone(from.History.Ledger)
	st.History.Best.Weights = st.env.Spool.Copy(from.History.Best.Weights) // The copy lets the snapshot be freed.
	st.Valid = true
	st.Origin.Advanced = true
	return nil
}

// loadTensors loads the model, optimizer, fp16 loss scaler, EMA and the state of a training method. If the checkpoint's optimizer
// state is unusable, it logs a warning, loads only the model, and restarts the EMA and the loss scale.
// source names the checkpoint in messages.
func (st *State) loadTensors(s *ops.Scope, source string, ckpt *checkpoint.State) error {
	defer checkpoint.Release(ckpt.Optimizer...)
	ckpt, err := network.MatchState(st.Model.Graph(), ckpt)
	if err != nil {
		return err
	}
	if err := st.loadModel(s, ckpt.Model); err != nil {
		return err
	}
	st.resetWeightCopies(s)
	st.restoreMethod(s, source, ckpt)
	if st.scaler != nil {
		s.Fail(st.scaler.Restore(s, nil)) // Without tensors, Restore resets the loss scale.
	}
	if reason := optimizerResetReason(ckpt, st.Job.Spec); reason != "" {
		st.env.Log("resume", fmt.Sprintf("%s: %s; the optimizer state is reset", source, reason), true)
		return s.Err()
	}
	tensors := make([]optim.Tensor, len(ckpt.Optimizer))
	for i, t := range ckpt.Optimizer {
		dtype := ops.Float32
		if t.DType == checkpoint.I64 {
			dtype = ops.Int64
		}
		tensors[i] = optim.Tensor{Name: t.Name, Shape: t.Shape, DType: dtype, Data: t.Data}
	}
	if err := st.optimizer.Restore(s, tensors); err != nil {
		return err
	}
	if st.scaler != nil {
		s.Fail(st.scaler.Restore(s, tensors))
	}
	for _, c := range listWeightCopies(st) {
		checkpoint.Release(ckpt.Optimizer...)
		if err := c.Restore(s, tensors); err != nil {
			return err
		}
	}
	return s.Err()
}

// loadModel loads the weights and running statistics. The names and shapes of tensors must match the
// model's exactly.
func (st *State) loadModel(s *ops.Scope, tensors []checkpoint.Tensor) error {
	defer checkpoint.Release(tensors...)
	_, err := st.Model.Load(s, network.Arrays(tensors), model.Exact)
	return err
}

// optimizerResetReason returns why the job cannot use the checkpoint's optimizer state, or "" if it can.
func optimizerResetReason(ckpt *checkpoint.State, spec job.Spec) string {
	saved := savedSpec(ckpt, spec)
	switch {
	case ckpt.OptimizerNote != "": // why the optimizer state of a PyTorch file was dropped when it was read
		return ckpt.OptimizerNote
	case len(ckpt.Optimizer) == 0:
		return "the file has no optimizer state"
	case saved.Optimizer != spec.Optimizer:
		return "it was trained with --optimizer " + saved.Optimizer
	case saved.Momentum == 0 && spec.Momentum > 0:
		return "it was trained without momentum"
	case saved.Freeze != "" && saved.Freeze != spec.Freeze:
		return fmt.Sprintf("it was trained with --freeze %s", saved.Freeze)
	}
	return ""
}

// savedSpec returns the job that wrote a checkpoint, or fallback if the checkpoint does not record it.
func savedSpec(ckpt *checkpoint.State, fallback job.Spec) job.Spec {
	var s job.Spec
	if json.Unmarshal(ckpt.Meta.Job, &s) != nil || s.BatchSize == 0 {
		return fallback
	}
	return s
}
