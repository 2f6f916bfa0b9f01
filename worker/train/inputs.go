package train

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack/training"
	"mp/data/loader"
	"mp/ops"
)

// inputs are a shard on the device. Whatever differs between two shards of a kind is a tensor, so that a CUDA graph can read it.
type inputs struct {
	shardKind
	images  torch.Tensor // [N C S S], normalised
	labels  torch.Tensor // [N]
	targets torch.Tensor // labels or, for mixed images and weighted classes, what the loss multiplies [N K] log-probabilities with
	keys    torch.Tensor // [N], for dropout
	hash    torch.Tensor // [1]: sum of the images' fingerprints

	attackSizes, attackKeys torch.Tensor // see attack.StaticBatch; only if the regime attacks
	free                    freeInputs   // in their place, in free adversarial training

	batch *loader.Batch // for what cannot be captured; nil in a graph
}

// shardKind is what the kernels of a shard depend on, beside the job and the images' format.
type shardKind struct {
	n         int     // images
	classes   int     // of soft targets; 0: there are none
	signBytes int     // of its packed signs, in free adversarial training
	weight    float64 // its share of the step's images
	regime
}

func (r *Replica) kindOf(b *loader.Batch) shardKind {
	n := len(b.IDs)
	k := shardKind{n: n, classes: len(b.Soft) / n, weight: float64(n) / float64(r.Images(b.Step)), regime: r.Adversary.regime()}
	if k.isFree() {
		k.signBytes = 4 * training.Words(n*b.Channels*b.Size*b.Size)
	}
	return k
}

// pack returns the inputs of a shard, but for its images, as bytes for one copy to the device.
func (r *Replica) pack(b *loader.Batch) ([]byte, error) {
	forAttack, err := r.Adversary.pack(b)
	return slices.Concat(ops.BytesOf([]uint64{Fingerprints(b.Draws)}), ops.BytesOf(b.Labels), ops.BytesOf(b.Keys), forAttack, ops.BytesOf(b.Soft)), err
}

// unpack returns views of pack's bytes on the device.
func unpack(s *ops.Scope, k shardKind, packed torch.Tensor) inputs {
	var at int64
	next := func(d ops.DType, elements int) torch.Tensor {
		bytes := int64(elements * ops.SizeOf(d))
		at += bytes
		return s.ViewAs(s.Narrow(packed, 0, at-bytes, bytes), d)
	}
	in := inputs{shardKind: k, hash: next(ops.Int64, 1), labels: next(ops.Int64, k.n), keys: next(ops.Int64, k.n)}
	if k.isFree() {
		in.free = freeInputs{next(ops.Int64, k.n), next(ops.Float64, 1), next(ops.Float32, 1), next(ops.Float32, k.n), next(ops.Uint8, k.signBytes)}
	} else if k.attacks {
		in.attackSizes, in.attackKeys = next(ops.Float64, 2), next(ops.Int64, k.n)
	}
	in.targets = in.labels
	if k.classes > 0 {
		in.targets = s.Reshape(next(ops.Float32, k.n*k.classes), int64(k.n), int64(k.classes))
	}
	return in
}

// Images returns the batch's images [N 3 S S] on the device, in the precision and layout that the loader was asked for.
func Images(s *ops.Scope, b *loader.Batch) torch.Tensor {
	if b.IsResident() {
		return toChannels(s, s.GatherResident(b.Resident, b.Index, b.Warps, b.Spec), b.Channels)
	}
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
