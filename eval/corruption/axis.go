package corruption

import "math"

// axis says how each element of a line is made of the elements of another line: blurs and changes of size are two of these, one for
// the rows and one for the columns.
type axis []span

// span are the weights of elements that follow one another.
type span struct {
	from    int
	weights []float64
}

// along applies an axis to the rows and the columns of a picture.
func (p picture) along(a axis) picture {
	row := p.side * p.channels
	tall := make([]float64, len(a)*row)
	for y, s := range a {
		to := tall[y*row : (y+1)*row]
		for k, w := range s.weights {
			for i, v := range p.v[(s.from+k)*row:][:len(to)] {
				to[i] += w * v
			}
		}
	}
	out := blank(len(a), p.channels)
	for y := range a {
		from := tall[y*row : (y+1)*row]
		for x, s := range a {
			to := out.v[(y*len(a)+x)*p.channels:][:p.channels]
			for k, w := range s.weights {
				for c, v := range from[(s.from+k)*p.channels:][:len(to)] {
					to[c] += w * v
				}
			}
		}
	}
	return out
}

// gaussian is a normal blur of n elements, cut off after so many.
func gaussian(n int, sigma float64, reach int, beyond edge) axis {
	kernel, sum := make([]float64, 2*reach+1), 0.
	for i := range kernel {
		d := float64(i-reach) / sigma
		kernel[i] = math.Exp(-d * d / 2)
		sum += kernel[i]
	}
	out, line := make(axis, n), make([]float64, n)
	for i := range out {
		clear(line)
		first, last := n-1, 0
		for k, w := range kernel {
			j := beyond(i+k-reach, n)
			line[j] += w / sum
			first, last = min(first, j), max(last, j)
		}
		out[i] = span{first, append([]float64(nil), line[first:last+1]...)}
	}
	return out
}

// reachOf is where a normal blur is cut off, at so many deviations.
func reachOf(sigma, deviations float64) int { return int(deviations*sigma + .5) }

// enlarged shows the middle of n elements, enlarged so many times by linear interpolation between the first and the last.
func enlarged(n int, times float64) axis {
	part := int(math.Ceil(float64(n) / times))
	first := (n - part) / 2
	whole := int(math.RoundToEven(float64(part) * times))
	skip := (whole - n) / 2
	out := make(axis, n)
	for i := range out {
		at := float64(i+skip) * float64(part-1) / float64(max(whole-1, 1))
		low := min(int(at), max(part-2, 0))
		f := at - float64(low)
		out[i] = span{first + low, []float64{1 - f, f}}
		if part == 1 {
			out[i].weights = []float64{1}
		}
	}
	return out
}

// boxes makes m elements of n: each is the mean of those whose middle it covers.
func boxes(n, m int) axis {
	scale := float64(n) / float64(m)
	half := max(scale, 1) / 2
	out := make(axis, m)
	for i := range out {
		centre := (float64(i) + .5) * scale
		from, to := max(int(centre-half+.5), 0), min(int(centre+half+.5), n)
		s := span{from: from}
		for range to - from {
			s.weights = append(s.weights, 1/float64(to-from))
		}
		out[i] = s
	}
	return out
}

// shrunk makes a line about its middle element as it is in pixels that are 1/unit times as large: each element is a pixel's share.
func shrunk(n int, unit float64) axis {
	reach := n / 2
	small := int(math.Ceil((float64(reach)+.5)*unit - .5))
	out := make(axis, 2*small+1)
	for i := range out {
		from, to := (float64(i-small)-.5)/unit, (float64(i-small)+.5)/unit
		s := span{from: min(max(int(math.Floor(from+.5))+reach, 0), n-1)}
		for j := s.from; j < n && float64(j-reach)-.5 < to; j++ {
			s.weights = append(s.weights, max(min(to, float64(j-reach)+.5)-max(from, float64(j-reach)-.5), 0))
		}
		out[i] = s
	}
	return out
}
