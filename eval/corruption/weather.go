package corruption

import "slices"

func snow(p picture, level int, r *stream) (picture, error) {
	c := [...]struct {
		mean, deviation float64 // of the noise that flakes are made of
		flake, least    float64 // size, and the value from which on there is one
		radius, sigma   float64 // of their motion
		clear           float64 // share of the picture that is not whitened
	}{
		{.1, .3, 3, .5, 10, 4, .8}, {.2, .3, 2, .5, 12, 4, .7}, {.55, .3, 4, .9, 12, 8, .7}, {.55, .3, 4.5, .85, 12, 8, .65}, {.55, .3, 2.5, .85, 12, 12, .55},
		{.1, .2, 1, .6, 8, 3, .95}, {.1, .2, 1, .5, 10, 4, .9}, {.15, .3, 1.75, .55, 10, 4, .9}, {.25, .3, 2.25, .6, 12, 6, .85}, {.3, .3, 1.25, .65, 14, 12, .8},
	}[level]
	flakes := blank(p.side, 1)
	for i := range flakes.v {
		flakes.v[i] = c.mean + c.deviation*r.normal()
	}
	flakes = flakes.along(enlarged(p.side, max(c.flake*p.unit(), 1)))
	for i, v := range flakes.v {
		if flakes.v[i] = clip(v); v < c.least {
			flakes.v[i] = 0
		}
	}
	flakes = flakes.moved(c.radius, c.sigma, r.between(-135, -45))
	for i, v := range flakes.v {
		colour := p.v[3*i : 3*i+3]
		white := 1.5*(.299*colour[0]+.587*colour[1]+.114*colour[2]) + .5
		both := v + flakes.v[len(flakes.v)-1-i] // and the same turned by half
		for k, x := range colour {
			colour[k] = c.clear*x + (1-c.clear)*max(x, white) + both
		}
	}
	return p, nil
}

func fog(p picture, level int, r *stream) (picture, error) {
	c := [...][2]float64{{1.5, 2}, {2, 2}, {2.5, 1.7}, {2.5, 1.5}, {3, 1.4}, {.2, 3}, {.5, 3}, {.75, 2.5}, {1, 2}, {1.5, 1.75}}[level]
	thick, brightest := plasma(p.side, c[1], r), slices.Max(p.v)
	for i := range p.v {
		p.v[i] = (p.v[i] + c[0]*thick.v[i/3]) * brightest / (brightest + c[0])
	}
	return p, nil
}

// plasma is a landscape of heights from 0 to 1, by the diamond-square algorithm: each step halves the distance of points and divides the
// deviation from their neighbours' mean by the square of smoothness.
func plasma(side int, smoothness float64, r *stream) picture {
	n := 2
	for n < side {
		n *= 2
	}
	h := make([]float64, n*n)
	at := func(y, x int) float64 { return h[(y+n)%n*n+(x+n)%n] }
	rough := 100.
	for step := n; step >= 2; step /= 2 {
		half := step / 2
		// set gives points a step apart the mean of four neighbours and a deviation.
		set := func(top, left int, around [4][2]int) {
			for y := top; y < n; y += step {
				for x := left; x < n; x += step {
					sum := 0.
					for _, d := range around {
						sum += at(y+d[0], x+d[1])
					}
					h[y*n+x] = sum/4 + rough*r.between(-rough, rough)
				}
			}
		}
		cross := [4][2]int{{-half, 0}, {half, 0}, {0, -half}, {0, half}}
		set(half, half, [4][2]int{{-half, -half}, {-half, half}, {half, -half}, {half, half}})
		set(0, half, cross)
		set(half, 0, cross)
		rough /= smoothness
	}
	low, high := slices.Min(h), slices.Max(h)
	out := blank(side, 1)
	for y := range side {
		for x := range side {
			out.v[y*side+x] = (h[y*n+x] - low) / (high - low)
		}
	}
	return out
}
