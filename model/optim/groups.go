package optim

import (
	"cmp"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// paramGroup is a contiguous range of parameters with one learning rate, like an entry of PyTorch's
// param_groups.
type paramGroup struct {
	offset, length int64   // in the flat buffer
	factor         float64 // multiplies the learning rate
}

// paramGroups partitions params into maximal ranges with the same learning rate factor. A nil factor
// means 1 for all.
func paramGroups(params *ops.Flat, factor func(name string) float64) []paramGroup {
	if factor == nil {
		return []paramGroup{{0, params.Len(), 1}}
	}
	all := slices.Clone(params.Params())
	offsetOf := func(p *ops.Param) int64 { offset, _ := params.Span(p); return offset }
	slices.SortFunc(all, func(a, b *ops.Param) int { return cmp.Compare(offsetOf(a), offsetOf(b)) })
	var out []paramGroup
	for _, p := range all {
		f := factor(p.Name)
		if n := len(out); n == 0 || out[n-1].factor != f {
			out = append(out, paramGroup{offsetOf(p), 0, f})
		}
	}
	for i := range out {
		end := params.Len()
		if i+1 < len(out) {
			end = out[i+1].offset
		}
		out[i].length = end - out[i].offset
	}
	return out
}

// narrow narrows the buffers of an update to the group's range.
func (g paramGroup) narrow(s *ops.Scope, f ops.UpdateBuffers) ops.UpdateBuffers {
	total := f.Weights.Shape()[0]
	if total == g.length {
		return f
	}
	elementsPerDecay := total / f.Decay.Shape()[0]
	narrow := func(t torch.Tensor, elements int64) torch.Tensor {
		if !ops.Defined(t) {
			return t
		}
		return s.Narrow(t, 0, g.offset/elements, g.length/elements)
	}
	for _, t := range []*torch.Tensor{&f.Weights, &f.Grads, &f.First, &f.Second, &f.EMA} {
		*t = narrow(*t, 1)
	}
	f.Decay = narrow(f.Decay, elementsPerDecay)
	return f
}
