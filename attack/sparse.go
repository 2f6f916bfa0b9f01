package attack

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Attacks in l1 (Croce & Hein, "Mind the box: l1-APGD for sparse adversarial attacks on image classifiers", 2021). A ball in l1 has its
// corners where one value alone changes, most of them outside [0, 1]: steps go along the few steepest values, and projections heed the
// ball and the box at once.

// halvings of an interval find a number that no formula gives; what remains of the interval is taken as straight.
const halvings = 16

// sparsest returns the point nearest to x that lies in the l1 ball around x0 and in [0, 1]: every value of the change shrinks by the same
// amount, and ends at the border of the box at the latest.
func (b ball) sparsest(s *ops.Scope, x, x0 torch.Tensor) torch.Tensor {
	return s.Run(func(s *ops.Scope) torch.Tensor {
		d := s.Sub(x, x0)
		zero := s.Scale(d, 0)
		size, way := s.Abs(d), s.Sign(d)
		room := s.Where(s.Less(zero, d), s.Offset(s.Scale(x0, -1), 1), x0)
		shrink := func(c *ops.Scope, by torch.Tensor) torch.Tensor {
			return c.Minimum(c.Clamp(c.Sub(size, by), 0, math.Inf(1)), room)
		}
		none := s.SumKeep(zero, images...)
		by := halve(s, none, s.Largest(size, images...), s.Offset(none, b.eps), func(c *ops.Scope, by torch.Tensor) torch.Tensor {
			return c.SumKeep(shrink(c, by), images...)
		})
		change := shrink(s, by)
		over := s.Clamp(s.Scale(s.SumKeep(change, images...), 1/(b.eps*(1-1e-6))), 1, math.Inf(1))
		return s.Clamp(s.Add(x0, s.Mul(way, s.Div(change, over))), 0, 1)
	})
}

// halve returns for each image the number [N 1 1 1] between low and high at which the falling f reaches goal; low where it is below from the
// start.
func halve(s *ops.Scope, low, high, goal torch.Tensor, f func(c *ops.Scope, at torch.Tensor) torch.Tensor) torch.Tensor {
	return s.Run(func(s *ops.Scope) torch.Tensor {
		lo, hi := enclose(s, low, high, goal, f)
		above, below := f(s, lo), f(s, hi)
		share := s.Clamp(divide(s, s.Sub(above, goal), s.Sub(above, below)), 0, 1)
		return s.Add(lo, s.Mul(share, s.Sub(hi, lo)))
	})
}

// enclose returns for each image the ends [N 1 1 1] of a small interval between low and high: the falling f is above goal at the first, unless
// that is low, and not at the second, unless that is high.
func enclose(s *ops.Scope, low, high, goal torch.Tensor, f func(c *ops.Scope, at torch.Tensor) torch.Tensor) (from, to torch.Tensor) {
	var lo, hi slot
	defer lo.free()
	defer hi.free()
	lo.set(s, s.Scale(low, 1))
	hi.set(s, s.Scale(high, 1))
	for range halvings {
		c := s.Child()
		middle := c.Scale(c.Add(lo.t, hi.t), .5)
		over := c.Less(goal, f(c, middle))
		next := c.Where(over, middle, lo.t)
		hi.set(c, c.Where(over, hi.t, middle))
		lo.set(c, next)
		c.Close()
		if s.Err() != nil {
			return torch.Tensor{}, torch.Tensor{}
		}
	}
	return s.Scale(lo.t, 1), s.Scale(hi.t, 1)
}

// steepest returns by how much each value moves, with weights [N C H W] of at least 0, so that sum weight move = need in as little l1 as there
// is: those of the greatest weight go as far as their room, until it is enough.
func steepest(s *ops.Scope, weight, room, need torch.Tensor) torch.Tensor {
	zero := s.Scale(weight, 0)
	above := func(c *ops.Scope, at torch.Tensor) torch.Tensor { return c.Where(c.Less(at, weight), room, zero) }
	gain := func(c *ops.Scope, move torch.Tensor) torch.Tensor { return c.SumKeep(c.Mul(weight, move), images...) }
	lo, hi := enclose(s, s.Scale(need, 0), s.Largest(weight, images...), need, func(c *ops.Scope, at torch.Tensor) torch.Tensor { return gain(c, above(c, at)) })
	few, more := above(s, hi), above(s, lo)
	has := gain(s, few)
	share := s.Clamp(divide(s, s.Sub(need, has), s.Sub(gain(s, more), has)), 0, 1)
	return s.Add(few, s.Mul(share, s.Sub(more, few)))
}
