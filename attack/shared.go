package attack

import (
	"context"
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Shared is one change for all images: a small one of every value (Moosavi-Dezfooli et al., "Universal adversarial perturbations", 2017), or a
// patch that covers a part of each image, at a place of its own (Brown et al., "Adversarial Patch", 2017). As an Attack it is put on images as
// it is.
type Shared struct {
	Patch  bool
	Side   int       // of the change, in pixels; that of the images but for a patch
	Values []float32 // [C Side Side]: what is added, or the patch
}

// Names of the two kinds.
const (
	Universal = "universal"
	Patch     = "patch"
)

// Name is the kind.
func (c Shared) Name() string {
	if c.Patch {
		return Patch
	}
	return Universal
}

// Perturb implements Attack.
func (c Shared) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	goal := Untargeted
	if b.Targets != nil {
		goal = Given
	}
	return perturb(ctx, s, v, b, goal, func(s *ops.Scope, r *round) torch.Tensor {
		return c.put(s, r.x, c.tensor(s, dtypeOf(r.x)), r.keys)
	})
}

// Channels is the number of channels of the images that the perturbation is for.
func (c Shared) Channels() int { return len(c.Values) / (c.Side * c.Side) }

// tensor returns the values as [1 C Side Side].
func (c Shared) tensor(s *ops.Scope, d ops.DType) torch.Tensor {
	return s.To(ops.From(s, c.Values, 1, int64(c.Channels()), int64(c.Side), int64(c.Side)), d)
}

// put returns images x [N C H W] with the change [1 C Side Side] on them.
func (c Shared) put(s *ops.Scope, x, change torch.Tensor, keys []uint64) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	shape := x.Shape()
	h, w, side := int(shape[2]), int(shape[3]), c.Side
	if int(shape[1]) != c.Channels() {
		s.Fail(fmt.Errorf("attack: a %d-channel perturbation for %d-channel images: learn one on these images: %w", c.Channels(), shape[1], ErrConfig))
		return torch.Tensor{}
	}
	if !c.Patch {
		if h != side || w != side {
			s.Fail(fmt.Errorf("attack: a perturbation of %d x %d pixels for images of %d x %d: %w", side, side, w, h, ErrConfig))
			return torch.Tensor{}
		}
		return s.Clamp(s.Add(x, change), 0, 1)
	}
	if h < side || w < side {
		s.Fail(fmt.Errorf("attack: a patch of %d x %d pixels for images of %d x %d: %w", side, side, w, h, ErrConfig))
		return torch.Tensor{}
	}
	whole := s.Offset(s.Scale(change, 0), 1) // the patch's place
	var patches, places []torch.Tensor
	for _, key := range drawn(keys, drawPlace, 0, 0) {
		r := stream{key: key}
		top, left := int64(r.intn(h-side+1)), int64(r.intn(w-side+1))
		widths := []int64{left, int64(w-side) - left, top, int64(h-side) - top}
		patches, places = append(patches, s.Pad(change, widths...)), append(places, s.Pad(whole, widths...))
	}
	place := s.Concat(0, places...)
	return s.Add(s.Mul(x, s.Offset(s.Scale(place, -1), 1)), s.Concat(0, patches...))
}

// Learning is how a shared change is found: by the sign of the gradient over one batch after another.
type Learning struct {
	Eps    float64 // largest change of a value; a patch has no limit but [0, 1]
	Step   float64 // of each batch
	Target int64   // the class that images are to be taken for; -1: any wrong one
}

// greatestLoss is that of an image beyond which it counts no more, so that the few that err most do not decide what is good for all (Shafahi et
// al., "Universal Adversarial Training", 2020).
const greatestLoss = 9

// Learn returns the change after one step on a batch.
func (c Shared) Learn(s *ops.Scope, v Victim, b Batch, l Learning) (Shared, error) {
	d := s.Child()
	defer d.Close()
	x := wide(d, b.X)
	now := c.tensor(d, dtypeOf(x))
	leaf := d.Leaf(now)
	placed := c.put(d, x, leaf, b.Keys)
	input := d.Leaf(placed) // one image's NaN must not reach the sum over the batch
	logits := v.Logits(d, input)
	labels, seek := b.Labels, l.Target >= 0
	if seek {
		labels = make([]int64, len(b.Labels))
		for i := range labels {
			labels[i] = l.Target
		}
	}
	loss := crossEntropy(labels, seek)(d, logits)
	if !seek {
		loss = d.Clamp(loss, math.Inf(-1), greatestLoss)
	}
	grad := d.Pullback(placed, d.Call("nan_to_num", d.Grad(d.Sum(loss), input)[0]), leaf)[0]
	next := d.Add(now, d.Scale(d.Sign(grad), l.Step))
	if c.Patch {
		next = d.Clamp(next, 0, 1)
	} else {
		next = d.Clamp(next, -l.Eps, l.Eps)
	}
	c.Values = ops.Values[float32](d, next)
	return c, d.Err()
}

// NewShared is where learning begins: no change, or a grey patch that covers a share of images of a side.
func NewShared(kind string, channels, side int, share float64) (Shared, error) {
	c := Shared{Patch: kind == Patch, Side: side}
	if c.Patch {
		c.Side = max(int(math.Round(math.Sqrt(share)*float64(side))), 1)
	}
	if !(share > 0 && share < 1) || kind != Patch && kind != Universal {
		return c, fmt.Errorf("%w: shared perturbation %q with area fraction %g: choose %s or %s, and a fraction between 0 and 1", ErrConfig, kind, share, Universal, Patch)
	}
	c.Values = make([]float32, channels*c.Side*c.Side)
	for i := range c.Values {
		if c.Patch {
			c.Values[i] = .5
		}
	}
	return c, nil
}
