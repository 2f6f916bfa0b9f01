package attack

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file implements the projection and the minimal step of attacks that bound the l1 norm of the perturbation
// (Croce & Hein, "Mind the box: l1-APGD for sparse adversarial attacks on image classifiers", 2021). Each vertex of
// an l1 ball perturbs a single value, and most vertices are outside [0, 1]. Attack steps therefore follow only the
// largest gradient values, and projections satisfy the ball and box constraints together.

// bisectionSteps is the number of iterations of bisect. Its callers interpolate linearly within the
// final interval.
const bisectionSteps = 16

// projectL1 projects x onto the intersection of the l1 ball around x0 and the box [0, 1]. It
// soft-thresholds the perturbation with one threshold per image and clips it to the box.
func (b ball) projectL1(s *ops.Scope, x, x0 torch.Tensor) torch.Tensor {
	return s.Run(func(s *ops.Scope) torch.Tensor {
		d := s.Sub(x, x0)
		zero := s.Scale(d, 0)
		size := s.Abs(d)
		sign := s.Sign(d)
		room := s.Where(s.Less(zero, d), s.Offset(s.Scale(x0, -1), 1), x0)
		shrink := func(c *ops.Scope, threshold torch.Tensor) torch.Tensor {
			return c.Minimum(c.Clamp(c.Sub(size, threshold), 0, math.Inf(1)), room)
		}
		zeroSum := s.SumKeep(zero, imageDims...)
		normAt := func(c *ops.Scope, threshold torch.Tensor) torch.Tensor {
			return c.SumKeep(shrink(c, threshold), imageDims...)
		}
		threshold := solveDecreasing(s, zeroSum, s.Largest(size, imageDims...), s.Offset(zeroSum, b.eps), normAt)
		delta := shrink(s, threshold)
		// The threshold is approximate, so scale down any perturbation whose norm still exceeds eps,
		// less a margin for rounding.
		ratio := s.Clamp(s.Scale(s.SumKeep(delta, imageDims...), 1/(b.eps*(1-1e-6))), 1, math.Inf(1))
		return s.Clamp(s.Add(x0, s.Mul(sign, s.Div(delta, ratio))), 0, 1)
	})
}

// solveDecreasing returns, for each image, the argument [N 1 1 1] in [low, high] at which the
// decreasing function f equals goal. It returns low if f(low) is already below goal.
func solveDecreasing(s *ops.Scope, low, high, goal torch.Tensor, f func(c *ops.Scope, at torch.Tensor) torch.Tensor) torch.Tensor {
	return s.Run(func(s *ops.Scope) torch.Tensor {
		lo, hi := bisect(s, low, high, goal, f)
		above := f(s, lo)
		below := f(s, hi)
		fraction := s.Clamp(safeDivide(s, s.Sub(above, goal), s.Sub(above, below)), 0, 1)
		return s.Add(lo, s.Mul(fraction, s.Sub(hi, lo)))
	})
}

// bisect narrows [low, high] to a small interval [from, to] per image, with bounds of shape
// [N 1 1 1]. For the decreasing function f, f(from) > goal unless from is low, and f(to) <= goal unless to
// is high.
func bisect(s *ops.Scope, low, high, goal torch.Tensor, f func(c *ops.Scope, at torch.Tensor) torch.Tensor) (from, to torch.Tensor) {
	var lo, hi ownedTensor
	defer lo.free()
	defer hi.free()
	lo.set(s, s.Scale(low, 1))
	hi.set(s, s.Scale(high, 1))
	for range bisectionSteps {
		c := s.Child()
		middle := c.Scale(c.Add(lo.tensor, hi.tensor), .5)
		over := c.Less(goal, f(c, middle))
		next := c.Where(over, middle, lo.tensor)
		hi.set(c, c.Where(over, hi.tensor, middle))
		lo.set(c, next)
		c.Close()
		if s.Err() != nil {
			return torch.Tensor{}, torch.Tensor{}
		}
	}
	return s.Scale(lo.tensor, 1), s.Scale(hi.tensor, 1)
}

// minimalL1Step returns the move [N C H W] of minimal l1 norm such that 0 <= move <= room and, for
// each image, the dot product of weight and move equals required. The weights must be non-negative.
// The solution is greedy: values use their full room in order of decreasing weight.
func minimalL1Step(s *ops.Scope, weight, room, required torch.Tensor) torch.Tensor {
	zero := s.Scale(weight, 0)
	above := func(c *ops.Scope, at torch.Tensor) torch.Tensor { return c.Where(c.Less(at, weight), room, zero) }
	gain := func(c *ops.Scope, move torch.Tensor) torch.Tensor {
		return c.SumKeep(c.Mul(weight, move), imageDims...)
	}
	gainAbove := func(c *ops.Scope, threshold torch.Tensor) torch.Tensor { return gain(c, above(c, threshold)) }
	lo, hi := bisect(s, s.Scale(required, 0), s.Largest(weight, imageDims...), required, gainAbove)
	under := above(s, hi)
	over := above(s, lo)
	underGain := gain(s, under)
	fraction := s.Clamp(safeDivide(s, s.Sub(required, underGain), s.Sub(gain(s, over), underGain)), 0, 1)
	return s.Add(under, s.Mul(fraction, s.Sub(over, under)))
}
