package train

import (
	"cmp"
	"context"
	"math"

	"mp/attack"
	"mp/data/loader"
	"mp/data/pack"
	"mp/model"
	"mp/ops"
	"mp/run/metrics"
	"mp/run/metrics/score"
)

// Validator evaluates a State after each epoch, on the validation images and under attack on the held-out images, and
// selects the best checkpoint. Evaluation does not change the state, so any worker can evaluate any batch. Only commit
// does, and it depends only on the state and the metrics summed over all workers.
type Validator struct {
	state  *State
	method *methodRunner // nil without --training-method
}

// EvalResult holds the metrics of one or more evaluated batches.
type EvalResult struct {
	Val         score.BatchMetrics
	Predictions []Prediction // set only if a mean over classes selects the best checkpoint
	HeldOut     HeldOutMetrics
	Diagnostics Diagnostics // set only in adversarial training
}

// Add accumulates o into r.
func (r *EvalResult) Add(o EvalResult) {
	r.Val.Add(o.Val)
	r.Predictions = append(r.Predictions, o.Predictions...)
	r.HeldOut.Clean.Add(o.HeldOut.Clean)
	r.HeldOut.Robust.Add(o.HeldOut.Robust)
	r.Diagnostics.Add(o.Diagnostics)
}

// EvalPass is one pass of a validation, over the validation images or the held-out images.
type EvalPass struct {
	HeldOut bool
	Images  *pack.Pack
	Loader  EvalLoaderConfig // the caller sets Shards and FirstStep
	Eval    func(context.Context, *loader.Batch) (EvalResult, error)
}

// Passes returns the passes of the validation that is due.
func (v *Validator) Passes() []EvalPass { return v.planPasses(v.HeldOutImages()) }

// planPasses returns the passes of a validation that attacks the given held-out images, which may be nil.
func (v *Validator) planPasses(heldOut []int32) []EvalPass {
	j := v.state.Job
	c := evalLoaderConfig(v.state)
	passes := []EvalPass{{Images: j.Data.Val, Loader: c, Eval: v.evalBatch}}

	// An attack or a method stores activations, so its batches must not exceed a training shard.
	c.BatchSize = min(j.Spec.ValBatch, max(j.Spec.BatchSize/c.totalShards, 1))
	c.BFloat16 = false
	if j.Spec.IsUnsupervised() {
		return []EvalPass{{Images: j.Data.Val, Loader: c, Eval: v.evalMethodBatch}}
	}
	if heldOut != nil {
		c.ids = heldOut
		passes = append(passes, EvalPass{HeldOut: true, Images: j.Data.Train, Loader: c, Eval: v.evalRobustBatch})
	}
	return passes
}

// evalBatch evaluates a batch of validation images.
func (v *Validator) evalBatch(ctx context.Context, b *loader.Batch) (EvalResult, error) {
	logits, err := v.computeLogits(ctx, b)
	if err != nil {
		return EvalResult{}, err
	}
	out := EvalResult{Val: score.Evaluate(logits, b.Labels)}
	if v.state.Job.Spec.SelectsByClassMetric() {
		out.Predictions = predictClasses(logits, b.Labels)
	}
	if v.state.Job.Spec.MeasuresRobustness() {
		out.Diagnostics.Clean = attack.DiagnosePredictions(logits, b.Labels)
	}
	return out, nil
}

// computeLogits returns the logits [N K] of a batch in evaluation mode, in row-major order.
func (v *Validator) computeLogits(ctx context.Context, b *loader.Batch) (logits []float32, err error) {
	st := v.state
	err = st.env.Device.DoWithOOMRetry(ctx, func(s *ops.Scope) error {
		s.NoGrad(func() {
			x := Images(s, b)
			st.keyNoise(s, b.Keys)
			if st.Job.Spec.Noise > 0 {
				x = st.Job.addNoise(s, x, s.Keys(b.Keys))
			}
			logits = ops.Values[float32](s, s.To(st.forward(s, x, model.Mode{}), ops.Float32))
		})
		return nil
	})
	return logits, err
}

// commit records a validation, advances the epoch and updates the best result. After catastrophic
// overfitting it may restore the best weights. The Stepper must have no pending updates.
func (v *Validator) commit(val score.BatchMetrics, heldOut HeldOutMetrics, classMetric float64) error {
	st := v.state
	history := &v.state.History
	result := val.Score()
	if !st.Job.Spec.ValidatesAfter(st.Position.Epoch + 1) {
		st.Position.Epoch++
		st.Origin.Advanced = true
		return nil
	}
	history.LastVal = val
	history.LastHeldOut = heldOut
	history.LastClassMetric = classMetric
	isBest := v.isBest(result, heldOut.Robust)
	entry := history.Ledger.current(st.Position.Epoch)
	tied := v.findTiedBest(result, heldOut.Robust)
	if isBest && tied != nil && entry != nil {
		entry.TiedSince = cmp.Or(tied.TiedSince, history.Best.Epoch)
	}
	st.Position.Epoch++
	// The state now differs from the one that was initialized.
	st.Origin.Advanced = true
	if isBest {
		history.Best = Best{Score: result, Epoch: st.Position.Epoch, Step: st.Position.Step}
	}
	if entry != nil {
		v.recordIn(entry)
	}
	if !isBest {
		return v.rollBackAfterCollapse()
	}
	var err error
	history.Best.Weights, err = copyValidatedWeights(st)
	return err
}

// recordIn writes the last validation into its epoch's ledger entry.
func (v *Validator) recordIn(e *LedgerEntry) {
	heldOut := v.state.History.LastHeldOut
	result := v.state.History.LastVal.Score()
	e.HeldOut = heldOut.Robust.Images
	e.Clean = heldOut.Clean.Top1
	e.Robust = heldOut.Robust.Top1
	spec := &v.state.Job.Spec
	if spec.SelectsByLoss(result.Images) && !spec.IsUnsupervised() && !math.IsNaN(result.Loss) {
		e.ValLoss = max(result.Loss, score.LossUnit) // LossUnit is the smallest positive loss; 0 would mean that none is recorded.
	}
	event := v.LastResult()
	event.Epochs = 0 // An extended run must have the same ledger as one that had that length from the start.
	e.Validation = &event
}

// LastResult returns the event for the validation that was just committed, without timings and warnings.
func (v *Validator) LastResult() metrics.Validation {
	history := &v.state.History
	pos := v.state.Position
	event := history.LastVal.Score().Validation(pos.Epoch, v.state.Job.Spec.Epochs, pos.Step)
	event.Best = history.Best.Epoch == pos.Epoch
	event.Robust = history.LastHeldOut.event(&v.state.Job.Spec)
	event.ClassMetric = classMetricEvent(&v.state.Job.Spec, history.LastClassMetric)
	return event
}

// keyNoise makes a randomised network's noise on a batch the same on every worker.
func (st *State) keyNoise(s *ops.Scope, keys []uint64) {
	if st.Model.Graph().IsRandomized() {
		s.KeyNoise(s.Keys(keys))
	}
}
