package train

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/training"
	"mp/data/loader"
	"mp/ops"
)

// Free adversarial training (Shafahi et al., 2019) replays each batch several times, and each backward pass also
// updates the perturbation, which is eps times -1, 0 or 1 per element. Between replays State.signs holds these signs
// for the entire batch, bit-packed into 32-bit words.

// freeInputs are the additional inputs of a shard in free adversarial training.
type freeInputs struct {
	keys    torch.Tensor // [N], random keys for the initial perturbation
	eps     torch.Tensor // [1], float64
	isFirst torch.Tensor // [1]: 1 in the first replay of a batch, otherwise 0
	mask    torch.Tensor // [N]: 0 for images that stay clean, otherwise 1
	signs   torch.Tensor // the packed perturbation; zeros in the first replay
}

// packFreeInputs serializes a shard's freeInputs.
func (a *adversary) packFreeInputs(b *loader.Batch) []byte {
	st := a.state
	from, to, _ := st.Job.SampleStateRange(st.Position, b.Shard)
	isFirst := []float32{1}
	signs := make([]int32, to-from)
	if st.Position.Replay > 0 {
		isFirst[0] = 0
		signs = st.signs[from:to]
	}
	mask := make([]float32, len(b.IDs))
	for _, i := range a.attackedRows(b) {
		mask[i] = 1
	}
	keys := attack.Keys(st.Job.Spec.Seed^saltAttack, uint64(st.Position.Step), b.Draws)
	return slices.Concat(ops.BytesOf(keys), ops.BytesOf([]float64{a.eps(st.Position)}), ops.BytesOf(isFirst), ops.BytesOf(mask), ops.BytesOf(signs))
}

// applyFreePerturbation returns a shard's perturbed, normalized images as an autograd leaf, and the perturbation's signs.
// Both are [N C S S].
func (a *adversary) applyFreePerturbation(s *ops.Scope, in shardInputs) (images, signs torch.Tensor) {
	j := a.state.Job
	free := in.attack.free
	inGraph := in.batch == nil // This is a CUDA graph, and one serves all replays.
	signs = s.Run(func(c *ops.Scope) torch.Tensor {
		signs := training.UnpackSigns(c, free.signs, in.images.Shape())
		if a.state.Position.Replay == 0 || inGraph {
			// The paper starts from the previous batch's perturbation, which is noise for these images. Keyed random signs
			// keep the batches independent.
			u := c.Uniform(signs, free.keys)
			random := c.Sub(c.To(c.Call("gt.Scalar", u, 1./3), ops.Float32), c.To(c.Call("lt.Scalar", u, -1./3), ops.Float32))
			signs = c.Add(signs, c.Mul(random, c.Reshape(c.Mul(free.mask, free.isFirst), -1, 1, 1, 1)))
		}
		if j.Spec.ChannelsLast {
			return c.ChannelsLast(signs)
		}
		return signs
	})
	images = in.images
	if in.phase.perturbsImages {
		net := attack.Net{Mean: j.Input.Mean, Std: j.Input.Std}
		perturbed := s.Add(net.Denormalize(s, images), s.Mul(signs, s.To(free.eps, ops.Float32)))
		images = net.Normalize(s, s.Clamp(perturbed, 0, 1))
	}
	return s.Leaf(images), signs
}

// nextSigns returns a shard's packed perturbation for the next replay, or an undefined tensor if none
// is needed. grad [N C S S] is the gradient with respect to the normalized images, which has the same
// signs as that of the pixels. It also counts zero and non-finite gradients for the diagnostics.
func (a *adversary) nextSigns(s *ops.Scope, in shardInputs, signs, grad torch.Tensor) torch.Tensor {
	if !ops.Defined(signs) || s.Err() != nil {
		return torch.Tensor{}
	}
	st := a.state
	inGraph := in.batch == nil
	a.countGradients(s, s.Largest(s.Abs(grad), 1, 2, 3), in.n)
	if st.Job.IsLastReplay(st.Position) && !inGraph {
		return torch.Tensor{}
	}
	if st.scaler != nil { // An element that overflowed has lost its sign.
		grad = s.Mul(grad, s.Call("lt.Scalar", grad, ops.Overflow))
	}
	sum := s.Add(signs, s.Sign(grad)) // in [-2, 2]; packing its sign clips it
	return training.PackSigns(s, s.Mul(sum, s.Reshape(in.attack.free.mask, -1, 1, 1, 1)))
}
