package model

import (
	"slices"

	"mp/ops"
)

// This file is the graph pass that finds chains: a convolution, linear layer or batch norm with the operations after
// it that one ops.PackedLayer computes.

// Legend: N samples, C output channels, H height, W width.

// chain is activation(scale * norm(layer(input)) + residual). Every part but one of layer and norm is optional.
type chain struct {
	nodes           []ref // in order; only the last has consumers outside the chain
	input, residual ref   // residual is -1 if there is none

	weight, bias *ops.Param
	geometry     ops.ConvGeometry
	norm         *batchNorm // with running statistics, so that it can be folded into the weights
	scale        *ops.Param // C elements: a layer scale, which is folded too
	activation   ops.Activation

	permuted bool // the output of a linear layer, [N H W C], is permuted to [N C H W] before the scale
	frozen   bool // none of its parameters is trained
}

func (c *chain) last() ref { return c.nodes[len(c.nodes)-1] }

func (c *chain) isLinear() bool { return c.weight != nil && len(c.weight.Shape) == 2 }

func (c *chain) channels() int64 {
	if c.weight == nil {
		return c.norm.weight.Shape[0]
	}
	return c.weight.Shape[0]
}

func (c *chain) params() []*ops.Param {
	all := []*ops.Param{c.weight, c.bias, c.scale}
	if n := c.norm; n != nil {
		all = append(all, n.weight, n.bias, n.mean, n.variance)
	}
	return slices.DeleteFunc(all, func(p *ops.Param) bool { return p == nil })
}

// findChains records the graph's chains in m.chains.
func (m *graphCompiler) findChains() {
	for i := range m.net.graph.nodes {
		c := m.startChain(ref(i))
		if c == nil {
			continue
		}
		for _, absorb := range []func(*chain, ref) bool{m.absorbNorm, m.absorbPermute, m.absorbScale, m.absorbResidual, m.absorbActivation} {
			for m.extendChain(c, m.absorbDropout) {
			}
			m.extendChain(c, absorb)
		}
		c.frozen = m.packing.allFrozen || !slices.ContainsFunc(c.params(), func(p *ops.Param) bool { return !m.packing.isFixed[p] })
		if !c.frozen && !c.isWorthTraining() {
			continue
		}
		for _, r := range c.nodes {
			m.chains[r] = c
			m.fusedAway[r] = r != c.last()
		}
	}
}

// isWorthTraining reports whether the packed kernels have a weight gradient for c that is faster than the other layers'.
func (c *chain) isWorthTraining() bool {
	if c.weight == nil || c.isLinear() {
		return c.isLinear()
	}
	g := c.geometry
	shape := c.weight.Shape
	if g.Groups > 1 {
		return shape[0] == g.Groups && shape[1] == 1 // depthwise
	}
	return !c.suitsWinograd()
}

// suitsWinograd reports whether c, a convolution, may use Winograd's algorithm.
func (c *chain) suitsWinograd() bool {
	g := c.geometry
	shape := c.weight.Shape
	return shape[2] == 3 && g.Stride == 1 && g.Padding == 1 && min(shape[0], shape[1]) >= 16
}

// startChain returns a chain of only node i, or nil if none can start there.
func (m *graphCompiler) startChain(i ref) *chain {
	v := m.net.graph.nodes[i]
	input, ok := argument[ref](v, 0)
	if !ok || m.chains[i] != nil {
		return nil
	}

	c := &chain{nodes: []ref{i}, input: input, residual: -1}
	switch v.op {
	case "conv2d":
		if l := m.convLayer(v); l != nil && l.geometry.Stride > 0 && l.geometry.Groups > 0 {
			c.weight = l.weight
			c.bias = l.bias
			c.geometry = l.geometry
			c.geometry.FreeRounding = m.options.Kernels.FreeRounding
		}
	case "linear":
		if w, b, ok := m.weightAndBias(v); ok && len(w.Shape) == 2 {
			c.weight = w
			c.bias = b
		}
	case "batch_norm": // a depthwise 1 x 1 convolution
		if c.norm = m.foldableNorm(i); c.norm != nil {
			c.geometry.Groups = c.channels()
			return c
		}
	}

	if c.weight == nil {
		return nil
	}
	if c.bias != nil && !slices.Equal(c.bias.Shape, c.weight.Shape[:1]) {
		return nil
	}
	return c
}

// extendChain appends the only consumer of c's last value, if absorb accepts it.
func (m *graphCompiler) extendChain(c *chain, absorb func(c *chain, next ref) bool) bool {
	consumers := m.consumers[c.last()]
	if !m.isPrivate(c.last()) || m.chains[consumers[0]] != nil || !absorb(c, consumers[0]) {
		return false
	}
	c.nodes = append(c.nodes, consumers[0])
	return true
}

