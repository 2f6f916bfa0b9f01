package corruption

import "math"

func gaussianBlur(p picture, level int, _ *stream) (picture, error) {
	return p.smooth([...]float64{1, 2, 3, 4, 6, .4, .6, .7, .8, 1}[level] * p.unit()), nil
}

// smooth blurs colours normally.
func (p picture) smooth(sigma float64) picture {
	return p.along(gaussian(p.side, sigma, reachOf(sigma, 4), nearest))
}

func defocusBlur(p picture, level int, _ *stream) (picture, error) {
	c := [...]struct {
		radius float64
		soft   float64 // deviation by which the disc's rim is blurred
	}{{3, .1}, {4, .5}, {6, .5}, {8, .5}, {10, .5}, {.3, .4}, {.4, .5}, {.5, .6}, {1, .2}, {1.5, .1}}[level]
	return p.convolved(disc(c.radius, c.soft, p.unit()), mirror), nil
}

// disc is what a lens out of focus makes of a point, in pixels of a unit.
func disc(radius, soft, unit float64) []tap {
	reach, rim := max(int(radius), 8), 1
	if radius > 8 {
		rim = 2
	}
	k := blank(2*reach+1, 1)
	for i := range k.v {
		if y, x := i/k.side-reach, i%k.side-reach; float64(x*x+y*y) <= radius*radius {
			k.v[i] = 1
		}
	}
	k = k.along(gaussian(k.side, soft, rim, mirror))
	if unit != 1 {
		k = k.along(shrunk(k.side, unit))
	}
	sum := 0.
	for _, v := range k.v {
		sum += v
	}
	var taps []tap
	for i, v := range k.v {
		if v > 1e-9*sum {
			taps = append(taps, tap{i/k.side - k.side/2, i%k.side - k.side/2, v / sum})
		}
	}
	return taps
}

// glassBlur gives each pixel the colour of a random neighbour, between two normal blurs.
func glassBlur(p picture, level int, r *stream) (picture, error) {
	c := [...]struct {
		sigma float64
		far   float64
		times int
	}{{.7, 1, 2}, {.9, 2, 1}, {1, 2, 3}, {1.1, 3, 2}, {1.5, 4, 2}, {.05, 1, 1}, {.25, 1, 1}, {.4, 1, 1}, {.25, 1, 2}, {.4, 1, 2}}[level]
	p = p.smooth(c.sigma * p.unit())
	far := max(int(math.Round(c.far*p.unit())), 1)
	for range c.times {
		for y := p.side - far; y > far; y-- { // neighbours may have changed before, as in the published images
			for x := p.side - far; x > far; x-- {
				dx, dy := int(r.float()*float64(2*far))-far, int(r.float()*float64(2*far))-far
				copy(p.v[3*(y*p.side+x):][:3], p.v[3*((y+dy)*p.side+x+dx):][:3])
			}
		}
	}
	return p.smooth(c.sigma * p.unit()), nil
}

func motionBlur(p picture, level int, r *stream) (picture, error) {
	c := [...][2]float64{{10, 3}, {15, 5}, {15, 8}, {15, 12}, {20, 15}, {6, 1}, {6, 1.5}, {6, 2}, {8, 2}, {9, 2.5}}[level]
	return p.moved(c[0], c[1], r.between(-45, 45)), nil
}

// moved blurs along a line from each pixel, at an angle in degrees, as ImageMagick does: half a normal distribution over twice the radius.
func (p picture) moved(radius, sigma, angle float64) picture {
	radius, sigma = math.Ceil(radius*p.unit()), sigma*p.unit()
	sin, cos := math.Sincos(angle * math.Pi / 180)
	taps, sum := make([]tap, 2*int(radius)+1), 0.
	for i := range taps {
		d := float64(i)
		w := math.Exp(-d * d / (2 * sigma * sigma))
		taps[i] = tap{int(math.Ceil(d*sin - .5)), int(math.Ceil(d*cos - .5)), w}
		sum += w
	}
	for i := range taps {
		taps[i].weight /= sum
	}
	return p.convolved(taps, nearest)
}

// zoomBlur is the mean of the picture and more and more enlarged copies of it.
func zoomBlur(p picture, level int, _ *stream) (picture, error) {
	const step = float64(1.01) - 1 // as in numpy.arange; its last bit decides how 32.5 pixels are rounded
	c := [...]struct {
		step  float64
		times int
	}{{.01, 12}, {.01, 16}, {.02, 11}, {.02, 13}, {.03, 11}, {step, 7}, {step, 12}, {step, 16}, {step, 21}, {step, 26}}[level]
	out := blank(p.side, p.channels)
	copy(out.v, p.v)
	for i := range c.times {
		for j, v := range p.along(enlarged(p.side, 1+float64(i)*c.step)).v {
			out.v[j] += v
		}
	}
	for i := range out.v {
		out.v[i] /= float64(c.times + 1)
	}
	return out, nil
}
