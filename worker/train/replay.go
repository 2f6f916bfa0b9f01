package train

import (
	"encoding/binary"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/training"
	"mp/checkpoint"
	"mp/data"
	"mp/job"
	"mp/ops"
)

// Updates is the number of updates done at p, where Done counts batches.
func (r *Replica) Updates(p Position) int { return p.Done*r.Spec.Replays() + p.Replay }

// After is the position one update after p.
func (r *Replica) After(p Position) Position {
	if p.Replay++; p.Replay >= r.Spec.Replays() {
		p.Done, p.Replay = p.Done+1, 0
	}
	return p
}

// SignSpan is where a shard's signs lie among those of the batch at p: words first.. of total.
func (r *Replica) SignSpan(p Position, shard int) (first, end, total int) {
	side := r.Sizes.At(p.Done / r.Steps())
	for i := range r.Spec.Shards {
		n := training.Words(r.Sampler.Size(p.Done%r.Steps(), i, r.Spec.Shards) * r.InputSpec.Channels * side * side)
		if i < shard {
			first += n
		}
		if i == shard {
			end = first + n
		}
		total += n
	}
	return first, end, total
}

// replayed returns normalised images [N 3 S S] moved by the perturbation, as a leaf.
func (a *adversary) replayed(s *ops.Scope, b *data.Batch, x torch.Tensor) (forwardResult, torch.Tensor) {
	r, net := a.r, attack.Net{Mean: a.r.InputSpec.Mean, Std: a.r.InputSpec.Std}
	n, channels, side := int64(len(b.IDs)), int64(b.Channels), int64(b.Size)
	values := make([]float32, n*channels*side*side)
	l := forwardResult{}
	l.clean, _ = a.CleanRows(b)
	if r.At.Replay > 0 {
		first, end, _ := r.SignSpan(r.At, b.Shard)
		training.UnpackSigns(values, r.signs[first:end])
	} else {
		// The authors begin with the last batch's perturbation, which to this batch is noise; ours is each sample's own.
		keys := attack.Keys(r.Spec.Seed^keyAttack, uint64(r.At.Done), b.Draws)
		for i, u := range ops.Values[float32](s, s.Uniform(s.Zeros(ops.Float32, n, channels, side, side), s.Keys(keys))) {
			switch {
			case u > 1./3:
				values[i] = 1
			case u < -1./3:
				values[i] = -1
			}
		}
		blank(values, l.clean, int(channels*side*side))
	}
	l.signs = ops.From(s, values, n, channels, side, side)
	if b.ChannelsLast() {
		l.signs = s.ChannelsLast(l.signs)
	}
	moved := x
	if eps := a.eps(); eps > 0 {
		moved = net.Normalise(s, s.Clamp(s.Add(net.Pixels(s, x), s.Scale(l.signs, eps)), 0, 1))
	}
	l.images = s.Leaf(moved)
	return l, l.images
}

// blank sets the signs of images rows to 0.
func blank(values []float32, rows []int, size int) {
	for _, i := range rows {
		clear(values[i*size : (i+1)*size])
	}
}

// moved returns the signs of a shard's perturbation after its update, packed; nil without one. grad [N 3 S S] is the loss's
// with respect to the normalised images: its signs are those of the pixels'.
func (a *adversary) moved(s *ops.Scope, l forwardResult, grad torch.Tensor) []int32 {
	if !ops.Defined(l.images) || s.Err() != nil {
		return nil
	}
	a.observe(s, s.Largest(s.Abs(grad), 1, 2, 3), int(grad.Shape()[0]))
	if a.r.After(a.r.At).Replay == 0 {
		return nil
	}
	values := ops.Values[float32](s, s.Add(l.signs, s.Sign(grad))) // -2 to 2: the sign is the clipped sum
	if s.Err() != nil {
		return nil
	}
	blank(values, l.clean, len(values)/int(l.images.Shape()[0]))
	words := make([]int32, training.Words(len(values)))
	training.PackSigns(words, values)
	return words
}

// Names of what a checkpoint holds of adversarial training.
const (
	replayName = "adversarial.replay" // updates done with the batch under way
	signsName  = "adversarial.signs"  // of its perturbation: see package training
	bestPrefix = "best."              // the best weights, where the job may go back to them
)

// adversarialTensors are what adversarial training adds to a state.
func (r *Replica) adversarialTensors() []checkpoint.Tensor {
	var out []checkpoint.Tensor
	if r.At.Replay > 0 {
		bytes := make([]byte, 0, 4*len(r.signs))
		for _, w := range r.signs {
			bytes = binary.LittleEndian.AppendUint32(bytes, uint32(w))
		}
		out = append(out,
			checkpoint.Tensor{Name: replayName, DType: checkpoint.I64, Data: binary.LittleEndian.AppendUint64(nil, uint64(r.At.Replay))},
			checkpoint.Tensor{Name: signsName, DType: checkpoint.I32, Shape: []int64{int64(len(r.signs))}, Data: bytes})
	}
	if r.Spec.AdvWatch == job.WatchRollback {
		for _, t := range r.Best.Weights {
			t.Name = bestPrefix + t.Name
			out = append(out, t)
		}
	}
	return out
}

// resumeReplay goes on in the middle of a batch where the state says so. r.at is set but for the replay.
func (r *Replica) resumeReplay(state *checkpoint.State) error {
	at := r.At
	if at.Replay = replayOf(state); at.Replay == 0 || r.Spec.Replays() == 1 {
		return nil // a state between two batches, or a job that trains otherwise from here on
	}
	signs, ok := checkpoint.Find(state.Optimizer, signsName)
	if _, _, total := r.SignSpan(at, 0); !ok || at.Replay < 1 || at.Replay >= r.Spec.Replays() || len(signs.Data) != 4*total {
		return fmt.Errorf("it stands in the middle of a batch of free adversarial training that this job does not have; give the --batch-size, --shards, --image-size and --adv-steps that it was trained with: %w", job.ErrConfig)
	}
	r.At = at
	r.signs = wordsOf(signs.Data)
	return nil
}

// replayOf is the number of updates that a state has done with the batch under way.
func replayOf(state *checkpoint.State) int {
	if t, ok := checkpoint.Find(state.Optimizer, replayName); ok && len(t.Data) == 8 {
		return int(binary.LittleEndian.Uint64(t.Data))
	}
	return 0
}

func wordsOf(bytes []byte) []int32 {
	words := make([]int32, len(bytes)/4)
	for i := range words {
		words[i] = int32(binary.LittleEndian.Uint32(bytes[4*i:]))
	}
	return words
}
