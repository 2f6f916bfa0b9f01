package train

import (
	"context"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/method"
	"mp/model"
	"mp/model/network"
	"mp/model/optim"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics"
)

// State is the training state of one worker's copy of the model: everything that a checkpoint
// holds.
//
// While it is valid, it changes only in a commit (Stepper.Commit, Stepper.CommitLocal,
// LinearProbe.Commit or Replica.CommitValidation). Other operations restore what they modify, or
// clear Valid if they cannot.
type State struct {
	Job *Job
	env *Env

	// Valid is false before the state is initialized, and after a failure that may have left it partly modified.
	Valid    bool
	Position Position
	History  History // the ledger, and the best and last validation results
	Origin   Origin

	Model     *model.Model
	optimizer *optim.Optimizer
	ema       *optim.EMA        // nil without --ema
	previous  *optim.WeightCopy // from before the last update of this epoch, or else current; nil without --adv-ahead
	scaler    *optim.Scaler     // nil unless the job trains in fp16
	method    *method.State     // the scalars, tables and rows of --training-method; may be nil
	signs     []int32           // bit-packed signs of the current batch's perturbation, in free adversarial training
}

// Origin records how a State was initialized, and whether it has changed since. It is unrelated to an
// event's origin.
type Origin struct {
	// Checkpoint describes the checkpoint that was resumed, numbered as by the job that wrote it. It may be nil.
	Checkpoint *metrics.State
	// Step is Position.Step after the resume. It differs from Checkpoint.Update if the batches have changed.
	Step int
	// HasOtherArithmetic reports whether Checkpoint was trained with another arithmetic.Revision.
	HasOtherArithmetic bool
	// Advanced reports whether the state has had a commit since it was initialized, or was copied from another worker.
	Advanced bool
	// WeightsModified reports whether the seeded initial weights have been overwritten.
	WeightsModified bool

	checksum string // cached result of Replica.InitChecksum
}

// spoolReserveFactor bounds the size of a checkpoint plus a best checkpoint, as a multiple of the weights: the model,
// two moments, the EMA, and the best weights twice.
const spoolReserveFactor = 6

// allocate builds the model, optimizer, EMA, loss scaler and the state of a training method. It also sets the TF32 mode, and the
// disk space that the spool leaves free.
func (st *State) allocate(s *ops.Scope) error {
	spec := &st.Job.Spec
	s.TF32(spec.Precision == job.TF32)
	isGPUWithoutTF32 := !s.Device().IsCPU() && !s.Device().SupportsTF32() // the command warns about a CPU
	if spec.Precision == job.TF32 && isGPUWithoutTF32 {
		st.env.Log("precision", "--precision tf32 has no effect: a GPU before compute capability 8.0 computes it as fp32", true)
	}

	options, err := ModelOptions(*spec, len(st.Job.Data.Train.Classes()))
	if err != nil {
		return err
	}
	if st.env.Float64 {
		options.DType = ops.Float64
	}
	if st.Model, err = model.New(s, spec.Model, options); err != nil {
		return err
	}
	decays := func(name string) bool { return spec.DecayAll || !st.Model.NoDecay(name) }
	if st.optimizer, err = optim.New(s, optimizerConfig(*spec, st.Model), st.Model.Params, decays); err != nil {
		return err
	}
	if spec.EMA > 0 {
		if st.ema, err = optim.NewEMA(s, emaConfig(st.Job), st.Model.Params, st.Model.Buffers); err != nil {
			return err
		}
	}
	if spec.AdvAhead {
		if st.previous, err = optim.NewWeightCopy(s, previousPrefix, st.Model.Params, st.Model.Buffers); err != nil {
			return err
		}
	}
	if spec.Precision == job.FP16 {
		st.scaler = optim.NewScaler(s, st.optimizer)
	}
	samples := st.Job.Sampler.DatasetLen()
	if st.Job.method != nil {
		outputs := CountMethodOutputs(*spec, options.Classes, model.FeatureCount(spec.Model, options.Graph))
		st.method = method.NewState(s, st.Job.method, outputs, samples)
	}
	st.env.Spool.Reserve = spoolReserveFactor*4*(st.Model.Params.Len()+st.Model.Fixed.Len()) + int64(4*samples*st.Job.method.RowWidth())
	if spec.AdvAhead {
		st.env.Spool.Reserve += 4 * st.Model.Params.Len()
	}
	return s.Err()
}

// free releases the tensors, also after a failed allocate. It must run on the device's thread.
func (st *State) free() {
	if st.method != nil {
		st.method.Free()
	}
	for _, c := range listWeightCopies(st) {
		c.Free()
	}
	if st.scaler != nil {
		st.scaler.Free()
	}
	if st.optimizer != nil {
		st.optimizer.Free()
	}
	if st.Model != nil {
		st.Model.Free()
	}
}

// Finished reports whether the run ends at p, after its last epoch or by early stopping. The best result is part of
// the state, so all replicas stop at the same position.
func (st *State) Finished(p Position) bool {
	j := st.Job
	if p.Epoch >= j.Spec.Epochs {
		return true
	}
	return j.MayStopEarly(p) && st.hasBest() && st.History.Ledger.ShouldStopEarly(&j.Spec, p.Epoch, st.History.Best.Epoch)
}

// updates returns the number of completed optimizer updates.
func (st *State) updates() int { return st.Job.Updates(st.Position) }

// SwapEMA exchanges the weights with their EMA, if there is one. A second call restores them exactly.
func (st *State) SwapEMA(ctx context.Context) error {
	if st.ema == nil {
		return nil
	}
	err := st.env.Device.Do(ctx, func(s *ops.Scope) error {
		st.ema.Swap(s)
		return s.Err()
	})
	if err != nil {
		return fmt.Errorf("load the EMA weights: %w", err)
	}
	return nil
}

// resetWeightCopies restarts the EMA and the previous weights from the current weights.
func (st *State) resetWeightCopies(s *ops.Scope) {
	for _, c := range listWeightCopies(st) {
		c.Reset(s)
	}
}

// listWeightCopies returns the EMA and the previous weights, as far as the job has them.
func listWeightCopies(st *State) (copies []*optim.WeightCopy) {
	if st.ema != nil {
		copies = append(copies, st.ema.WeightCopy)
	}
	if st.previous != nil {
		copies = append(copies, st.previous)
	}
	return copies
}

// dtype returns the type of the activations.
func (st *State) dtype() ops.DType {
	if st.env.Float64 {
		return ops.Float64
	}
	return network.DType(st.Job.Spec.Precision)
}

// forward casts normalized images [N C S S] to the job's precision and returns their logits [N K].
func (st *State) forward(s *ops.Scope, images torch.Tensor, mode model.Mode) torch.Tensor {
	return st.Model.Forward(s, s.To(images, st.dtype()), mode)
}

// AttackTarget wraps the model, in the given mode, for package attack.
func (st *State) AttackTarget(mode model.Mode) *attack.Net {
	net := &attack.Net{Mean: st.Job.Input.Mean, Std: st.Job.Input.Std, DType: st.dtype()}
	// Batch norm in training mode requires one loss scale for all samples.
	net.Scaling.Coupled = mode.Train
	net.Forward = func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		st.env.OnProgress()
		return st.Model.Forward(s, x, mode)
	}
	return net
}

// findParam returns the parameter with the given name, or nil.
func findParam(f *ops.Flat, name string) *ops.Param {
	all := f.Params()
	if i := slices.IndexFunc(all, func(p *ops.Param) bool { return p.Name == name }); i >= 0 {
		return all[i]
	}
	return nil
}
