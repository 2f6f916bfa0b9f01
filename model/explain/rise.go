package explain

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// RISE is the mean of random masks, each weighted by the label's probability for the masked image
// (Petsiuk et al., 2018). A mask is a coarse binary grid that is upsampled and randomly shifted.
type RISE struct {
	anyNetwork
	Masks int     // per image
	Grid  int64   // a mask has Grid x Grid cells
	Keep  float64 // probability that a cell stays visible
}

// riseChunk is the number of masked copies per forward pass.
const riseChunk = 50

// Attribute returns [N 1 H W]. It evaluates Masks masked copies of each image.
func (r RISE) Attribute(s *ops.Scope, n Network, b Batch) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	shape := b.Images.Shape()
	h, w := shape[2], shape[3]
	return s.Run(func(c *ops.Scope) torch.Tensor {
		maps := make([]torch.Tensor, len(b.Labels))
		for i := range maps {
			image := c.Narrow(b.Images, 0, int64(i), 1)
			rng := &uniformGenerator{deriveKeys(b.Keys[i:i+1], streamRISE, 0)[0]}
			for done := 0; done < r.Masks; done += riseChunk {
				m := min(riseChunk, r.Masks-done)
				next := c.Run(func(c *ops.Scope) torch.Tensor {
					masks := r.sampleMasks(c, rng, int64(m), [2]int64{h, w}, b.Images.Dtype())
					labels := make([]int64, m)
					for j := range labels {
						labels[j] = b.Labels[i]
					}
					p := labelProbabilities(c, n, c.Mul(image, masks), labels) // [M]
					sum := c.MatMul(c.Reshape(p, 1, int64(m)), c.Reshape(masks, int64(m), h*w))
					if done == 0 {
						return sum
					}
					return c.Add(maps[i], sum)
				})
				maps[i] = next
				c.FreeExcept(append(maps[:i+1:i+1], image)...)
			}
		}
		all := c.Scale(c.Concat(0, maps...), 1/(float64(r.Masks)*r.Keep)) // [N H*W]
		return c.Reshape(all, int64(len(maps)), 1, h, w)
	})
}

// sampleMasks returns m random masks [M 1 H W]. A mask is the product rows * cells * columns, where rows
// [H Grid] and columns [Grid W] upsample linearly. Only these small matrices are copied to the device.
func (r RISE) sampleMasks(s *ops.Scope, rng *uniformGenerator, m int64, size [2]int64, d ops.DType) torch.Tensor {
	g := r.Grid
	cells := make([]float32, m*g*g)
	rows := make([]float32, m*size[0]*g)
	columns := make([]float32, m*size[1]*g)
	for i := range m {
		for j := range g * g {
			if rng.next() < r.Keep {
				cells[i*g*g+j] = 1
			}
		}
		r.fillUpsamplingWeights(rows[i*size[0]*g:(i+1)*size[0]*g], size[0], rng.next())
		r.fillUpsamplingWeights(columns[i*size[1]*g:(i+1)*size[1]*g], size[1], rng.next())
	}
	across := s.Permute(ops.From(s, columns, m, size[1], g), 0, 2, 1)
	out := s.MatMul(s.MatMul(ops.From(s, rows, m, size[0], g), ops.From(s, cells, m, g, g)), across)
	return s.To(s.Reshape(out, m, 1, size[0], size[1]), d)
}

// fillUpsamplingWeights writes the linear interpolation weights [size Grid] along one axis to out.
// The grid is stretched over the image plus one cell, and cropped at an offset of shift, in [0, 1),
// times the cell size.
func (r RISE) fillUpsamplingWeights(out []float32, size int64, shift float64) {
	cell := (size + r.Grid - 1) / r.Grid
	start := math.Floor(shift * float64(cell))
	scale := float64(r.Grid) / float64((r.Grid+1)*cell)
	for i := range size {
		at := (start+float64(i)+.5)*scale - .5
		low := math.Floor(at)
		for k, weight := range [2]float64{1 - (at - low), at - low} {
			to := min(max(int64(low)+int64(k), 0), r.Grid-1)
			out[i*r.Grid+to] += float32(weight)
		}
	}
}
