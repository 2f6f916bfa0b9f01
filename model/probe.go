package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N samples, C channels, H height, W width, A heads, B sequences of T tokens.

// Probe is a set of hooks that observe or modify a forward pass, like PyTorch's forward hooks. Any
// hook may be nil. Hooks run on the device's thread, with a scope that is closed before the pass
// ends, so they must create any tensor that they keep in their own scope.
type Probe struct {
	// Layer is called with the output y [N C H W] of each layer listed by Model.Layers. It returns
	// the input of the following layers: y, or a tensor of the same shape that they may overwrite.
	Layer func(s *ops.Scope, name string, y torch.Tensor) torch.Tensor
	// ReLU replaces every ReLU. It may overwrite x.
	ReLU func(s *ops.Scope, x torch.Tensor) torch.Tensor
	// Attention is called with each attention layer's weights, softmax(q kT / sqrt(D)) [B A T T]. B
	// is N times the number of windows. Windows, and the tokens in each, are in row-major order.
	Attention func(s *ops.Scope, name string, weights torch.Tensor)
}

// Layers returns the names of the layers that output feature maps [N C H W], in forward order.
func (m *Model) Layers() []string { return slices.Clone(m.featureLayers) }

// DefaultLayer returns the one of Layers that the exporter chose for Grad-CAM, or "".
func (m *Model) DefaultLayer() string {
	if g := m.options.Graph; g.HasStructure() {
		return g.Structure.DefaultMap
	}
	return ""
}

// isProbed reports whether a probe observes or modifies intermediate results, which rules out fused
// operations.
func (m Mode) isProbed() bool {
	if m.Probe == nil {
		return false
	}
	return m.Probe.Layer != nil || m.Probe.ReLU != nil
}

// fork returns x for the second of two layers that read it; see ops.Scope.Fork. A probe may need x's complete gradient.
func (m Mode) fork(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if m.isProbed() {
		return x
	}
	return s.Fork(x)
}

// hookOutput passes a layer's output through the Layer hook, if there is one.
func (m Mode) hookOutput(s *ops.Scope, name string, y torch.Tensor) torch.Tensor {
	hasHook := m.Probe != nil && m.Probe.Layer != nil
	if !hasHook || name == "" || s.Err() != nil {
		return y
	}
	return m.Probe.Layer(s, name, y)
}

// hookTokenOutput is like Mode.hookOutput for an output [N H W C].
func (m Mode) hookTokenOutput(s *ops.Scope, name string, y torch.Tensor) torch.Tensor {
	if m.Probe == nil || m.Probe.Layer == nil || s.Err() != nil {
		return y
	}
	return s.Permute(m.hookOutput(s, name, s.Permute(y, 0, 3, 1, 2)), 0, 2, 3, 1)
}

// relu computes ReLU in place, or calls the ReLU hook if there is one.
func (m Mode) relu(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if m.Probe == nil || m.Probe.ReLU == nil || s.Err() != nil {
		return s.ReLUInPlace(x)
	}
	return m.Probe.ReLU(s, x)
}

// hookAttention passes the attention weights for qkv [3 B A T D] to the Attention hook, if there is
// one.
func (m Mode) hookAttention(s *ops.Scope, name string, qkv torch.Tensor) {
	if m.Probe == nil || m.Probe.Attention == nil || s.Err() != nil {
		return
	}
	c := s.Child()
	defer c.Close()
	parts := c.Unbind(qkv, 2)
	m.Probe.Attention(c, name, c.AttentionWeights(parts[0], parts[1]))
}
