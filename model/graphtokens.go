package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file recognises in a graph what ops.Tokens computes in one operation. The step of the first value also computes the one that follows it,
// and leaves it in graphPass.values for that one's own step. Nothing is computed early while a probe may change what lies between.

// follower is the first value that an operation makes of value i, or -1.
func (m *graphMaker) follower(i ref, op string) ref {
	for _, r := range m.uses[i] {
		if v := m.net.graph.nodes[r]; v.op == op && v.args[0] == any(i) {
			return r
		}
	}
	return -1
}

// unlessComputed is step f of value i, where no earlier step has done its work.
func unlessComputed(i ref, f step) step {
	return func(p *graphPass) torch.Tensor {
		if y := p.values[i]; ops.Defined(y) {
			return y
		}
		return f(p)
	}
}

// linear makes the step of a linear layer, with the GELU after it; nil: its weights are no parameters.
func (m *graphMaker) linear(i ref) step {
	g := m.net.graph
	v := g.nodes[i]
	w, b := m.param(v, 1), m.param(v, 2)
	if w == nil || b == nil && len(v.args) > 2 && v.args[2] != nil {
		return nil
	}
	l := &linear{name: layerOf(w.Name), weight: w, bias: b, trace: m.trace}
	if l.name != m.headName { // as in our own networks
		l.tokens = m.tokens()
	}
	gelu := m.follower(i, "gelu")
	joined := l.tokens.Fused && gelu >= 0 && len(m.uses[i]) == 1 && i != g.result && len(g.nodes[gelu].args) == 1
	return func(p *graphPass) torch.Tensor {
		x := p.tensor(v.args[0].(ref))
		if !joined || p.mode.watched() {
			return l.forward(p.Scope, x, p.mode)
		}
		p.values[gelu] = l.apply(p.Scope, x, true)
		return torch.Tensor{}
	}
}

// fusedNorm is the layer of a layer norm over the last dimension with weight and bias, or nil.
func (m *graphMaker) fusedNorm(i ref) *layerNorm {
	if i < 0 || !m.tokens().Fused {
		return nil
	}
	v := m.net.graph.nodes[i]
	w, b := m.param(v, 2), m.param(v, 3)
	over, _ := argument[[]any](v, 1)
	if w == nil || b == nil || len(w.Shape) != 1 || !slices.Equal(over, []any{w.Shape[0]}) {
		return nil
	}
	eps, ok := argument[float64](v, 4)
	if !ok {
		eps = layerNormEps
	}
	return &layerNorm{name: layerOf(w.Name), weight: w, bias: b, eps: eps, tokens: m.tokens(), trace: m.trace}
}

// normedSum makes the step of a sum with the layer norm after it, or nil.
func (m *graphMaker) normedSum(i ref) step {
	v, norm := m.net.graph.nodes[i], m.follower(i, "layer_norm")
	l := m.fusedNorm(norm)
	if l == nil || len(v.args) != 2 {
		return nil
	}
	return func(p *graphPass) (sum torch.Tensor) {
		x, residual := p.tensor(v.args[0].(ref)), p.tensor(v.args[1].(ref))
		if p.mode.watched() {
			return p.Add(x, residual)
		}
		p.values[norm], sum = l.join(p.Scope, x, residual)
		return sum
	}
}

// stacked is the value whose three parts along its first dimension are an attention's queries, keys and values, or -1.
func (m *graphMaker) stacked(attention node) ref {
	nodes, list := m.net.graph.nodes, ref(-1)
	for k := range 3 {
		item := nodes[attention.args[k].(ref)]
		if item.op != "item" || item.args[1] != any(int64(k)) || k > 0 && item.args[0] != any(list) {
			return -1
		}
		list = item.args[0].(ref)
	}
	if dim, _ := argument[int64](nodes[list], 1); nodes[list].op != "unbind.int" || dim != 0 || !m.tokens().Fused {
		return -1
	}
	return nodes[list].args[0].(ref)
}
