package explain

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Occlusion is the decrease of the label's logit when a square window of the image is replaced with
// the mean colour (Zeiler & Fergus, 2013, section 4.2). Each pixel gets the mean over the windows
// that cover it.
type Occlusion struct {
	anyNetwork
	Window, Stride int64 // in pixels
}

// Attribute returns [N 1 H W]. It makes one forward pass per window.
func (o Occlusion) Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}

	shape := b.Images.Shape()
	samples := shape[0]
	h, w := shape[2], shape[3]
	sum := make([]float64, samples*h*w)
	count := make([]float64, h*w)
	cleanLogits := ops.Values[float64](s, labelLogits(s, n, b.Images, b.Labels))

	for _, top := range o.windowOffsets(h) {
		for _, left := range o.windowOffsets(w) {
			bottom := min(top+o.Window, h)
			right := min(left+o.Window, w)
			hidden := o.occludedLogits(s, n, b, [4]int64{top, left, bottom, right})
			if s.Err() != nil {
				return torch.Tensor{}
			}
			for y := top; y < bottom; y++ {
				for x := left; x < right; x++ {
					count[y*w+x]++
					for i := range samples {
						sum[(i*h+y)*w+x] += cleanLogits[i] - hidden[i]
					}
				}
			}
		}
	}

	for i := range sum {
		sum[i] /= count[int64(i)%(h*w)]
	}
	return s.Run(func(c *ops.Scope) torch.Tensor { return c.To(ops.From(c, sum, samples, 1, h, w), b.Images.Dtype()) })
}

// windowOffsets returns the window positions along an axis of the given size. The last window may
// be truncated.
func (o Occlusion) windowOffsets(size int64) []int64 {
	out := []int64{0}
	for offset := int64(0); offset+o.Window < size; {
		offset += o.Stride
		out = append(out, offset)
	}
	return out
}

// occludedLogits returns the labels' logits with a box {top, left, bottom, right} occluded. Bottom
// and right are exclusive.
func (o Occlusion) occludedLogits(s *ops.Scope, n Network, b Batch, box [4]int64) []float64 {
	c := s.Child()
	defer c.Close()
	shape := b.Images.Shape()
	h, w := shape[2], shape[3]
	visible := make([]float32, h*w)
	for i := range visible {
		y, x := int64(i)/w, int64(i)%w
		inRows := y >= box[0] && y < box[2]
		inColumns := x >= box[1] && x < box[3]
		if !inRows || !inColumns {
			visible[i] = 1
		}
	}
	mask := c.To(ops.From(c, visible, 1, 1, h, w), b.Images.Dtype())
	return ops.Values[float64](c, labelLogits(c, n, c.Mul(b.Images, mask), b.Labels))
}
