package worker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mp/data/loader"
	"mp/ops"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/run/metrics/score"
	"mp/worker/train"
)

// Validation is sharded like training: each step covers shards * --val-batch images. The contents of a batch depend only
// on the job, so the result does not depend on which worker evaluates it.

// evalCache holds this worker's results for the validation at pos, so that a new view need not compute them again.
type evalCache struct {
	pos     train.Position
	results map[evalBatchID]train.EvalResult
	elapsed time.Duration // spent computing the results, in all views
}

type evalBatchID struct {
	heldOut     bool
	shard, step int
}

// validationLimbs is the packed size of a validation's three tallies: validation images, and clean and attacked held-out
// images.
const validationLimbs = 3 * score.NumLimbs

// validate evaluates this worker's shards, sums the metrics over the group, and commits them to end
// the epoch. The writer then logs the result and saves checkpoints. A worker that is still
// downloading the state queues the commit instead. An epoch that --validate-every skips has the same sum and commit,
// without images, so that recovery has one kind of epoch end.
func (v *viewRun) validate(ctx context.Context) (err error) {
	v.setPhase(mppb.Phase_VALIDATING)
	var local train.EvalResult
	if v.transfer == nil && v.spec().ValidatesAfter(v.position().Epoch+1) {
		if err := v.evaluateShards(ctx); err != nil {
			return err
		}
		local = v.localEvalResult()
	}
	sumStart := time.Now()
	if local.Diagnostics.Training, err = v.replica.Stepper.AttackDiagnostics(ctx); err != nil {
		return err
	}
	v.reportFallbacks() // no step follows the last validation
	total, classMetric, err := v.sumEvalResults(ctx, local)
	if err != nil {
		return err
	}
	if v.transfer != nil {
		v.transfer.enqueueValidation(total.Val, total.HeldOut, classMetric)
		return nil
	}
	if err := v.replica.CommitValidation(total.Val, total.HeldOut, classMetric); err != nil {
		return err
	}
	elapsed := v.evalCache.elapsed + time.Since(sumStart)
	v.reportPosition()
	if v.isWriter {
		if err := v.publishValidation(ctx, total.Diagnostics, elapsed); err != nil {
			return err
		}
	}
	v.handleImageSizeChange()
	v.meter.startEpoch(time.Now())
	return nil
}

// sumEvalResults all-reduces the members' results as integers, which is exact. It reduces their
// predictions to classMetric.
func (v *viewRun) sumEvalResults(ctx context.Context, local train.EvalResult) (total train.EvalResult, classMetric float64, err error) {
	limbs := make([]int32, validationLimbs)
	for i, t := range []score.BatchMetrics{local.Val, local.HeldOut.Clean, local.HeldOut.Robust} {
		score.WriteLimbs(t, limbs[i*score.NumLimbs:])
	}
	limbs = append(limbs, train.PackDiagnostics(v.replica.Job, local.Diagnostics)...)
	countsStart := len(limbs)
	limbs = append(limbs, train.PackClassCounts(v.replica.Job, local.Predictions)...)
	if err := v.group.Sum(ctx, limbs); err != nil {
		return total, 0, err
	}
	for i, t := range []*score.BatchMetrics{&total.Val, &total.HeldOut.Clean, &total.HeldOut.Robust} {
		*t = score.ReadLimbs(limbs[i*score.NumLimbs:])
	}
	total.Diagnostics = train.UnpackDiagnostics(limbs[validationLimbs:countsStart])
	return total, train.ClassMetric(v.spec(), limbs[countsStart:]), nil
}

// publishValidation emits the events and saves the checkpoints that follow a validation. Only the writer calls it.
func (v *viewRun) publishValidation(ctx context.Context, diagnostics train.Diagnostics, elapsed time.Duration) error {
	if !v.spec().ValidatesAfter(v.position().Epoch) {
		v.logNewWarnings(train.EpochWarnings(v.replica.State, diagnostics))
		v.emitHistograms(ctx)
		return v.saveAfterEpoch(ctx)
	}
	result := v.replica.Validator.LastResult()
	result.Seconds = elapsed.Seconds()
	result.ImagesPerSecond = float64(result.Images) / max(elapsed.Seconds(), 1e-9)
	result.Warnings = train.EpochWarnings(v.replica.State, diagnostics)
	if err := v.storeNewBest(ctx); err != nil {
		return err
	}
	v.emit(metrics.Event{Kind: metrics.KindValidation, Validation: &result}) // First, so that no checkpoint is ahead of the log.
	if err := v.saveAfterEpoch(ctx); err != nil {
		return err
	}
	v.logNewWarnings(result.Warnings)
	v.logCollapse() // catastrophic overfitting, if any
	v.emitHistograms(ctx)
	return v.emitSamples(ctx) // sample images
}

