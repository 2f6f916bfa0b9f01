package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file finds the pairs of graph values that ops.Tokens, the custom transformer kernels, computes in one
// operation. The step of the first value also computes the second, and stores it in graphPass.values for the second
// step to return. Nothing is fused while a probe (forward hook) may change the intermediate result.

// findConsumer returns the first node that applies op to value i, or -1.
func (m *graphCompiler) findConsumer(i ref, op string) ref {
	for _, r := range m.consumers[i] {
		if v := m.net.graph.nodes[r]; v.op == op && v.args[0] == any(i) {
			return r
		}
	}
	return -1
}

// unlessComputed wraps step f of value i so that it is skipped if an earlier step has already
// computed the value.
func unlessComputed(i ref, f step) step {
	return func(p *graphPass) torch.Tensor {
		if y := p.values[i]; ops.Defined(y) {
			return y
		}
		return f(p)
	}
}

// linearStep returns the step of a linear layer, fused with a GELU that follows it. It returns nil if
// the weights are not parameters.
func (m *graphCompiler) linearStep(i ref) step {
	g := m.net.graph
	v := g.nodes[i]
	w, b, ok := m.weightAndBias(v)
	if !ok {
		return nil
	}
	l := &linear{name: layerOf(w.Name), weight: w, bias: b, summary: m.summary}
	if !slices.Contains(m.heads, l.name) { // the head is not fused, as in the built-in networks
		l.transformerOps = m.transformerOps()
	}
	gelu := m.findConsumer(i, "gelu")
	onlyFeedsGELU := gelu >= 0 && len(m.consumers[i]) == 1 && i != g.result
	fuseGELU := l.transformerOps.Fused && onlyFeedsGELU && len(g.nodes[gelu].args) == 1 // not the tanh approximation
	return func(p *graphPass) torch.Tensor {
		x := p.tensor(v.args[0].(ref))
		if !fuseGELU || p.mode.isProbed() {
			return l.forward(p.Scope, x, p.mode)
		}
		p.values[gelu] = l.apply(p.Scope, x, true)
		return torch.Tensor{}
	}
}

// layerNormLayer returns the built-in layer for a layer norm over the last dimension with weight and
// bias, or nil.
func (m *graphCompiler) layerNormLayer(i ref) *layerNorm {
	if i < 0 || !m.transformerOps().Fused {
		return nil
	}
	v := m.net.graph.nodes[i]
	w, b := m.param(v, 2), m.param(v, 3)
	if w == nil || b == nil {
		return nil
	}
	normalizedShape, _ := argument[[]any](v, 1)
	if len(w.Shape) != 1 || !slices.Equal(normalizedShape, []any{w.Shape[0]}) {
		return nil
	}
	eps, ok := argument[float64](v, 4)
	if !ok {
		eps = layerNormEps
	}
	return &layerNorm{name: layerOf(w.Name), weight: w, bias: b, eps: eps, transformerOps: m.transformerOps(), summary: m.summary}
}

// addLayerNormStep returns the step of an addition fused with the layer norm that follows it, or nil.
func (m *graphCompiler) addLayerNormStep(i ref) step {
	v := m.net.graph.nodes[i]
	norm := m.findConsumer(i, "layer_norm")
	l := m.layerNormLayer(norm)
	if l == nil || len(v.args) != 2 {
		return nil
	}
	return func(p *graphPass) (sum torch.Tensor) {
		x := p.tensor(v.args[0].(ref))
		residual := p.tensor(v.args[1].(ref))
		if p.mode.isProbed() {
			return p.Add(x, residual)
		}
		p.values[norm], sum = l.addAndNorm(p.Scope, x, residual)
		return sum
	}
}

// findStackedQKV returns the value that is unbound along its first dimension into an attention's queries, keys and
// values, or -1. It also returns -1 if the custom kernels are disabled.
func (m *graphCompiler) findStackedQKV(attention node) ref {
	nodes := m.net.graph.nodes
	list := ref(-1)
	for k := range 3 {
		item := nodes[attention.args[k].(ref)]
		isItemK := item.op == "item" && item.args[1] == any(int64(k))
		if !isItemK {
			return -1
		}
		if k > 0 && item.args[0] != any(list) {
			return -1
		}
		list = item.args[0].(ref)
	}

	dim, _ := argument[int64](nodes[list], 1)
	unbindsFirstDim := nodes[list].op == "unbind.int" && dim == 0
	if !unbindsFirstDim || !m.transformerOps().Fused {
		return -1
	}
	return nodes[list].args[0].(ref)
}
