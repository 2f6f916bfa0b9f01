package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file has the steps that use the packed CPU kernels: those of the chains that graphchains.go finds, and those
// of pooling, activations and squeeze-and-excitation. Where a kernel does not accept the shapes, the step runs the graph's own operations.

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
	case "max_pool2d", "avg_pool2d":
		return m.poolStep(i)
	case "hardswish", "hardtanh", "relu6":
		return m.normActivationStep(i)
	case "flatten.using_ints":
		return m.shuffleStep(i)
	}
	return nil
}

// mergeSteps makes the step of the last node compute the others too. They must have no other consumers.
func (m *graphCompiler) mergeSteps(nodes ...ref) {
	var inputs []ref
	for _, r := range nodes {
		inputs = append(inputs, collectRefs(any(m.net.graph.nodes[r].args))...)
		m.net.steps[r] = nil
		m.stepInputs[r] = nil
	}
	m.stepInputs[nodes[len(nodes)-1]] = slices.DeleteFunc(inputs, func(r ref) bool { return slices.Contains(nodes, r) })
}

// isPrivate reports whether value r has exactly one use.
func (m *graphCompiler) isPrivate(r ref) bool {
	return len(m.consumers[r]) == 1 && r != m.net.graph.result
}

func (m *graphCompiler) chainStep(c *chain) step {
	m.mergeSteps(c.nodes...)
	unfused := m.unfusedStep(c.nodes)
	return func(p *graphPass) torch.Tensor {
		x := p.tensor(c.input)
		residual := torch.Tensor{}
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
	var l *ops.PackedLayer
	if c.frozen {
		l = k.packOnce(s, c)
	} else {
		l = c.pack(s)
		defer l.Free()
	}
	y, ok := s.ApplyPacked(l, x, residual, c.activation)
	if ok && c.permuted {
		return s.Permute(y, 0, 3, 1, 2)
	}
	return y
}

// packOnce returns the layer of a frozen chain, or nil if there is no kernel for it.
func (k *packing) packOnce(s *ops.Scope, c *chain) *ops.PackedLayer {
	l, isPacked := k.layers[c]
	if isPacked {
		return l
	}
	s = s.Child()
	defer s.Close()
	s.NoGrad(func() { l = c.pack(s) })
	if s.Err() == nil {
		k.layers[c] = l
	}
	return l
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
	return sequenceStep(nodes, steps)
}

// sequenceStep returns a step that runs the steps of nodes, each of which only the next one reads.
func sequenceStep(nodes []ref, steps []step) step {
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
	from := m.net.graph.nodes[i].args[0].(ref)
	unfused := m.atenStep(i)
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

// parsePooling returns the arguments of a max_pool2d or avg_pool2d. ok is false unless its window is a plain square.
func (m *graphCompiler) parsePooling(v node) (pooling ops.Pooling, ok bool) {
	window := m.maxPoolLayer(node{op: v.op, args: v.args[:min(len(v.args), 4)]})
	dilation, isIsotropic := isotropicSize(v, 4, 1)
	if hasDivisor := hasArgument(v, 6); window == nil || !isIsotropic || dilation != 1 || hasDivisor {
		return pooling, false
	}
	pooling = ops.Pooling{Kernel: window.kernel, Stride: window.stride, Padding: window.padding, Averages: v.op == "avg_pool2d"}
	if pooling.Averages {
		pooling.CeilMode, _ = argument[bool](v, 4)
		pooling.CountsPadding = !hasArgument(v, 5) || v.args[5] == any(true)
	} else {
		pooling.CeilMode, _ = argument[bool](v, 5)
	}
	return pooling, true
}

// poolStep returns the step of a pooling with a square window, or nil.
func (m *graphCompiler) poolStep(i ref) step {
	v := m.net.graph.nodes[i]
	unfused := m.atenStep(i)
	pooling, ok := m.parsePooling(v)
	if !ok {
		return nil
	}
	return func(p *graphPass) torch.Tensor {
		if y, ok := p.PackedPool(p.tensor(v.args[0].(ref)), pooling); ok {
			return y
		}
		return unfused(p)
	}
}

// normActivationStep returns the step of a ReLU6 or hardswish that also computes the batch norm before it, or nil.
func (m *graphCompiler) normActivationStep(i ref) step {
	nodes := m.net.graph.nodes
	norm := nodes[i].args[0].(ref)
	activation := activationOf(nodes[i])
	l := m.batchNormLayer(norm)
	if isFusable := l != nil && m.chains[norm] == nil && m.isPrivate(norm); !isFusable || activation == ops.ActivateNone {
		return nil
	}
	unfused := sequenceStep([]ref{norm, i}, []step{m.net.steps[norm], m.atenStep(i)})
	m.mergeSteps(norm, i)
	return func(p *graphPass) torch.Tensor {
		if y, ok := p.PackedBatchNorm(p.tensor(nodes[norm].args[0].(ref)), l.state(), activation, p.mode.Train && !l.frozen); ok {
			return y
		}
		return unfused(p)
	}
}

// isOnlySqueezedBefore reports whether maps are the result of a chain that only an earlier mean and the gate read.
func (m *graphCompiler) isOnlySqueezedBefore(maps, gate ref) bool {
	readers := m.consumers[maps]
	if m.chains[maps] == nil || len(readers) != 2 || readers[1] != gate {
		return false
	}
	op := m.net.graph.nodes[readers[0]].op
	return op == "mean.dim" || op == "adaptive_avg_pool2d"
}

func (m *graphCompiler) channelGateStep(i ref) step {
	v := m.net.graph.nodes[i]
	unfused := m.atenStep(i)
	mayOverwriteA := m.isOnlySqueezedBefore(v.args[0].(ref), i)
	mayOverwriteB := m.isOnlySqueezedBefore(v.args[1].(ref), i)
	return func(p *graphPass) torch.Tensor {
		a := p.tensor(v.args[0].(ref))
		b := p.tensor(v.args[1].(ref))
		if y, ok := p.ChannelGate(a, b, mayOverwriteA); ok {
			return y
		}
		if y, ok := p.ChannelGate(b, a, mayOverwriteB); ok {
			return y
		}
		return unfused(p)
	}
}