// foldableNorm returns the batch norm of value i if it always uses its running statistics, and nil otherwise.
func (m *graphCompiler) foldableNorm(i ref) *batchNorm {
	l := m.batchNormLayer(i)
	if l == nil || len(l.weight.Shape) != 1 {
		return nil
	}
	if !l.frozen && !m.packing.allFrozen {
		return nil
	}
	for _, p := range []*ops.Param{l.bias, l.mean, l.variance} {
		if !slices.Equal(p.Shape, l.weight.Shape) {
			return nil
		}
	}
	return l
}

// absorbDropout accepts dropout where it is the identity.
func (m *graphCompiler) absorbDropout(_ *chain, next ref) bool {
	v := m.net.graph.nodes[next]
	isDropout := v.op == "dropout" || v.op == "feature_dropout" || v.op == "drop_path"
	if !isDropout {
		return false
	}
	return m.packing.allFrozen || v.args[1] == any(0.0)
}

func (m *graphCompiler) absorbNorm(c *chain, next ref) bool {
	l := m.foldableNorm(next)
	if l == nil || c.norm != nil || c.isLinear() || l.weight.Shape[0] != c.channels() {
		return false
	}
	c.norm = l
	return true
}

func (m *graphCompiler) absorbPermute(c *chain, next ref) bool {
	v := m.net.graph.nodes[next]
	c.permuted = c.isLinear() && v.op == "permute" && isList(v.args[1], 0, 3, 1, 2)
	return c.permuted
}

// absorbScale accepts a product with a parameter that has one element per channel, and is reshaped or stored so.
func (m *graphCompiler) absorbScale(c *chain, next ref) bool {
	v := m.net.graph.nodes[next]
	if v.op != "mul.Tensor" {
		return false
	}
	factor := otherOperand(v, c.last())
	n := c.channels()
	param, shape := m.findShapedParam(factor)
	scalesChannels := isPerChannelShape(shape, n)
	if c.isLinear() && !c.permuted {
		scalesChannels = isList(shape, n)
	}
	if param == nil || !scalesChannels || ops.Numel(param.Shape) != n {
		return false
	}
	c.scale = param
	return true
}

// isPerChannelShape reports whether a list argument spreads n elements over the channels of maps [N C H W].
func isPerChannelShape(shape any, n int64) bool {
	return isList(shape, 1, n, 1, 1) || isList(shape, 1, -1, 1, 1) || isList(shape, n, 1, 1) || isList(shape, -1, 1, 1)
}

// findShapedParam returns the parameter that value r is, or is a reshaped view of, and the shape of r as a list argument.
// It returns nil for any other value.
func (m *graphCompiler) findShapedParam(r ref) (param *ops.Param, shape any) {
	switch v := m.net.graph.nodes[r]; v.op {
	case "parameter", "buffer":
		return m.net.params[r], v.args[1]
	case "reshape":
		return m.param(v, 0), v.args[1]
	case "unflatten.int":
		if p := m.param(v, 0); p != nil && len(p.Shape) == 1 {
			return p, v.args[2]
		}
	}
	return nil, nil
}

func (m *graphCompiler) absorbResidual(c *chain, next ref) bool {
	v := m.net.graph.nodes[next]
	if v.op != "add.Tensor" || len(v.args) != 2 {
		return false
	}
	c.residual = otherOperand(v, c.last())
	return true
}

func (m *graphCompiler) absorbActivation(c *chain, next ref) bool {
	c.activation = activationOf(m.net.graph.nodes[next])
	return c.activation != ops.ActivateNone
}

// activationOf returns the activation that v computes, or ops.ActivateNone if it is none that a chain can end with.
func activationOf(v node) ops.Activation {
	isNumber := func(i int, n int64) bool { return v.args[i] == any(n) || v.args[i] == any(float64(n)) }
	switch {
	case v.op == "relu":
		return ops.ActivateReLU
	case v.op == "relu6", v.op == "hardtanh" && len(v.args) == 3 && isNumber(1, 0) && isNumber(2, 6):
		return ops.ActivateReLU6
	case v.op == "silu":
		return ops.ActivateSiLU
	case v.op == "gelu" && len(v.args) == 1: // not the tanh approximation
		return ops.ActivateGELU
	case v.op == "hardswish":
		return ops.ActivateHardswish
	}
	return ops.ActivateNone
}

// otherOperand returns the operand of the binary operation v that is not r.
func otherOperand(v node, r ref) ref {
	if v.args[0] == any(r) {
		return v.args[1].(ref)
	}
	return v.args[0].(ref)
}

// isList reports whether an argument is the list of these integers.
func isList(argument any, want ...int64) bool {
	list, ok := argument.([]any)
	return ok && slices.EqualFunc(list, want, func(a any, n int64) bool { return a == any(n) })
}
