package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file finds the patterns that ops.Scope.WithTunedGPULayers fuses. Each pass decides whether to fuse them, and otherwise
// runs the same steps in the same order, on which the rounding of other jobs depends.

// Legend: N samples, C channels, H height, W width.

// fuseForGPU wraps the compiled steps of every pattern.
func (m *graphCompiler) fuseForGPU() {
	for i, v := range m.net.graph.nodes {
		switch v.op {
		case "batch_norm":
			m.fuseNormSiLU(ref(i))
		case "mul.Tensor":
			m.fuseLayerScale(ref(i))
		}
	}
}

func (m *graphCompiler) canFuseOnGPU(p *graphPass) bool {
	return p.UsesTunedGPULayers() && !p.mode.isProbed() && !m.summary.enabled
}

// findOnlyConsumer returns the only node that reads value i, if it has a step and is one of the operations.
func (m *graphCompiler) findOnlyConsumer(i ref, operations ...string) (next ref, ok bool) {
	if len(m.consumers[i]) != 1 || i == m.net.graph.result {
		return 0, false
	}
	next = m.consumers[i][0]
	return next, m.net.steps[next] != nil && slices.Contains(operations, m.net.graph.nodes[next].op)
}

// fuseNormSiLU lets the step of a batch norm compute the SiLU that follows it.
func (m *graphCompiler) fuseNormSiLU(norm ref) {
	l := m.batchNormLayer(norm)
	steps := m.net.steps
	silu, ok := m.findOnlyConsumer(norm, "silu")
	if !ok || l == nil {
		return
	}
	from := m.net.graph.nodes[norm].args[0].(ref)
	separate := steps[norm]
	steps[silu] = unlessComputed(silu, steps[silu])
	steps[norm] = func(p *graphPass) torch.Tensor {
		if !m.canFuseOnGPU(p) {
			return separate(p)
		}
		p.values[silu] = l.forwardFused(p.Scope, p.tensor(from), torch.Tensor{}, relu{silu: true}, p.mode)
		return torch.Tensor{}
	}
}

// layerScale is the pattern sum = residual + drop(permute(input * scale)). The dropout and the permutation are optional, and
// commute with the scale.
type layerScale struct {
	scale              *ops.Param // C elements
	input, branch, sum ref        // branch is the operand of sum that is not the residual
	scalesImages       bool       // input is [N C H W], not [... C]
	permuted           bool       // from [N H W C] to [N C H W]
}

// findLayerScale returns the pattern that starts with a product.
func (m *graphCompiler) findLayerScale(product ref) (l layerScale, ok bool) {
	nodes := m.net.graph.nodes
	for _, factor := range collectRefs(any(nodes[product].args)) {
		param, shape := m.findShapedParam(factor)
		if param == nil {
			continue
		}
		c := ops.Numel(param.Shape)
		if scalesImages := isPerChannelShape(shape, c); scalesImages || isList(shape, c) {
			l = layerScale{scale: param, input: otherOperand(nodes[product], factor), branch: product, scalesImages: scalesImages}
		}
	}
	if l.scale == nil {
		return l, false
	}
	if next, ok := m.findOnlyConsumer(l.branch, "permute"); ok && !l.scalesImages && isList(nodes[next].args[1], 0, 3, 1, 2) {
		l.branch = next
		l.permuted = true
	}
	if next, ok := m.findOnlyConsumer(l.branch, "drop_path", "dropout"); ok {
		l.branch = next
	}
	l.sum, ok = m.findOnlyConsumer(l.branch, "add.Tensor")
	return l, ok && len(nodes[l.sum].args) == 2
}

// matches reports whether the scale has one element for each channel of an input, and so does not broadcast it.
func (l layerScale) matches(input []int64) bool {
	c := ops.Numel(l.scale.Shape)
	if l.scalesImages {
		return len(input) == 4 && input[1] == c
	}
	return len(input) > 0 && input[len(input)-1] == c
}

// fuseLayerScale lets the step of a product pass its input on, and leave the scale to the residual addition.
func (m *graphCompiler) fuseLayerScale(product ref) {
	l, ok := m.findLayerScale(product)
	if !ok {
		return
	}
	steps := m.net.steps
	residual := otherOperand(m.net.graph.nodes[l.sum], l.branch)
	multiply := steps[product]
	add := steps[l.sum]
	steps[product] = func(p *graphPass) torch.Tensor {
		_, isTaken := p.unscaled[l.sum] // by its other operand
		if isTaken || !m.canFuseOnGPU(p) {
			return multiply(p)
		}
		x := p.tensor(l.input)
		if p.Err() != nil || x.Dtype() != p.dtype || !l.matches(x.Shape()) {
			return multiply(p)
		}
		p.unscaled[l.sum] = l.branch
		return p.Share(x)
	}
	steps[l.sum] = func(p *graphPass) torch.Tensor {
		if branch, ok := p.unscaled[l.sum]; !ok || branch != l.branch {
			return add(p)
		}
		return p.LayerScale(p.tensor(l.branch), l.scale.Tensor(), p.tensor(residual), l.scalesImages || l.permuted)
	}
}
