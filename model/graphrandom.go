package model

import (
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// A "random" node has the arguments like, law, always and, for integers, low and high. It has the shape of like, which
// for the law "bernoulli" holds the probabilities. Unless always is set, evaluation replaces it by its mean.

// IsRandomized reports whether the network draws random numbers in evaluation mode, fresh ones in each pass; see
// ops.Scope.KeyNoise. A nil graph means a built-in network, which does not.
func (g *Graph) IsRandomized() bool {
	return g != nil && slices.ContainsFunc(g.nodes, func(v node) bool { return v.op == "random" && v.args[2].(bool) })
}

// validateRandom rejects an unknown law, and integers from an empty or huge range.
func validateRandom(n node) error {
	switch n.args[1].(ops.Text) {
	case "uniform", "normal", "bernoulli":
		return checkArity(n, 3)
	case "integer":
		const limit = 1 << 52
		low, hasLow := argument[int64](n, 3)
		high, hasHigh := argument[int64](n, 4)
		isValidRange := -limit <= low && low < high && high <= limit
		if hasLow && hasHigh && isValidRange {
			return nil
		}
	}
	return fmt.Errorf("operation random has an invalid argument: %v", n.args[1:])
}

// randomStep returns the step of a random node.
func randomStep(v node) step {
	like := v.args[0].(ref)
	law := v.args[1].(ops.Text)
	always := v.args[2].(bool)
	low, _ := argument[int64](v, 3)
	high, _ := argument[int64](v, 4)
	return func(p *graphPass) torch.Tensor {
		x := p.rawValue(like)
		isDrawn := always || p.mode.Train
		wide := ops.Float32
		if p.dtype == ops.Float64 || law == "integer" {
			wide = ops.Float64
		}
		return p.Run(func(c *ops.Scope) torch.Tensor {
			if law == "bernoulli" && !isDrawn {
				return c.To(c.Call("detach", x), p.dtype)
			}

			var numbers torch.Tensor // standard normal, or uniform in [-1, 1)
			if isDrawn {
				numbers = drawNumbers(c, law, x.Shape(), p.batchSize, wide)
			} else {
				numbers = c.Zeros(wide, x.Shape()...)
			}
			if law == "normal" {
				return c.To(numbers, p.dtype)
			}

			u := c.Scale(c.Offset(numbers, 1), .5)
			switch law {
			case "bernoulli":
				return c.To(c.Less(c.Call("clamp_max", u, largestBelowOne(wide)), c.To(x, wide)), p.dtype)
			case "integer":
				if !isDrawn {
					return c.Call("full_like", u, (low+high-1)>>1, ops.Int64)
				}
				return c.Call("add.Scalar", c.To(c.Call("clamp_max", c.Scale(u, float64(high-low)), high-low-1), ops.Int64), low)
			}
			return c.To(c.Call("clamp_max", u, largestBelowOne(p.dtype)), p.dtype)
		})
	}
}

// drawNumbers draws each sample's part of a tensor from that sample's key. A tensor that does not divide among the
// samples, such as noise on a weight, is drawn from the first one's.
func drawNumbers(s *ops.Scope, law ops.Text, shape []int64, samples int64, dtype ops.DType) torch.Tensor {
	rows := samples
	if len(shape) == 0 || samples == 0 || shape[0]%samples != 0 {
		rows = 1
	}
	draw := s.Uniform
	if law == "normal" {
		draw = s.Normal
	}
	like := s.Call("empty.memory_format", []int64{rows, ops.Numel(shape) / rows}, dtype, nil, s.Device())
	return s.Call("reshape", draw(like, s.FreshKeys(rows)), shape)
}

// largestBelowOne returns the largest number below 1 that a floating-point dtype has.
func largestBelowOne(d ops.DType) float64 {
	return 1 - ops.FormatOf(d).Roundoff
}
