package train

import (
	"context"
	"errors"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data"
	"mp/model"
	"mp/model/optim"
	"mp/ops"
)

// Shard computes one shard's gradients, running statistics and tally, weighted by its share of the step's images. They
// depend on the shard alone: every shard starts from the statistics before the step, and leaves them so. ready, which may
// be nil, hears what is final. ctx ends an attack between two of its steps, and nothing else.
func (r *Replica) Shard(ctx context.Context, b *data.Batch, ready *Ready) error {
	into, err := r.Slot(context.Background(), b.Shard)
	if err != nil {
		return err
	}
	weight := float64(len(b.IDs)) / float64(r.Images(b.Step))
	err = r.Device.Do(context.Background(), func(s *ops.Scope) error {
		whole, statistics := into.Whole, r.Model.Buffers.Buffer()
		s.CopyInto(r.Before, statistics)
		l := r.forward(ctx, s, b)
		scores, mean := ops.Values[float32](s, l.logits), s.Item(l.loss)
		if err := s.Err(); err != nil {
			return err
		}
		t := Count(scores, b.Labels)
		t.AddLoss(mean*float64(t.Images), int(t.Images))
		t.Hash = Fingerprints(b.Draws)
		if r.Layout.Stats > 0 {
			s.CopyInto(s.Narrow(whole, 0, int64(r.Layout.Grads), int64(r.Layout.Stats)), s.Scale(statistics, weight))
		}
		r.writeTally(s, into, t)
		progress := ready.begin()
		if progress == nil {
			progress = ops.NewProgress() // it waits for a GPU: others are told how long a shard takes
		}
		moves := s.GradIntoBeside(s.Scale(l.loss, weight), r.Model.Params, whole, progress, l.images)
		s.CopyInto(statistics, r.Before) // not earlier: the backward pass wants them as the forward pass left them
		into.Signs = r.Adversary.moved(s, l, moves)
		return s.Err()
	})
	err = errors.Join(err, r.settle())
	if err != nil {
		return err
	}
	into.final = true
	return nil
}

// forwardResult is the loss of a shard, and what is counted of it.
type forwardResult struct {
	logits torch.Tensor // [N K], of the images that the loss is of
	loss   torch.Tensor // their mean loss

	// In free adversarial training:
	images torch.Tensor // the leaf whose gradient moves the perturbation,
	signs  torch.Tensor // which was eps times this [N 3 S S]
	clean  []int        // images that have none
}

// forwardResult runs the network on a shard's images, attacked where the job says so.
func (r *Replica) forward(ctx context.Context, s *ops.Scope, b *data.Batch) forwardResult {
	if r.Adversary != nil {
		return r.Adversary.forward(ctx, s, b)
	}
	logits := r.Model.Forward(s, Images(s, b), model.Mode{Train: true, Keys: s.Keys(b.Keys)})
	return forwardResult{logits: logits, loss: s.CrossEntropy(logits, targets(s, b), r.smoothing(), ops.ReduceMean)}
}

// Commit applies a sum over all shards, and what free adversarial training keeps beside: the only thing that moves a run on.
// It is the same wherever the sum came from.
func (r *Replica) Commit(sum []float32, signs []int32) (Tally, error) {
	t := ReadLimbs(sum[r.Layout.Tally:])
	err := r.Device.Do(context.Background(), func(s *ops.Scope) error {
		r.toDevice(s, sum)
		if norm := r.apply(s, torch.Tensor{}); ops.Defined(norm) {
			r.norm.Free()
			r.norm = s.ReadLater(norm)
		}
		return s.Err()
	})
	r.Touched = true
	if err != nil {
		r.Whole = false // it may have changed in part
		return Tally{}, fmt.Errorf("update the weights: %w", Advise(err))
	}
	next := r.After(r.At)
	if next.Replay == 0 { // of several updates with a batch the last one counts its images
		r.Epochs = record(r.Epochs, r.At.Done/r.Steps(), r.At.Done, t)
	}
	r.At, r.signs = next, signs
	r.Moved = true
	r.forget()
	return t, nil
}

// apply changes weights and statistics by what r.Sum has, and returns the gradient's norm where it clips. stopped is a report that
// may keep the device from it, or undefined.
func (r *Replica) apply(s *ops.Scope, stopped torch.Tensor) (norm torch.Tensor) {
	grads := s.Narrow(r.Sum.Whole, 0, 0, int64(r.Layout.Grads))
	update := optim.Update{Rate: r.Schedule.Rate(r.Updates(r.At)), Scale: 1, MaxNorm: r.Spec.ClipGrad, Average: r.average, Stopped: stopped}
	if r.Spec.ClipGrad > 0 {
		update.Norm = s.Norm(grads)
	}
	if r.Layout.Stats > 0 {
		r.Model.Buffers.CopyFrom(s, s.Narrow(r.Sum.Whole, 0, int64(r.Layout.Grads), int64(r.Layout.Stats)))
	}
	r.optimizer.Step(s, grads, update)
	return update.Norm
}

// Images returns the batch's images [N 3 S S] on the device, in the precision and layout that the loader was asked for.
func Images(s *ops.Scope, b *data.Batch) torch.Tensor {
	if b.X == nil {
		return toChannels(s, s.Gather(b.Records, b.Index, b.Warps, b.Spec), b.Channels)
	}
	d := ops.Float32
	if b.BFloat16() {
		d = ops.BFloat16
	}
	side := int64(b.Size)
	x := s.Wrap(b.X, d, b.ChannelsLast(), int64(len(b.IDs)), 3, side, side)
	if !s.Device().IsCPU() {
		x = s.ToDevice(x)
	}
	return toChannels(s, x, b.Channels)
}

// toChannels returns RGB images [N 3 S S] as they are, or for one channel their luma [N 1 S S]. Its form leaves gray pixels exact.
func toChannels(s *ops.Scope, x torch.Tensor, channels int) torch.Tensor {
	if channels != 1 {
		return x
	}
	return s.Run(func(c *ops.Scope) torch.Tensor {
		r, g, b := c.Narrow(x, 1, 0, 1), c.Narrow(x, 1, 1, 1), c.Narrow(x, 1, 2, 1)
		return c.Add(r, c.Add(c.Scale(c.Sub(g, r), 0.587), c.Scale(c.Sub(b, r), 0.114)))
	})
}

// targets returns labels [N] or, for mixed images and weighted classes, what the loss multiplies [N K] log-probabilities with.
func targets(s *ops.Scope, b *data.Batch) torch.Tensor {
	n := int64(len(b.Labels))
	if b.Soft != nil {
		return ops.From(s, b.Soft, n, int64(len(b.Soft))/n)
	}
	return ops.From(s, b.Labels, n)
}