// handleImageSizeChange frees the allocator's cached memory and logs a message if the next epoch
// has a different image size.
func (v *viewRun) handleImageSizeChange() {
	j := v.replica.Job
	epoch := v.position().Step / j.StepsPerEpoch()
	betweenEpochs := v.stepInEpoch() == 0 && epoch > 0 && epoch < j.Spec.Epochs
	if !betweenEpochs || j.Sizes.At(epoch) == j.Sizes.At(epoch-1) {
		return
	}
	ops.TrimMemory()
	if v.isWriter {
		v.emitMessage(metrics.Message{Topic: "size", Text: fmt.Sprintf("image size is %d pixels from epoch %d", j.Sizes.At(epoch), epoch+1)})
	}
}

// evaluateShards evaluates this worker's batches that are not in the cache, with the EMA weights if there are any.
func (v *viewRun) evaluateShards(ctx context.Context) (err error) {
	r := v.replica
	if v.evalCache.pos != v.position() || v.evalCache.results == nil {
		v.evalCache = evalCache{pos: v.position(), results: map[evalBatchID]train.EvalResult{}}
	}
	start := time.Now()
	defer func() { v.evalCache.elapsed += time.Since(start) }()
	if err := r.State.SwapEMA(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.State.SwapEMA(context.Background())) }()
	if !v.spec().IsUnsupervised() { // A method may perturb the weights.
		thaw := r.State.Model.FreezeWeights()
		defer thaw()
	}

	for _, pass := range r.Validator.Passes() {
		if err := v.evaluatePass(ctx, pass); err != nil {
			return err
		}
	}
	return nil
}

// evaluatePass adds this worker's missing batches of one pass, over the validation or the held-out
// images, to the cache.
func (v *viewRun) evaluatePass(ctx context.Context, pass train.EvalPass) error {
	shards, firstStep, err := v.incompleteShards(pass)
	if err != nil || len(shards) == 0 {
		return err
	}
	pass.Loader.Shards = shards
	pass.Loader.FirstStep = firstStep
	l, err := train.NewEvalLoader(pass.Images, pass.Loader)
	if err != nil {
		return err
	}
	defer l.Close()
	return train.ForEachBatch(ctx, l, func(b *loader.Batch) error {
		id := evalBatchID{pass.HeldOut, b.Shard, b.Step}
		if _, cached := v.evalCache.results[id]; cached || len(b.IDs) == 0 {
			return nil
		}
		result, err := pass.Eval(ctx, b)
		if err != nil {
			return err
		}
		v.evalCache.results[id] = result
		v.control.reportProgress()
		if v.isWriter {
			v.emitEvalProgress()
		}
		return nil
	})
}

// incompleteShards returns this worker's shards of a pass that have a batch missing from the cache, and the first step of
// any such batch.
func (v *viewRun) incompleteShards(pass train.EvalPass) (shards []int, firstStep int, err error) {
	sampler, err := pass.Loader.NewSampler(pass.Images.Len())
	if err != nil {
		return nil, 0, err
	}
	firstStep = sampler.Steps()
	for _, shard := range v.evalShards() {
		for step := range sampler.Steps() {
			_, cached := v.evalCache.results[evalBatchID{pass.HeldOut, shard, step}]
			if !cached && sampler.Size(step, shard, v.totalShards()) > 0 {
				shards = append(shards, shard)
				firstStep = min(firstStep, step)
				break
			}
		}
	}
	return shards, firstStep, nil
}

// emitEvalProgress emits the group's progress, extrapolated from this worker's.
func (v *viewRun) emitEvalProgress() {
	r := v.replica
	local := v.localEvalResult()
	done := int64(local.Val.Images+local.HeldOut.Robust.Images) * int64(v.totalShards()) / int64(len(v.evalShards()))
	v.emitProgress("validate", done, int64(r.Job.Data.Val.Len()+len(r.Validator.HeldOutImages())))
}

// localEvalResult sums the cached results of this worker's current shards. The cache may also hold those of earlier views.
func (v *viewRun) localEvalResult() (sum train.EvalResult) {
	shards := v.evalShards()
	for id, result := range v.evalCache.results {
		if slices.Contains(shards, id.shard) {
			sum.Add(result)
		}
	}
	return sum
}
