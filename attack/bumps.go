package attack

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// The Square attack in l2 (algorithm 3 of the paper), and in l1 (Croce & Hein, "Mind the Box", 2021), moves mass between windows of the
// change: what one window loses, another gains, in the shape of two pyramids of opposite signs.

// bump is that shape, side x side values of length 1 in a norm; turned turns it by a quarter.
func bump(norm Norm, side int, turned bool) []float64 {
	v := make([]float64, side*side)
	half := side / 2
	for _, part := range []struct {
		from, rows int
		sign       float64
	}{{0, half, 1}, {half, side - half, -1}} {
		p := pyramid(norm, part.rows, side)
		for i, x := range p {
			v[part.from*side+i] = part.sign * x
		}
	}
	normalise(norm, v)
	if turned {
		t := make([]float64, len(v))
		for i := range side {
			for j := range side {
				t[j*side+i] = v[i*side+j]
			}
		}
		return t
	}
	return v
}

// pyramid is rows x columns values that fall from the middle as a sum of squares of reciprocals, in l1 of their fourth powers.
func pyramid(norm Norm, rows, columns int) []float64 {
	v := make([]float64, rows*columns)
	rc, cc := rows/2+1, columns/2+1
	top, left := rc-1, cc-1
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
		top, left = top-1, left-1
	}
	normalise(norm, v)
	return v
}

func normalise(norm Norm, v []float64) {
	long := sizeOf(norm, v)
	if long == 0 {
		return
	}
	for i := range v {
		v[i] /= long
	}
}

// sizeOf is a change's l2 or l1 norm.
func sizeOf(norm Norm, v []float64) float64 {
	if norm == L1 {
		sum := 0.0
		for _, x := range v {
			sum += math.Abs(x)
		}
		return sum
	}
	return math.Sqrt(squares(v))
}

// grid is the first query: five by five bumps of random signs, eps long.
func (k *search) grid(s *ops.Scope, keys []uint64) torch.Tensor {
	shape := k.r.x.Shape()
	n, c, h, w := int(shape[0]), int(shape[1]), int(shape[2]), int(shape[3])
	side := max(min(h, w)/5, 1)
	v := make([]float64, n*c*h*w)
	for i, key := range keys {
		r := stream{key: key}
		for top := (h - side*(h/side)) / 2; top+side <= h; top += side {
			for left := (w - side*(w/side)) / 2; left+side <= w; left += side {
				m := bump(k.ball.norm, side, r.sign() > 0)
				for channel := range c {
					put(v[(i*c+channel)*h*w:], w, window{top, left, side}, m, r.sign())
				}
			}
		}
	}
	return k.spread(s, s.To(ops.From(s, v, shape...), dtypeOf(k.r.x)))
}

// spread adds a change to the images, which uses the whole ball.
func (k *search) spread(s *ops.Scope, d torch.Tensor) torch.Tensor {
	if k.ball.norm == L1 {
		return k.ball.project(s, s.Add(k.r.x, d), k.r.x)
	}
	return s.Clamp(s.Add(k.r.x, s.Scale(unit(s, d), k.ball.eps)), 0, 1)
}

type window struct{ top, left, side int }

// put writes a bump into a plane of width w.
func put(plane []float64, w int, at window, m []float64, sign float64) {
	for i := range at.side {
		for j := range at.side {
			plane[(at.top+i)*w+at.left+j] = sign * m[i*at.side+j]
		}
	}
}

// bumps is one query. The windows are of one size and each image's at its own places.
func (k *search) bumps(s *ops.Scope, query int) torch.Tensor {
	shape := k.r.x.Shape()
	n, c, h, w := int(shape[0]), int(shape[1]), int(shape[2]), int(shape[3])
	side := int(max(k.side(query, int64(min(h, w))), 3))
	side = min(side+1-side%2, h, w)
	delta := ops.Values[float64](s, s.Sub(k.x.t, k.r.x))
	if s.Err() != nil {
		return torch.Tensor{}
	}
	size := c * h * w
	for i, key := range drawn(k.r.keys, drawSquare, 0, query) {
		k.move(delta[i*size:(i+1)*size], [3]int{c, h, w}, side, &stream{key: key})
	}
	return k.spread(s, s.To(ops.From(s, delta, int64(n), int64(c), int64(h), int64(w)), dtypeOf(k.r.x)))
}

// move changes one image's delta [C H W].
func (k *search) move(delta []float64, shape [3]int, side int, r *stream) {
	c, h, w := shape[0], shape[1], shape[2]
	to := window{r.intn(h - side), r.intn(w - side), side}
	from := window{r.intn(h - side), r.intn(w - side), side}
	m := bump(k.ball.norm, side, r.sign() > 0)
	norm, eps := k.ball.norm, k.ball.eps
	unused := max(mass(norm, eps)-mass(norm, sizeOf(norm, delta)), 0) / float64(c) // of the budget, per channel
	for channel := range c {
		plane := delta[channel*h*w : (channel+1)*h*w]
		old := to.cut(plane, w)
		put(plane, w, to, m, 0)
		// Each channel redistributes its own mass, as in Andriushchenko et al.'s implementation.
		budget := unused + mass(norm, sizeOf(norm, old)) + mass(norm, sizeOf(norm, from.cut(plane, w)))
		size := math.Sqrt(budget)
		if norm == L1 {
			size = budget * float64(c) // Croce & Hein overshoot, and project
		}
		normalise(norm, old)
		sign := r.sign()
		for i := range old {
			old[i] += sign * m[i]
		}
		normalise(norm, old)
		put(plane, w, from, m, 0)
		put(plane, w, to, old, size)
	}
}

// mass is what adds up over the disjoint parts of a perturbation: the l1 norm, or the square of the l2 norm.
func mass(norm Norm, size float64) float64 {
	if norm == L1 {
		return size
	}
	return size * size
}

// cut copies what lies in the window of a plane of width w.
func (at window) cut(plane []float64, w int) []float64 {
	out := make([]float64, 0, at.side*at.side)
	for i := range at.side {
		row := (at.top+i)*w + at.left
		out = append(out, plane[row:row+at.side]...)
	}
	return out
}

func squares(v []float64) float64 {
	sum := 0.0
	for _, x := range v {
		sum += x * x
	}
	return sum
}
