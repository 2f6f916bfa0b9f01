package corruption

import "math"

// Legend: H height, W width, both the side of a picture; C channels.

// picture is square: H W C values, 0 to 1 where they are colours.
type picture struct {
	side, channels int
	v              []float64
}

func blank(side, channels int) picture {
	return picture{side, channels, make([]float64, side*side*channels)}
}

func fromBytes(pixels []byte, side int) picture {
	p := blank(side, 3)
	for i, b := range pixels {
		p.v[i] = float64(b) / 255
	}
	return p
}

// bytes rounds the values to 8 bits; what is beyond 0 to 1 is cut off.
func (p picture) bytes() []byte {
	out := make([]byte, len(p.v))
	for i, v := range p.v {
		out[i] = byte(255*clip(v) + .5)
	}
	return out
}

// unit is the length of a pixel of the images for which the constants were chosen.
func (p picture) unit() float64 {
	if p.side == cifarSide {
		return 1
	}
	return float64(p.side) / reference
}

func clip(v float64) float64 { return min(max(v, 0), 1) }

// edge says which of n elements stands for element i, which may lie beyond them.
type edge func(i, n int) int

// nearest repeats the last element: a a a | a b c | c c c.
func nearest(i, n int) int { return min(max(i, 0), n-1) }

// reflect turns back after the last element: c b a | a b c | c b a.
func reflect(i, n int) int {
	i = ((i % (2 * n)) + 2*n) % (2 * n)
	return min(i, 2*n-1-i)
}

// mirror turns back at the last element: c b | a b c | b a.
func mirror(i, n int) int {
	period := 2 * (n - 1)
	i = ((i % period) + period) % period
	return min(i, period-i)
}

// at writes to out the colours at a place between pixels, linearly interpolated.
func (p picture) at(y, x float64, beyond edge, out []float64) {
	top, left := math.Floor(y), math.Floor(x)
	fy, fx := y-top, x-left
	rows := [2]int{beyond(int(top), p.side), beyond(int(top)+1, p.side)}
	columns := [2]int{beyond(int(left), p.side), beyond(int(left)+1, p.side)}
	for c := range out {
		at := func(i, j int) float64 { return p.v[(rows[i]*p.side+columns[j])*p.channels+c] }
		out[c] = (1-fy)*((1-fx)*at(0, 0)+fx*at(0, 1)) + fy*((1-fx)*at(1, 0)+fx*at(1, 1))
	}
}

// tap is a neighbour and what it adds to a pixel.
type tap struct {
	dy, dx int
	weight float64
}

// convolved returns for each pixel the weighted sum of its neighbours.
func (p picture) convolved(taps []tap, beyond edge) picture {
	reach := 0
	for _, t := range taps {
		reach = max(reach, t.dy, -t.dy, t.dx, -t.dx)
	}
	wide := p.side + 2*reach
	padded := make([]float64, wide*wide*p.channels)
	for y := range wide {
		from := p.v[beyond(y-reach, p.side)*p.side*p.channels:]
		to := padded[y*wide*p.channels:]
		for x := range wide {
			copy(to[x*p.channels:(x+1)*p.channels], from[beyond(x-reach, p.side)*p.channels:])
		}
	}
	out := blank(p.side, p.channels)
	row := p.side * p.channels
	for y := range p.side {
		to := out.v[y*row : (y+1)*row]
		for _, t := range taps {
			from := padded[((y+reach+t.dy)*wide+reach+t.dx)*p.channels:][:len(to)]
			for i, v := range from {
				to[i] += t.weight * v
			}
		}
	}
	return out
}
