package model

import (
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// dropoutIndices numbers the graph's operations that use dropout, so that each gets an independent mask.
func (g *Graph) dropoutIndices() map[ref]uint64 {
	all := map[ref]uint64{}
	for i, v := range g.nodes {
		p, _ := argument[float64](v, 4)
		isDropout := v.op == "dropout" || v.op == "feature_dropout" || v.op == "drop_path"
		dropsAttention := v.op == "scaled_dot_product_attention" && p > 0
		if isDropout || dropsAttention {
			all[ref(i)] = uint64(len(all))
		}
	}
	return all
}

// dropoutMask returns the dropout mask of value i for x. x may have several rows per sample, as in window
// attention.
func (p *graphPass) dropoutMask(i ref, x torch.Tensor, dropProb float64) ops.Mask {
	m := ops.Mask{P: dropProb, Keys: p.mode.Keys, Layer: p.net.dropoutIndex[i]}
	if p.Err() != nil {
		return m
	}
	var keys int64
	if ops.Defined(m.Keys) {
		keys = ops.Numel(m.Keys.Shape())
	}
	shape := x.Shape()
	hasRowsPerSample := len(shape) > 0 && p.batchSize != 0 && shape[0]%p.batchSize == 0
	if !hasRowsPerSample || keys != p.batchSize {
		p.fail("dropout on shape %v, whose first dimension does not match %d samples with %d keys", shape, p.batchSize, keys)
	}
	return m
}

// fail fails the scope with an ErrConfig that names the graph, and returns the zero Tensor.
func (p *graphPass) fail(format string, args ...any) torch.Tensor {
	p.Fail(fmt.Errorf("%s: %s: %w", p.net.graph.Name, fmt.Sprintf(format, args...), ErrConfig))
	return torch.Tensor{}
}

// dropoutStep returns the function that computes graph value i, a dropout of elements, channels or
// entire samples.
func (m *graphCompiler) dropoutStep(i ref, op string, dropProb float64) step {
	from := m.net.graph.nodes[i].args[0].(ref)
	return func(p *graphPass) torch.Tensor {
		x := p.tensor(from)
		if !p.mode.Train || dropProb == 0 || p.Err() != nil {
			return p.Share(x)
		}
		mask := p.dropoutMask(i, x, dropProb)
		switch op {
		case "dropout":
			return p.Dropout(x, mask)
		case "drop_path":
			return p.DropPath(x, mask)
		}
		shape := x.Shape()
		for d := 2; d < len(shape); d++ {
			shape[d] = 1
		}
		return p.Mul(x, p.Dropout(p.Call("new_ones", x, shape), mask))
	}
}

// attentionStep returns the function that computes graph value i, a scaled_dot_product_attention.
// With dropout it is composed of matrix products, because the mask must come from the samples'
// keys.
func (m *graphCompiler) attentionStep(i ref) step {
	v := m.net.graph.nodes[i]
	dropProb, _ := argument[float64](v, 4)
	causal, _ := argument[bool](v, 5)
	hasMask := hasArgument(v, 3)
	hasScale := hasArgument(v, 6)
	plain := !causal && !hasMask && !hasScale
	if causal && dropProb > 0 {
		m.fail(fmt.Errorf("%s: causal attention with dropout is not supported: export it without one of them: %w",
			m.net.graph.Name, ErrConfig))
	}

	qkv := m.findStackedQKV(v) // the one tensor that q, k and v were split from, or -1
	if qkv >= 0 {
		m.stepInputs[i] = append(m.stepInputs[i], qkv)
	}

	return func(p *graphPass) torch.Tensor {
		args := p.resolveArguments(i)
		if p.Err() != nil {
			return torch.Tensor{}
		}

		q := args[0].(torch.Tensor)
		k := args[1].(torch.Tensor)
		values := args[2].(torch.Tensor)
		y := torch.Tensor{}
		switch {
		case dropProb > 0 && p.mode.Train:
			y = p.attentionWithDropout(i, q, k, values, args, dropProb)
		case plain && qkv >= 0 && !p.mode.isProbed():
			y = m.transformerOps().Attention(p.Scope, p.tensor(qkv))
		case plain:
			y = p.Attention(q, k, values)
		default:
			if len(args) > 4 {
				args[4] = 0.0
			}
			y = p.Call(v.op, args...)
		}

		macs := func(shape []int64) int64 { return 2 * ops.Numel(shape) * k.Shape()[len(k.Shape())-2] }
		m.summary.addRow("attention", "attention", y, macs)
		return y
	}
}

// attentionWithDropout returns dropout(softmax(q kT * scale + mask)) times values.
func (p *graphPass) attentionWithDropout(i ref, q, k, values torch.Tensor, args []any, dropProb float64) torch.Tensor {
	scale := 1 / math.Sqrt(float64(q.Shape()[len(q.Shape())-1]))
	if len(args) > 6 && args[6] != nil {
		scale = args[6].(float64)
	}
	scores := p.Scale(p.MatMul(q, p.Call("transpose.int", k, -2, -1)), scale)
	if mask, ok := args[3].(torch.Tensor); ok {
		if mask.Dtype() == ops.Bool {
			scores = p.Call("masked_fill.Scalar", scores, p.Call("logical_not", mask), math.Inf(-1))
		} else {
			scores = p.Add(scores, mask)
		}
	}
	weights := p.Softmax(scores, -1)
	return p.MatMul(p.Dropout(weights, p.dropoutMask(i, weights, dropProb)), values)
}
