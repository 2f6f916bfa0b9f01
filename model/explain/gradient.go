package explain

import (
	"math/bits"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/splitmix"
	"mp/ops"
)

// anyNetwork is embedded by methods that support every network.
type anyNetwork struct{}

// Check allows every network.
func (anyNetwork) Check(Network) error { return nil }

// logitGradient returns the gradient [N 3 H W] of each sample's label logit with respect to its
// image.
func logitGradient(s *ops.Scope, n Network, x torch.Tensor, labels []int64, p *Probe) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		leaf := c.Leaf(x)
		logits := n.Logits(c, leaf, p)
		return c.Pullback(logits, oneHot(c, logits, labels), leaf)[0]
	})
}

// oneHot returns 1 at each row's label and 0 elsewhere, in the shape [N K] and dtype of logits.
func oneHot(s *ops.Scope, logits torch.Tensor, labels []int64) torch.Tensor {
	if s.Err() != nil || !ops.Defined(logits) {
		return torch.Tensor{}
	}
	k := logits.Shape()[1]
	v := make([]float32, int64(len(labels))*k)
	for i, label := range labels {
		v[int64(i)*k+label] = 1
	}
	return s.To(ops.From(s, v, int64(len(labels)), k), logits.Dtype())
}

// labelLogits returns the logits [N] of the labels for images x, without gradients.
func labelLogits(s *ops.Scope, n Network, x torch.Tensor, labels []int64) torch.Tensor {
	var out torch.Tensor
	s.NoGrad(func() {
		out = s.Run(func(c *ops.Scope) torch.Tensor { return gatherLabels(c, n.Logits(c, x, nil), labels) })
	})
	return out
}

// labelProbabilities returns the probabilities [N] of the labels for images x, without gradients.
func labelProbabilities(s *ops.Scope, n Network, x torch.Tensor, labels []int64) torch.Tensor {
	var out torch.Tensor
	s.NoGrad(func() {
		out = s.Run(func(c *ops.Scope) torch.Tensor { return gatherLabels(c, c.Softmax(n.Logits(c, x, nil), 1), labels) })
	})
	return out
}

// gatherLabels returns each row's value at its label: [N] from [N K].
func gatherLabels(s *ops.Scope, rows torch.Tensor, labels []int64) torch.Tensor {
	n := int64(len(labels))
	return s.Reshape(s.Pick(rows, ops.From(s, labels, n, 1)), n)
}

// Key returns a sample's random key, which depends only on the seed and the sample's ID.
func Key(seed, sample uint64) uint64 {
	return splitmix.Mix(splitmix.Mix(seed+splitmix.Gamma) ^ bits.RotateLeft64(sample, 32))
}

// deriveKeys derives per-sample keys for use i of a random stream, so that no two of them share
// numbers.
func deriveKeys(keys []uint64, purpose, i int) []uint64 {
	out := make([]uint64, len(keys))
	for j, k := range keys {
		out[j] = splitmix.Mix(k + uint64(purpose)<<32 + uint64(i) + 1)
	}
	return out
}

// Identifiers of independent random streams.
const (
	streamSmoothGrad = iota
	streamRISE
	streamInfidelity
)

// uniformGenerator is a SplitMix64 generator of uniform numbers in [0, 1).
type uniformGenerator struct{ state uint64 }

func (u *uniformGenerator) next() float64 {
	u.state += splitmix.Gamma
	return float64(splitmix.Mix(u.state)>>11) * 0x1p-53
}
