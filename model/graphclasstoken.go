package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"
)

// A vision transformer classifies only the first of its tokens [N T D], the class token. Tokens do
// not interact after the last attention, so the others need not be computed. With twelve blocks
// this saves a sixteenth of the multiplications.

// isTokenwise reports whether an operation acts on each token independently and preserves the rank of
// its largest argument.
func isTokenwise(v node) bool {
	if v.op == "layer_norm" {
		normalizedShape, _ := argument[[]any](v, 1)
		return len(normalizedShape) == 1
	}
	return slices.Contains([]string{"linear", "gelu", "dropout", "drop_path", "add.Tensor", "mul.Tensor"}, v.op)
}

// selectsClassToken reports whether v computes x[:, 0].
func selectsClassToken(v node) bool {
	return v.op == "select.int" && v.args[1] == any(int64(1)) && v.args[2] == any(int64(0))
}

// classTokenOnlyValues returns the values of which only the class token affects the logits. None has more than
// three dimensions, since the logits have two. It returns nil unless the custom (fused) transformer kernels are
// enabled and the network selects the class token.
func (m *graphCompiler) classTokenOnlyValues() map[ref]bool {
	g := m.net.graph
	found := map[ref]bool{}
	selection := g.result
	for isTokenwise(g.nodes[selection]) {
		selection = g.nodes[selection].args[0].(ref)
	}
	if !m.transformerOps().Fused || !selectsClassToken(g.nodes[selection]) {
		return nil
	}
	needsAllTokens := func(user ref) bool { return user != selection && !found[user] }
	for i := selection - 1; i >= 0; i-- {
		hasFusedNorm := m.chains[i] != nil && m.chains[i].norm != nil // its channels are the tokens
		found[i] = isTokenwise(g.nodes[i]) && !hasFusedNorm && len(m.consumers[i]) > 0 && !slices.ContainsFunc(m.consumers[i], needsAllTokens)
	}
	return found
}

// classTokenOnly wraps f, the function that computes a value, so that its inputs are sliced to the
// class token, unless forward hooks or a model summary need all tokens.
func (m *graphCompiler) classTokenOnly(f step) step {
	return func(p *graphPass) torch.Tensor {
		p.classTokenOnly = !p.mode.isProbed() && !m.summary.enabled
		defer func() { p.classTokenOnly = false }()
		return f(p)
	}
}
