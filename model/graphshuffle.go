package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"
)

// This file is the graph pass for channel shuffles, which interleave the channels of two maps [N C H W]. libtorch returns
// the result and the gradients channels first, and the packed kernel channels last. Since the memory format selects kernels
// that round differently, a run gets the packed kernel only between operations that ignore the format.

// shuffle is flatten(transpose(unflatten(cat([a, b], 1), 1, [2, C]), 1, 2), 1, 2).
type shuffle struct {
	nodes    []ref // in order
	operands []ref // a and b
}

// findShuffle returns the shuffle that computes value last, or nil.
func (m *graphCompiler) findShuffle(last ref) *shuffle {
	nodes := m.net.graph.nodes
	found := []ref{last}
	for _, op := range []string{"flatten.using_ints", "transpose.int", "unflatten.int"} {
		v := nodes[found[0]]
		if v.op != op || len(v.args) != 3 || !m.isPrivate(v.args[0].(ref)) {
			return nil
		}
		second := v.args[2]
		if sizes, ok := second.([]any); ok && len(sizes) == 2 {
			second = sizes[0]
		}
		if !isList([]any{v.args[1], second}, 1, 2) {
			return nil
		}
		found = slices.Insert(found, 0, v.args[0].(ref))
	}
	cat := nodes[found[0]]
	if cat.op != "cat" || !isList(cat.args[1:], 1) || len(collectRefs(cat.args[0])) != 2 {
		return nil
	}
	return &shuffle{nodes: found, operands: collectRefs(cat.args[0])}
}

// shuffleStep returns the step of the shuffle that computes value i, or nil.
func (m *graphCompiler) shuffleStep(i ref) step {
	s := m.findShuffle(i)
	if s == nil {
		return nil
	}
	mayChangeRounding := slices.ContainsFunc(m.consumers[i], m.mayReadFormat) || slices.ContainsFunc(s.operands, m.mayReadGradientFormat)
	if mayChangeRounding && !m.options.Kernels.FreeRounding {
		return nil
	}
	unfused := m.unfusedStep(s.nodes)
	m.mergeSteps(s.nodes...)
	return func(p *graphPass) torch.Tensor {
		if y, ok := p.InterleaveChannels(p.tensor(s.operands[0]), p.tensor(s.operands[1])); ok {
			return y
		}
		return unfused(p)
	}
}

// mayReadFormat reports whether any result may depend on the memory format of node r's input.
func (m *graphCompiler) mayReadFormat(r ref) bool {
	switch m.net.graph.nodes[r].op {
	case "chunk", "item":
		return slices.ContainsFunc(m.consumers[r], m.mayReadFormat)
	case "cat":
		last := r
		for n := 0; n < 3 && m.isPrivate(last); n++ {
			last = m.consumers[last][0]
		}
		return m.findShuffle(last) == nil
	}
	return !m.chains[r].isAlwaysPacked()
}

// mayReadGradientFormat reports whether any result may depend on the memory format of value r's gradient.
func (m *graphCompiler) mayReadGradientFormat(r ref) bool {
	nodes := m.net.graph.nodes
	if nodes[r].op == "item" {
		list := nodes[nodes[r].args[0].(ref)]
		return list.op != "chunk" || m.findShuffle(list.args[0].(ref)) == nil
	}
	if fused, ok := m.fusedActivations[r]; ok && fused.residual < 0 {
		r = nodes[fused.norm].args[0].(ref)
	}
	return !m.chains[r].isAlwaysPacked()
}

// isAlwaysPacked reports whether c, which may be nil, is a convolution that the packed kernels compute for any maps.
func (c *chain) isAlwaysPacked() bool {
	if c == nil || c.weight == nil || c.isLinear() || c.residual >= 0 {
		return false
	}
	g := c.geometry
	isDepthwise3x3 := slices.Equal(c.weight.Shape, []int64{g.Groups, 1, 3, 3})
	hasKernel := g.Groups == 1 || isDepthwise3x3
	return hasKernel && g.Stride <= 2 && g.Padding <= 1
}
