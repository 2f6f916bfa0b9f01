package corruption

import (
	"bytes"
	"image"
	"image/jpeg"

	"mp/ops/pixel"
)

// pixelate makes the picture smaller and large again, both by boxes.
func pixelate(p picture, level int, _ *stream) (picture, error) {
	share := [...]float64{.6, .5, .4, .3, .25, .95, .9, .85, .75, .65}[level]
	small := max(int(float64(p.side)*share), 1)
	return p.along(boxes(p.side, small)).along(boxes(small, p.side)), nil
}

func jpegCompression(p picture, level int, _ *stream) (picture, error) {
	quality := [...]int{25, 18, 15, 10, 7, 80, 65, 58, 50, 40}[level]
	m := image.NewRGBA(image.Rect(0, 0, p.side, p.side))
	for i, b := range p.bytes() {
		m.Pix[i/3*4+i%3] = b
	}
	var file bytes.Buffer
	if err := jpeg.Encode(&file, m, &jpeg.Options{Quality: quality}); err != nil {
		return p, err
	}
	back, err := pixel.DecodeAny(file.Bytes())
	if err != nil {
		return p, err
	}
	return fromBytes(back.Pix, p.side), nil
}

// elasticTransform moves three points at random, and everything with them, and then each pixel by a field of smooth noise.
func elasticTransform(p picture, level int, r *stream) (picture, error) {
	c := [...]struct{ far, smooth, corners float64 }{
		{488, 170.8, 24.4}, {488, 19.52, 48.8}, {12.2, 2.44, 4.88}, {17.08, 2.44, 4.88}, {29.28, 2.44, 4.88},
		{0, 1, 2.56}, {1.6, 6.4, 2.24}, {2.56, 1.92, 1.92}, {3.2, 1.28, 1.6}, {3.2, .96, .96},
	}[level]
	middle, third := float64(p.side/2), float64(p.side/3)
	from := [3][2]float64{{middle + third, middle + third}, {middle + third, middle - third}, {middle - third, middle - third}} // x and y
	to := from
	for i := range to {
		for k := range 2 {
			to[i][k] += r.between(-c.corners, c.corners) * p.unit()
		}
	}
	back := affine(to, from)
	moved := blank(p.side, p.channels)
	for i := range p.side * p.side {
		x, y := float64(i%p.side), float64(i/p.side)
		p.at(back[1][0]*x+back[1][1]*y+back[1][2], back[0][0]*x+back[0][1]*y+back[0][2], mirror, moved.v[i*p.channels:][:p.channels])
	}
	dx, dy := p.drift(c.far, c.smooth, r), p.drift(c.far, c.smooth, r)
	out := blank(p.side, p.channels)
	for i := range p.side * p.side {
		moved.at(float64(i/p.side)+dy.v[i], float64(i%p.side)+dx.v[i], reflect, out.v[i*p.channels:][:p.channels])
	}
	return out, nil
}

// drift is by how much each pixel moves along an axis. The mean of fewer numbers varies more, so that the distance shrinks twice with the
// picture.
func (p picture) drift(far, smooth float64, r *stream) picture {
	noise := blank(p.side, 1)
	for i := range noise.v {
		noise.v[i] = r.between(-1, 1) * far * p.unit() * p.unit()
	}
	smooth *= p.unit()
	return noise.along(gaussian(p.side, smooth, reachOf(smooth, 3), reflect))
}

// affine returns the matrix that takes three points to three others: for each coordinate the factors of x, y and 1.
func affine(from, to [3][2]float64) (m [2][3]float64) {
	ax, ay := from[1][0]-from[0][0], from[1][1]-from[0][1]
	bx, by := from[2][0]-from[0][0], from[2][1]-from[0][1]
	area := ax*by - ay*bx
	for k := range 2 {
		a, b := to[1][k]-to[0][k], to[2][k]-to[0][k]
		m[k][0], m[k][1] = (a*by-b*ay)/area, (b*ax-a*bx)/area
		m[k][2] = to[0][k] - m[k][0]*from[0][0] - m[k][1]*from[0][1]
	}
	return m
}
