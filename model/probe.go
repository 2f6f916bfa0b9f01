package model

import (
	"fmt"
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
func (m Mode) isProbed() bool { return m.Probe != nil && (m.Probe.Layer != nil || m.Probe.ReLU != nil) }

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

// Features runs images x in evaluation mode. It returns the input of the head [N D], averaged over
// any spatial positions and over several heads, and the logits [N K].
func (m *Model) Features(s *ops.Scope, x torch.Tensor) (features, logits torch.Tensor) {
	if m.options.Graph.HasStructure() {
		features, logits = m.poolRecordedFeatures(s, x)
	} else {
		features, logits = m.poolHeadInputs(s, x)
	}
	if !ops.Defined(features) {
		s.Fail(fmt.Errorf("%s does not end with a linear layer or convolution, so it has no features before a head: %w",
			m.Arch, ErrConfig))
	}
	return features, logits
}

// poolRecordedFeatures is Features for a graph with a Structure.
func (m *Model) poolRecordedFeatures(s *ops.Scope, x torch.Tensor) (features, logits torch.Tensor) {
	logits = m.Forward(s, x, Mode{onFeatures: func(c *ops.Scope, y torch.Tensor, axis int64) {
		if y = c.Call("transpose.int", c.To(y, ops.Float32), int64(1), axis); c.Err() == nil && len(y.Shape()) > 2 {
			shape := y.Shape()
			y = c.Reshape(c.GlobalAvgPool(c.Reshape(y, shape[0], shape[1], shape[2], -1)), shape[0], -1)
		}
		if ops.Defined(features) {
			y = c.Add(features, y)
		}
		if c.Err() == nil {
			features = s.Share(y)
		}
	}})
	if count := len(m.options.Graph.featureAxes); count > 1 {
		features = s.Scale(features, 1/float64(count))
	}
	return features, logits
}

// poolHeadInputs is Features for the other networks, whose heads are known by name.
func (m *Model) poolHeadInputs(s *ops.Scope, x torch.Tensor) (features, logits torch.Tensor) {
	inputs := map[string]torch.Tensor{}
	logits = m.Forward(s, x, Mode{onInput: func(c *ops.Scope, layer string, y torch.Tensor) {
		if !slices.Contains(m.heads, layer) {
			return
		}
		if y = c.To(y, ops.Float32); c.Err() == nil && len(y.Shape()) == 4 {
			y = c.GlobalAvgPool(y)
		}
		if c.Err() == nil {
			inputs[layer] = s.Share(c.Reshape(y, x.Shape()[0], -1))
		}
	}})
	if features = inputs[m.Head()]; len(inputs) == 2 {
		features = s.Scale(s.Add(features, inputs[m.heads[1]]), 0.5)
	}
	return features, logits
}

// hookInput passes a layer's input to Model.Features.
func (m Mode) hookInput(s *ops.Scope, layer string, x torch.Tensor) {
	if m.onInput != nil {
		m.onInput(s, layer, x)
	}
}
