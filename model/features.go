package model

import (
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N samples, K classes, D features.

// FeatureCount returns D, the number of inputs of a network's head, or of its outputs if it has no head. It
// returns 0 if they are unknown.
func FeatureCount(arch string, g *Graph) int {
	if g.isHeadless() {
		return g.Classes
	}
	b := declareOnly(arch, g)
	params := slices.Concat(b.params, b.buffers)
	for _, head := range HeadLayers(arch, g) {
		i := slices.IndexFunc(params, func(p *paramDecl) bool { return p.Name == head.Weight })
		if isRecorded := head.Features != "" || !g.HasStructure(); isRecorded && i >= 0 && len(params[i].Shape) > 1 {
			return int(params[i].Shape[1])
		}
	}
	return 0
}

// isHeadless reports whether g is known to have no head. Its features are then its outputs.
func (g *Graph) isHeadless() bool { return g.HasStructure() && len(g.Structure.Heads) == 0 }

// Classes returns K.
func (m *Model) Classes() int { return m.options.Classes }

// Features runs images x in evaluation mode. It returns the input of the head [N D], averaged over
// any spatial positions and over several heads, and the logits [N K].
func (m *Model) Features(s *ops.Scope, x torch.Tensor) (features, logits torch.Tensor) {
	return m.poolFeatures(s, x, Mode{})
}

// forwardWithFeatures is Forward for Mode.AppendFeatures.
func (m *Model) forwardWithFeatures(s *ops.Scope, x torch.Tensor, mode Mode) torch.Tensor {
	mode.AppendFeatures = false
	return s.Run(func(c *ops.Scope) torch.Tensor {
		features, logits := m.poolFeatures(c, x, mode)
		if c.Err() != nil {
			return torch.Tensor{}
		}
		return c.Concat(1, logits, c.To(features, logits.Dtype()))
	})
}

// poolFeatures is Features in any mode.
func (m *Model) poolFeatures(s *ops.Scope, x torch.Tensor, mode Mode) (features, logits torch.Tensor) {
	if m.options.Graph.HasStructure() {
		features, logits = m.poolRecordedFeatures(s, x, mode)
	} else {
		features, logits = m.poolHeadInputs(s, x, mode)
	}
	if !ops.Defined(features) {
		s.Fail(fmt.Errorf("%s does not end with a linear layer or convolution, so it has no features before a head: %w",
			m.Arch, ErrConfig))
	}
	return features, logits
}

// poolRecordedFeatures is Features for a graph with a Structure.
func (m *Model) poolRecordedFeatures(s *ops.Scope, x torch.Tensor, mode Mode) (features, logits torch.Tensor) {
	mode.onFeatures = func(c *ops.Scope, y torch.Tensor, axis int64) {
		if y = c.Call("transpose.int", c.To(y, m.options.DType), int64(1), axis); c.Err() == nil && len(y.Shape()) > 2 {
			shape := y.Shape()
			y = c.Reshape(c.GlobalAvgPool(c.Reshape(y, shape[0], shape[1], shape[2], -1)), shape[0], -1)
		}
		if ops.Defined(features) {
			y = c.Add(features, y)
		}
		if c.Err() == nil {
			features = s.Share(y)
		}
	}
	logits = m.Forward(s, x, mode)
	if m.options.Graph.isHeadless() {
		return s.To(logits, m.options.DType), logits
	}
	if count := len(m.options.Graph.featureAxes); count > 1 {
		features = s.Scale(features, 1/float64(count))
	}
	return features, logits
}

// poolHeadInputs is Features for the other networks, whose heads are known by name.
func (m *Model) poolHeadInputs(s *ops.Scope, x torch.Tensor, mode Mode) (features, logits torch.Tensor) {
	inputs := map[string]torch.Tensor{}
	mode.onInput = func(c *ops.Scope, layer string, y torch.Tensor) {
		if !slices.Contains(m.heads, layer) {
			return
		}
		y = c.To(y, m.options.DType)
		if c.Err() == nil && len(y.Shape()) == 4 {
			y = c.GlobalAvgPool(y)
		}
		if c.Err() == nil {
			inputs[layer] = s.Share(c.Reshape(y, x.Shape()[0], -1))
		}
	}

	logits = m.Forward(s, x, mode)
	features = inputs[m.Head()]
	if len(inputs) == 2 {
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
