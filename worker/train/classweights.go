package train

import (
	"fmt"

	"mp/data"
	"mp/data/loader"
	"mp/run/job"
)

// resolveClassWeights returns the loss weight of each class, or nil without --class-weights. The
// held-out images do not count toward the class sizes.
func resolveClassWeights(j *Job) ([]float32, error) {
	if j.Spec.ClassWeights == "" {
		return nil, nil
	}
	counts, err := data.CountClasses(j.Data.Train, j.HeldOut)
	if err != nil {
		return nil, fmt.Errorf("--class-weights: %w", err)
	}
	return MatchClassWeights(j.Spec, j.Data.Train, counts)
}

// MatchClassWeights is Spec.ResolveClassWeights for weights that are listed by the labels or by the folder names.
func MatchClassWeights(spec job.Spec, images ClassSource, counts []int) ([]float32, error) {
	weights, err := spec.ResolveClassWeights(images.Classes(), counts)
	if err == nil {
		return weights, nil
	}
	return spec.ResolveClassWeights(images.FolderNames().ToNames(images.Classes()), counts)
}

// applyClassWeights folds the class weights, if any, and label smoothing into a shard's soft
// targets, b.Soft. It creates them from the labels if necessary.
//
// The step's mean cross entropy then equals torch.nn.CrossEntropyLoss(weight=...) on the entire
// batch. PyTorch divides by the sum of the weights for hard labels, and by the number of images for
// soft targets. A shard therefore needs only the labels of the other shards.
func (j *Job) applyClassWeights(b *loader.Batch) {
	if j.classWeights == nil || len(b.IDs) == 0 {
		return
	}
	k := len(j.classWeights)
	scale := 1.0
	if b.Soft == nil {
		b.Soft = make([]float32, len(b.IDs)*k)
		for i, label := range b.Labels {
			b.Soft[i*k+int(label)] = 1
		}
		scale = j.classWeightScale(b.Epoch, b.Step)
	}
	smoothing := j.Spec.LabelSmoothing
	for i := range b.Soft {
		b.Soft[i] = float32((float64(b.Soft[i])*(1-smoothing) + smoothing/float64(k)) * float64(j.classWeights[i%k]) * scale)
	}
}

// classWeightScale returns the reciprocal of a batch's mean class weight, or 0 if all its weights are 0.
func (j *Job) classWeightScale(epoch, step int) float64 {
	ids := j.Sampler.Batch(epoch, step)
	sum := 0.0
	for _, id := range ids {
		sum += float64(j.classWeights[j.Data.Train.Label(int(id))])
	}
	if sum == 0 {
		return 0
	}
	return float64(len(ids)) / sum
}

// lossSmoothing returns the label smoothing that the loss function applies. Weighted targets already include it.
func (j *Job) lossSmoothing() float64 {
	if j.classWeights != nil {
		return 0
	}
	return j.Spec.LabelSmoothing
}
