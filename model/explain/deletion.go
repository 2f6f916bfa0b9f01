package explain

import (
	"cmp"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Removal scores a map with the deletion and insertion metrics (Petsiuk et al., 2018, section 3.3).
// They track the label's probability while pixels are removed or inserted in order of importance.
type Removal struct {
	Steps int // number of steps over all pixels, at least 1
}

// Areas are the areas under the curves of the label's probability over the fraction of pixels
// deleted or inserted. A good map has a small Deletion and a large Insertion area.
type Areas struct{ Deletion, Insertion float64 }

// Gaussian blur of the image that insertion starts from, as in the reference implementation.
const (
	blurSize  = 11
	blurSigma = 5
)

// Areas scores maps [N 1 H W]. Deleted pixels get the mean colour, and insertion starts from a
// blurred image. It makes 2 (Steps+1) forward passes.
func (r Removal) Areas(s *ops.Scope, n Network, b Batch, maps torch.Tensor) []Areas {
	c := s.Child()
	defer c.Close()
	rank := pixelRanks(c, maps)
	blurred := gaussianBlur(c, b.Images)
	blank := c.Scale(b.Images, 0)
	out := make([]Areas, len(b.Labels))
	for step := range r.Steps + 1 {
		fraction := float64(step) / float64(r.Steps)
		weight := 1 / float64(r.Steps) // trapezoidal rule
		if step == 0 || step == r.Steps {
			weight /= 2
		}
		for _, curve := range []struct {
			from, to torch.Tensor
			area     func(i int) *float64
		}{
			{b.Images, blank, func(i int) *float64 { return &out[i].Deletion }},
			{blurred, b.Images, func(i int) *float64 { return &out[i].Insertion }},
		} {
			p := probabilitiesAfterSwap(c, n, b, pixelSwap{rank, fraction, curve.from, curve.to})
			if c.Err() != nil {
				return nil
			}
			for i := range out {
				*curve.area(i) += weight * p[i]
			}
		}
	}
	return out
}

// pixelSwap describes an image that has the pixels of to where rank is below fraction, and those of
// from elsewhere.
type pixelSwap struct {
	rank     torch.Tensor
	fraction float64
	from, to torch.Tensor
}

// probabilitiesAfterSwap returns the labels' probabilities for the images that w describes.
func probabilitiesAfterSwap(s *ops.Scope, n Network, b Batch, w pixelSwap) []float64 {
	c := s.Child()
	defer c.Close()
	limit := ops.From(c, []float32{float32(w.fraction)}, 1)
	return ops.Values[float64](c, labelProbabilities(c, n, c.Where(c.Less(w.rank, limit), w.to, w.from), b.Labels))
}

// pixelRanks returns each pixel's rank [N 1 H W] in descending order of its map, scaled to [0, 1).
// Ties keep their row-major order.
func pixelRanks(s *ops.Scope, maps torch.Tensor) torch.Tensor {
	values := ops.Values[float64](s, maps)
	if s.Err() != nil {
		return torch.Tensor{}
	}
	shape := maps.Shape()
	pixels := len(values) / int(shape[0])
	out := make([]float32, len(values))
	order := make([]int, pixels)
	for i := range int(shape[0]) {
		m := values[i*pixels : (i+1)*pixels]
		for rank, pixel := range argsortDescending(order, m) {
			out[i*pixels+pixel] = (float32(rank) + .5) / float32(pixels)
		}
	}
	return ops.From(s, out, shape...)
}

// argsortDescending fills order with the indices that stably sort m in descending order, and
// returns it.
func argsortDescending(order []int, m []float64) []int {
	for j := range order {
		order[j] = j
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(m[b], m[a]) })
	return order
}

// gaussianBlur blurs images [N C H W].
func gaussianBlur(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	kernel := make([]float64, blurSize)
	var sum float64
	for i := range kernel {
		d := float64(i) - (blurSize-1)/2
		kernel[i] = math.Exp(-d * d / (2 * blurSigma * blurSigma))
		sum += kernel[i]
	}
	channels := x.Shape()[1]
	square := make([]float64, 0, channels*blurSize*blurSize)
	for range channels {
		for _, a := range kernel {
			for _, b := range kernel {
				square = append(square, a*b/(sum*sum))
			}
		}
	}
	var out torch.Tensor
	s.NoGrad(func() {
		out = s.Run(func(c *ops.Scope) torch.Tensor {
			w := c.To(ops.From(c, square, channels, 1, blurSize, blurSize), x.Dtype())
			return c.Conv2d(x, w, torch.Tensor{}, ops.ConvGeometry{Padding: (blurSize - 1) / 2, Groups: channels})
		})
	})
	return out
}
