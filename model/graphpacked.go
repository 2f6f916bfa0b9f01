package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file has the steps that use the packed CPU kernels: those of the chains that graphchains.go finds, and those
// of squeeze-and-excitation. Where a kernel does not accept the shapes, the step runs the graph's own operations.

// packing is the state of a graph that is compiled for the packed kernels.
type packing struct {
	allFrozen bool                        // every pass is in evaluation mode, and no parameter changes or gets a gradient
	isFixed   map[*ops.Param]bool         // the tensors that training does not change
	layers    map[*chain]*ops.PackedLayer // of the frozen chains that have run; nil if there is no kernel
}

// freeLayers releases the packed weights. The next pass packs them again.
func (k *packing) freeLayers() {
	for _, l := range k.layers {
		l.Free()
	}
	clear(k.layers)
}

// packedStep returns the step of value i with the packed kernels, or nil if they have none.
func (m *graphCompiler) packedStep(i ref) step {
	if c := m.chains[i]; c != nil {
		return m.chainStep(c)
	}
	switch v := m.net.graph.nodes[i]; v.op {
	case "mean.dim":
		axes := v.args[1]
		if isList(axes, 2, 3) || isList(axes, -2, -1) || isList(axes, -1, -2) {
			return m.spatialMeanStep(i, v.args[2].(bool))
		}
	case "adaptive_avg_pool2d":
		if isList(v.args[1], 1, 1) {
			return m.spatialMeanStep(i, true)
		}
	case "mul.Tensor":
		return m.channelGateStep(i)
	}
	return nil
}

func (m *graphCompiler) chainStep(c *chain) step {
	var inputs []ref
	for _, r := range c.nodes {
		inputs = append(inputs, collectRefs(any(m.net.graph.nodes[r].args))...)
	}
	m.stepInputs[c.last()] = slices.DeleteFunc(inputs, func(r ref) bool { return slices.Contains(c.nodes, r) })
	unfused := m.unfusedStep(c.nodes)
	return func(p *graphPass) torch.Tensor {
		x, residual := p.tensor(c.input), torch.Tensor{}
		if c.residual >= 0 {
			residual = p.tensor(c.residual)
		}
		if c.weight != nil {
			p.mode.hookInput(p.Scope, layerOf(c.weight.Name), x)
		}
		y := p.Run(func(s *ops.Scope) torch.Tensor { return m.packing.applyChain(s, c, x, residual) })
		if ops.Defined(y) || p.Err() != nil {
			return y
		}
		return unfused(p)
	}
}

// applyChain computes c. The result is undefined if there is no kernel for it.
func (k *packing) applyChain(s *ops.Scope, c *chain, x, residual torch.Tensor) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	if c.permuted && ops.Defined(residual) {
		if len(residual.Shape()) != 4 {
			return torch.Tensor{}
		}
		residual = s.Permute(residual, 0, 2, 3, 1)
	}
	l, isPacked := k.layers[c]
	if !c.frozen {
		l = c.pack(s)
		defer l.Free()
	} else if !isPacked {
		s.NoGrad(func() { l = c.pack(s) })
		if s.Err() == nil {
			k.layers[c] = l
		}
	}
	y, ok := s.ApplyPacked(l, x, residual, c.activation)
	if ok && c.permuted {
		return s.Permute(y, 0, 3, 1, 2)
	}
	return y
}

// pack folds the norm and the layer scale into the weights, differentiably, and packs them.
func (c *chain) pack(s *ops.Scope) *ops.PackedLayer {
	w, b := tensor(c.weight), tensor(c.bias)
	var factor torch.Tensor // [C]
	if n := c.norm; n != nil {
		factor = s.Div(tensor(n.weight), s.Sqrt(s.Offset(tensor(n.variance), n.constants.Eps)))
		mean := tensor(n.mean)
		if ops.Defined(b) {
			mean = s.Sub(mean, b)
		}
		b = s.Sub(tensor(n.bias), s.Mul(mean, factor))
	}
	if c.scale != nil {
		scale := s.Reshape(tensor(c.scale), -1)
		if ops.Defined(b) {
			b = s.Mul(b, scale)
		}
		if ops.Defined(factor) {
			scale = s.Mul(factor, scale)
		}
		factor = scale
	}
	switch {
	case !ops.Defined(factor):
	case c.weight == nil:
		w = s.Reshape(factor, -1, 1, 1, 1)
	case c.isLinear():
		w = s.Mul(w, s.Reshape(factor, -1, 1))
	default:
		w = s.Mul(w, s.Reshape(factor, -1, 1, 1, 1))
	}
	return s.PackLayer(w, b, c.geometry)
}

// unfusedStep returns a step that computes the nodes of a chain one by one.
func (m *graphCompiler) unfusedStep(nodes []ref) step {
	steps := make([]step, len(nodes))
	for i, r := range nodes {
		switch v := m.net.graph.nodes[r]; {
		case v.op == "batch_norm":
			steps[i] = m.genericBatchNormStep(r)
		case m.absorbDropout(nil, r):
			steps[i] = m.dropoutStep(r, v.op, 0)
		default:
			steps[i] = m.atenStep(r)
		}
	}
	return func(p *graphPass) torch.Tensor {
		y := steps[0](p)
		for i, previous := range nodes[:len(nodes)-1] {
			p.values[previous] = y
			y = steps[i+1](p)
			p.Drop(p.values[previous])
			p.values[previous] = torch.Tensor{}
		}
		return y
	}
}

func (m *graphCompiler) spatialMeanStep(i ref, keepDims bool) step {
	from, unfused := m.net.graph.nodes[i].args[0].(ref), m.atenStep(i)
	return func(p *graphPass) torch.Tensor {
		y, ok := p.SpatialMean(p.tensor(from))
		switch {
		case !ok:
			return unfused(p)
		case keepDims:
			return y
		}
		return p.Call("flatten.using_ints", y, 1)
	}
}

func (m *graphCompiler) channelGateStep(i ref) step {
	v, unfused := m.net.graph.nodes[i], m.atenStep(i)
	return func(p *graphPass) torch.Tensor {
		a, b := p.tensor(v.args[0].(ref)), p.tensor(v.args[1].(ref))
		if y, ok := p.ChannelGate(a, b); ok {
			return y
		}
		if y, ok := p.ChannelGate(b, a); ok {
			return y
		}
		return unfused(p)
	}
}
