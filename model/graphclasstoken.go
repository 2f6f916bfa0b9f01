package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"
)

// A vision transformer classifies the first of its tokens [N T D]. After its last attention no token looks at another, so the others need not be
// computed: a sixteenth of the multiplications of twelve blocks.

// byToken says whether an operation treats each token by itself, and its result has as many dimensions as the largest argument.
func byToken(v node) bool {
	if v.op == "layer_norm" {
		over, _ := argument[[]any](v, 1)
		return len(over) == 1
	}
	return slices.Contains([]string{"linear", "gelu", "dropout", "drop_path", "add.Tensor", "mul.Tensor"}, v.op)
}

// ofClassToken finds the values of which only the first token counts. None has more than three dimensions, since the logits have two.
func (m *graphMaker) ofClassToken() map[ref]bool {
	g, all := m.net.graph, map[ref]bool{}
	choice := g.result
	for byToken(g.nodes[choice]) {
		choice = g.nodes[choice].args[0].(ref)
	}
	if v := g.nodes[choice]; !m.tokens().Fused || v.op != "select.int" || v.args[1] != any(int64(1)) || v.args[2] != any(int64(0)) {
		return nil
	}
	for i := choice - 1; i >= 0; i-- {
		all[i] = byToken(g.nodes[i]) && len(m.uses[i]) > 0 && !slices.ContainsFunc(m.uses[i], func(r ref) bool { return r != choice && !all[r] })
	}
	return all
}

// classTokenOnly lets a step see the first token alone, unless a probe or a summary asks for all.
func (m *graphMaker) classTokenOnly(f step) step {
	return func(p *graphPass) torch.Tensor {
		p.classToken = !p.mode.watched() && !m.trace.on
		defer func() { p.classToken = false }()
		return f(p)
	}
}
