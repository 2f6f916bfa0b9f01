package train

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack/method"
	"mp/data/loader"
	"mp/ops"
)

// shardInputs are a shard's inputs on the device. Everything that differs between shards of the same kind is a tensor,
// so that a CUDA graph can read it.
type shardInputs struct {
	shardKind
	images  torch.Tensor // [N C S S], normalized
	labels  torch.Tensor // [N]
	targets torch.Tensor // labels, or soft targets [N K] with mixup, cutmix or class weights
	keys    torch.Tensor // [N], random keys for dropout and noise
	hash    torch.Tensor // [1], sum of the samples' fingerprints, for the ledger

	attack attackInputs // set if the phase perturbs images
	method methodInputs // set with a training method

	batch *loader.Batch // for operations that cannot be captured; nil in a CUDA graph
}

// attackInputs are the inputs of the training attack.
type attackInputs struct {
	epsAndStepSize torch.Tensor // [2]
	keys           torch.Tensor // [N], seed the random start
	free           freeInputs   // replaces both in free adversarial training
}

// shardKind determines which kernels a shard launches, given the job and the image format.
type shardKind struct {
	n                int            // number of images
	classes          int            // width of the soft targets; 0 if there are none
	sampleStateBytes int            // size of the packed perturbation in free adversarial training, or of a training method's rows
	weight           float64        // the shard's fraction of the batch
	phase            attackPhase    // which parts of the training attack are active
	trainingMethod   *method.Method // may be nil
}

// kindOf returns the shardKind of b in the update at p.
func (r *shardRunner) kindOf(b *loader.Batch, p Position) shardKind {
	n := len(b.IDs)
	k := shardKind{n: n, classes: len(b.Soft) / n, weight: float64(n) / float64(r.state.Job.BatchSize(b.Step)), phase: r.adversary.phase(p)}
	if r.attacked.holds(r.buffers, p) {
		k.phase.cache = r.attacked.images[b.Shard]
	}
	k.trainingMethod = r.state.Job.method
	if k.phase.isFree() || k.trainingMethod != nil {
		k.sampleStateBytes = 4 * r.state.Job.sampleStateWords(n, b.Size)
	}
	return k
}

// packInputs serializes a shard's inputs, except the images, so that they need only one copy to the device.
func (r *shardRunner) packInputs(b *loader.Batch, p Position) ([]byte, error) {
	attackInputs, err := r.adversary.packInputs(b, p)
	hash := ops.BytesOf([]uint64{SumFingerprints(b.Draws)})
	return slices.Concat(hash, ops.BytesOf(b.Labels), ops.BytesOf(b.Keys), attackInputs, r.method.packInputs(b), ops.BytesOf(b.Soft)), err
}

// uploadInputs returns the inputs of a shard that runs without a CUDA graph. packed is from packInputs.
func uploadInputs(s *ops.Scope, k shardKind, b *loader.Batch, packed []byte) shardInputs {
	in := unpackInputs(s, k, ops.From(s, packed, int64(len(packed))))
	in.images = Images(s, b)
	in.batch = b
	for _, view := range b.Views {
		in.method.views = append(in.method.views, Images(s, view))
	}
	return in
}

// unpackInputs splits the device copy of the result of packInputs into tensors that alias it. It
// does not set the images.
func unpackInputs(s *ops.Scope, k shardKind, packed torch.Tensor) shardInputs {
	var offset int64
	next := func(d ops.DType, elements int) torch.Tensor {
		bytes := int64(elements * ops.SizeOf(d))
		offset += bytes
		return s.ViewAs(s.Narrow(packed, 0, offset-bytes, bytes), d)
	}
	in := shardInputs{shardKind: k, hash: next(ops.Int64, 1), labels: next(ops.Int64, k.n), keys: next(ops.Int64, k.n)}
	if k.phase.isFree() {
		in.attack.free = freeInputs{
			keys: next(ops.Int64, k.n), eps: next(ops.Float64, 1), isFirst: next(ops.Float32, 1),
			mask: next(ops.Float32, k.n), signs: next(ops.Uint8, k.sampleStateBytes),
		}
	} else if k.phase.perturbsImages {
		in.attack.epsAndStepSize = next(ops.Float64, 2)
		in.attack.keys = next(ops.Int64, k.n)
	}
	if m := k.trainingMethod; m != nil {
		in.method = methodInputs{position: next(ops.Float64, 3), keys: next(ops.Int64, m.Streams()*k.n), rows: next(ops.Float32, k.n*m.RowWidth())}
	}
	in.targets = in.labels
	if k.classes > 0 {
		in.targets = s.Reshape(next(ops.Float32, k.n*k.classes), int64(k.n), int64(k.classes))
	}
	return in
}

// Images returns a batch's images [N C S S] on the device, in the loader's precision and memory format.
func Images(s *ops.Scope, b *loader.Batch) torch.Tensor {
	// A batch has indices into a pack that is cached (resident) on the GPU, or raw records, or
	// preprocessed images X. Gather builds the augmented images from records.
	if b.IsResident() {
		return convertChannels(s, s.GatherResident(b.Resident, b.Index, b.Warps, b.Spec), b.Channels)
	}
	if b.X == nil {
		return convertChannels(s, s.Gather(b.Records, b.Index, b.Warps, b.Spec), b.Channels)
	}
	dtype := ops.Float32
	if b.BFloat16() {
		dtype = ops.BFloat16
	}
	size := int64(b.Size)
	x := s.Wrap(b.X, dtype, b.ChannelsLast(), int64(len(b.IDs)), 3, size, size)
	if !s.Device().IsCPU() {
		x = s.ToDevice(x)
	}
	return convertChannels(s, x, b.Channels)
}

// convertChannels converts RGB images [N 3 S S] to luma [N 1 S S] if channels is 1. The formula is exact for gray pixels.
func convertChannels(s *ops.Scope, x torch.Tensor, channels int) torch.Tensor {
	if channels != 1 {
		return x
	}
	return s.Run(func(c *ops.Scope) torch.Tensor {
		r := c.Narrow(x, 1, 0, 1)
		g := c.Narrow(x, 1, 1, 1)
		b := c.Narrow(x, 1, 2, 1)
		return c.Add(r, c.Add(c.Scale(c.Sub(g, r), 0.587), c.Scale(c.Sub(b, r), 0.114)))
	})
}
