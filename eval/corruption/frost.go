package corruption

import "math"

// frost lays ice over the picture. ImageNet-C takes photographs of frozen windows; here it is drawn, about as bright and uneven as those.
func frost(p picture, level int, r *stream) (picture, error) {
	c := [...][2]float64{{1, .4}, {.8, .6}, {.7, .7}, {.65, .7}, {.6, .75}, {1, .2}, {1, .3}, {.9, .4}, {.85, .4}, {.75, .45}}[level]
	for i, v := range ice(p.side, r).v {
		for k, tint := range [3]float64{.87, 1, 1.07} {
			p.v[3*i+k] = c[0]*p.v[3*i+k] + c[1]*clip(tint*v)
		}
	}
	return p, nil
}

// ice is a layer of uneven thickness with feathers on it: stems with branches to both sides, at the 60 degrees of ice.
func ice(side int, r *stream) picture {
	const feathers, pairs = 24, 10
	thick, out, layer := r.between(.35, .75), blank(side, 1), plasma(side, 1.5, r)
	for range feathers {
		y, x, angle := r.float(), r.float(), r.between(0, 2*math.Pi)
		long, bright := r.between(.15, .45), r.between(.4, 1)
		sin, cos := math.Sincos(angle)
		out.needle([4]float64{y, x, y + long*sin, x + long*cos}, bright)
		for i := range pairs {
			at := (float64(i) + .5) / pairs
			for _, turn := range [2]float64{-math.Pi / 3, math.Pi / 3} {
				branch := .5 * long * (1 - at) * r.between(.5, 1)
				sin2, cos2 := math.Sincos(angle + turn)
				from := [2]float64{y + at*long*sin, x + at*long*cos}
				out.needle([4]float64{from[0], from[1], from[0] + branch*sin2, from[1] + branch*cos2}, bright*r.between(.5, 1))
			}
		}
	}
	for i, v := range layer.v {
		out.v[i] = thick + .4*(v-.5) + .4*out.v[i]
	}
	return out
}

// needle draws a line between two points, y and x in sides of the picture, which is brightest in its middle and fades over its width.
func (p picture) needle(line [4]float64, bright float64) {
	n := float64(p.side)
	y0, x0, y1, x1 := line[0]*n, line[1]*n, line[2]*n, line[3]*n
	width := max(1.8*(n/reference), 1)
	dy, dx := y1-y0, x1-x0
	square := max(dy*dy+dx*dx, 1e-9)
	for y := max(int(math.Floor(min(y0, y1)-width)), 0); y < p.side && float64(y) < max(y0, y1)+width; y++ {
		for x := max(int(math.Floor(min(x0, x1)-width)), 0); x < p.side && float64(x) < max(x0, x1)+width; x++ {
			ey, ex := float64(y)-y0, float64(x)-x0
			t := clip((ey*dy + ex*dx) / square)
			far := math.Hypot(ey-t*dy, ex-t*dx)
			i := y*p.side + x
			p.v[i] = max(p.v[i], bright*(1-far/width))
		}
	}
}
