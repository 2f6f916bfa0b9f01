package measure

import (
	"context"
	"time"

	"mp/attack"
	"mp/ops"
)

// Pace is how fast a device attacks.
type Pace struct {
	Look, Gradient time.Duration // one pass of the attacked network over one image
	Standing       float64       // the share of images that an attack which leaves misclassified ones has to attack
}

// Pace measures the pace on one batch, with a few passes.
func (n Networks) Pace(_ context.Context, s *ops.Scope, o Order, b Batch) (Pace, error) {
	x := Pixels(s, b.Pixels, o.Inputs[0], dtype(n.Precision))
	victim := n.net(len(n.Models)-1, o, nil)
	p, images := Pace{}, time.Duration(len(b.IDs))
	s.NoGrad(func() {
		for i, row := range Top(s, victim.Logits(s, x)) { // the first pass takes longer, and is not timed
			if b.Labels[i] == Unknown || int64(row[0]) == b.Labels[i] {
				p.Standing += 1 / float64(len(b.IDs))
			}
		}
		began := time.Now()
		_ = Top(s, victim.Logits(s, x))
		p.Look = time.Since(began) / images
	})
	began := time.Now()
	leaf := s.Leaf(x)
	grad := s.Grad(s.Sum(victim.Logits(s, leaf)), leaf)
	if s.Err() == nil {
		_ = s.Item(s.Sum(grad[0])) // waits for the device
	}
	p.Gradient = time.Since(began) / images
	return p, s.Err()
}

// Takes is the longest that an attack may take for so many images at this pace.
func (p Pace) Takes(name string, o attack.Options, images int) time.Duration {
	c := attack.CostOf(name, o)
	share := p.Standing
	if !o.Leave {
		share = 1
	}
	return time.Duration(share * float64(images) * (float64(c.Looks)*float64(p.Look) + float64(c.Gradients)*float64(p.Gradient)))
}
