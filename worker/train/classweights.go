package train

import (
	"fmt"

	"mp/data"
	"mp/data/loader"
	"mp/job"
)

// sample decides which images the job trains on, in which order, and what each class weighs.
func (r *Replica) sample() (err error) {
	if r.Held, err = data.HoldOut(r.Train, r.Spec.AdvWatchImages); err != nil {
		return fmt.Errorf("--adv-watch-images: %w", err)
	}
	if r.Spec.Sampling == job.SamplingBalanced {
		r.Sampler, err = data.NewBalancedSampler(r.Train, r.Held, r.Spec.Seed, r.Spec.BatchSize)
	} else {
		r.Sampler, err = data.NewSamplerWithout(r.Held, r.Spec.Seed, r.Train.Len(), r.Spec.BatchSize, false)
	}
	if err == nil && r.Spec.ExtraData != "" {
		if r.Extra == nil {
			return fmt.Errorf("%w: --extra-data %s: the job was submitted without these images; pass DATA to mp submit", job.ErrConfig, r.Spec.ExtraData)
		}
		r.Sampler, err = r.Sampler.WithExtra(r.Extra.Len(), r.Spec.ExtraFraction)
	}
	if err != nil || r.Spec.ClassWeights == "" {
		return err
	}
	images, err := data.CountClasses(r.Train, r.Held)
	if err != nil {
		return fmt.Errorf("--class-weights: %w", err)
	}
	r.classWeights, err = r.Spec.WeightsOf(r.Train.Classes(), images)
	return err
}

// weigh puts the weights of classes into a batch's targets, where the job has any. Then the mean over images of the cross entropy is, for
// the whole step, what torch.nn.CrossEntropyLoss(weight=...) computes of the whole batch: with labels it divides by the sum of
// their weights, and with the distributions of mixed images by the number of images. So a shard needs the labels of all others, and
// only those. Label smoothing is in the targets too, and not for the loss to do again: see smoothing.
func (r *Replica) weigh(b *loader.Batch) {
	if r.classWeights == nil || len(b.IDs) == 0 {
		return
	}
	k, scale := len(r.classWeights), 1.0
	if b.Soft == nil {
		b.Soft = make([]float32, len(b.IDs)*k)
		for i, label := range b.Labels {
			b.Soft[i*k+int(label)] = 1
		}
		scale = r.weightScale(b.Epoch, b.Step)
	}
	share := r.Spec.LabelSmoothing
	for i := range b.Soft {
		b.Soft[i] = float32((float64(b.Soft[i])*(1-share) + share/float64(k)) * float64(r.classWeights[i%k]) * scale)
	}
}

// weightScale is the number of images of a step over the sum of their weights; 0 where that is 0, so that the step learns nothing.
func (r *Replica) weightScale(epoch, step int) float64 {
	ids, sum := r.Sampler.Batch(epoch, step), 0.0
	for _, id := range ids {
		sum += float64(r.classWeights[r.Train.Label(int(id))])
	}
	if sum == 0 {
		return 0
	}
	return float64(len(ids)) / sum
}

// smoothing is the share of labels that the loss spreads over all classes.
func (r *Replica) smoothing() float64 {
	if r.classWeights != nil {
		return 0
	}
	return r.Spec.LabelSmoothing
}
