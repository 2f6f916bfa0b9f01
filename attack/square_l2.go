package attack

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file implements the Square attack in l2 (Andriushchenko et al., "Square Attack: a query-efficient black-box
// adversarial attack via random search", 2020, algorithm 3) and in l1 (Croce & Hein, "Mind the Box", 2021). Each
// query moves perturbation mass (its l1 norm, or squared l2 norm) from one square window to another, where it forms a
// "bump": two adjacent pyramids of opposite sign.

// bumpPattern returns a size x size bump of unit norm, optionally transposed.
func bumpPattern(norm Norm, size int, transpose bool) []float64 {
	v := make([]float64, size*size)
	half := size / 2
	for _, pyramid := range []struct {
		from, rows int
		sign       float64
	}{{0, half, 1}, {half, size - half, -1}} {
		p := pyramidPattern(norm, pyramid.rows, size)
		for i, x := range p {
			v[pyramid.from*size+i] = pyramid.sign * x
		}
	}
	normalize(norm, v)
	if transpose {
		t := make([]float64, len(v))
		for i := range size {
			for j := range size {
				t[j*size+i] = v[i*size+j]
			}
		}
		return t
	}
	return v
}

// pyramidPattern returns rows x columns values of unit norm that decrease from the centre. It is a
// sum of concentric squares of height 1/k², or 1/k⁴ in l1.
func pyramidPattern(norm Norm, rows, columns int) []float64 {
	v := make([]float64, rows*columns)
	rc, cc := rows/2+1, columns/2+1
	top := rc - 1
	left := cc - 1
	for k := range max(rc, cc) {
		height := 1 / float64((k+1)*(k+1))
		if norm == L1 {
			height *= height
		}
		for i := max(top, 0); i < min(top+2*k+1, rows); i++ {
			for j := max(left, 0); j < min(left+2*k+1, columns); j++ {
				v[i*columns+j] += height
			}
		}
		top--
		left--
	}
	normalize(norm, v)
	return v
}

// normalize scales v to unit norm in place, unless it is zero.
func normalize(norm Norm, v []float64) {
	size := vectorNorm(norm, v)
	if size == 0 {
		return
	}
	for i := range v {
		v[i] /= size
	}
}

// vectorNorm returns the l1 or l2 norm of v.
func vectorNorm(norm Norm, v []float64) float64 {
	if norm == L1 {
		sum := 0.0
		for _, x := range v {
			sum += math.Abs(x)
		}
		return sum
	}
	return math.Sqrt(sumOfSquares(v))
}

// initialGrid returns the images of the first query: a five by five grid of bumps with random
// signs, scaled to eps.
func (st *squareState) initialGrid(s *ops.Scope, keys []uint64) torch.Tensor {
	shape := st.active.x.Shape()
	n := int(shape[0])
	c := int(shape[1])
	h := int(shape[2])
	w := int(shape[3])
	size := max(min(h, w)/5, 1)
	v := make([]float64, n*c*h*w)
	for i, key := range keys {
		rng := generator{key: key}
		for top := (h - size*(h/size)) / 2; top+size <= h; top += size {
			for left := (w - size*(w/size)) / 2; left+size <= w; left += size {
				pattern := bumpPattern(st.ball.norm, size, rng.sign() > 0)
				for channel := range c {
					writeWindow(v[(i*c+channel)*h*w:], w, window{top, left, size}, pattern, rng.sign())
				}
			}
		}
	}
	return st.applyAtFullBudget(s, s.To(ops.From(s, v, shape...), dtypeOf(st.active.x)))
}

// applyAtFullBudget adds the perturbation d to the clean images, after scaling it to eps in l2 or
// projecting it onto the ball in l1.
func (st *squareState) applyAtFullBudget(s *ops.Scope, d torch.Tensor) torch.Tensor {
	if st.ball.norm == L1 {
		return st.ball.project(s, s.Add(st.active.x, d), st.active.x)
	}
	return s.Clamp(s.Add(st.active.x, s.Scale(scaleToUnitL2(s, d), st.ball.eps)), 0, 1)
}

// window is a square region of an image.
type window struct{ top, left, size int }

// writeWindow writes scale times pattern into a window of a channel plane of width w.
func writeWindow(plane []float64, w int, win window, pattern []float64, scale float64) {
	for i := range win.size {
		for j := range win.size {
			plane[(win.top+i)*w+win.left+j] = scale * pattern[i*win.size+j]
		}
	}
}

// proposeBumps returns the candidate images of a query. The window size is shared; the positions
// are random per image.
func (st *squareState) proposeBumps(s *ops.Scope, query int) torch.Tensor {
	shape := st.active.x.Shape()
	n := int(shape[0])
	c := int(shape[1])
	h := int(shape[2])
	w := int(shape[3])
	windowSize := int(max(st.windowSize(query, int64(min(h, w))), 3))
	windowSize = min(windowSize+1-windowSize%2, h, w)
	delta := ops.Values[float64](s, s.Sub(st.x.tensor, st.active.x))
	if s.Err() != nil {
		return torch.Tensor{}
	}
	size := c * h * w
	for i, key := range deriveKeys(st.active.keys, streamSquare, 0, query) {
		st.moveMass(delta[i*size:(i+1)*size], [3]int{c, h, w}, windowSize, &generator{key: key})
	}
	return st.applyAtFullBudget(s, s.To(ops.From(s, delta, int64(n), int64(c), int64(h), int64(w)), dtypeOf(st.active.x)))
}

// moveMass moves the mass of one image's perturbation delta [C H W] from one random window to
// another, in place.
func (st *squareState) moveMass(delta []float64, shape [3]int, windowSize int, rng *generator) {
	c, h, w := shape[0], shape[1], shape[2]
	to := window{rng.intn(h - windowSize), rng.intn(w - windowSize), windowSize}
	from := window{rng.intn(h - windowSize), rng.intn(w - windowSize), windowSize}
	pattern := bumpPattern(st.ball.norm, windowSize, rng.sign() > 0)
	norm := st.ball.norm
	eps := st.ball.eps
	unused := max(mass(norm, eps)-mass(norm, vectorNorm(norm, delta)), 0) / float64(c) // remaining budget per channel

	for channel := range c {
		plane := delta[channel*h*w : (channel+1)*h*w]
		old := to.read(plane, w)
		writeWindow(plane, w, to, pattern, 0)
		// Each channel redistributes its own mass, as in Andriushchenko et al.'s implementation.
		budget := unused + mass(norm, vectorNorm(norm, old)) + mass(norm, vectorNorm(norm, from.read(plane, w)))
		size := math.Sqrt(budget)
		if norm == L1 {
			size = budget * float64(c) // Croce & Hein overshoot and then project
		}

		normalize(norm, old)
		sign := rng.sign()
		for i := range old {
			old[i] += sign * pattern[i]
		}
		normalize(norm, old)
		writeWindow(plane, w, from, pattern, 0)
		writeWindow(plane, w, to, old, size)
	}
}

// mass converts a norm to the quantity that is additive over disjoint parts of a perturbation: the
// l1 norm, or the squared l2 norm.
func mass(norm Norm, size float64) float64 {
	if norm == L1 {
		return size
	}
	return size * size
}

// read returns a copy of the window's values in a channel plane of width w.
func (win window) read(plane []float64, w int) []float64 {
	out := make([]float64, 0, win.size*win.size)
	for i := range win.size {
		row := (win.top+i)*w + win.left
		out = append(out, plane[row:row+win.size]...)
	}
	return out
}

func sumOfSquares(v []float64) float64 {
	sum := 0.0
	for _, x := range v {
		sum += x * x
	}
	return sum
}
