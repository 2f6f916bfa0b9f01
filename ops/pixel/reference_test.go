package pixel

import "math"

// This file has naive Go references for the code in csrc. They compute one pixel at a time with the
// integer arithmetic documented in Warp, and must be bit-identical to the C++ code.

// referenceWarp applies a Warp to one record.
type referenceWarp struct {
	record []byte
	size   int
	w      Warp
	counts [3][256]int // histogram of the record
	mean   int         // mean grey level of the record
}

func newReferenceWarp(record []byte, side int, w Warp) referenceWarp {
	t := referenceWarp{record: record, size: side, w: w}
	var sum [3]int
	for i, v := range record {
		t.counts[i%3][v]++
		sum[i%3] += int(v)
	}
	n := side * side * 1000
	t.mean = (299*sum[0] + 587*sum[1] + 114*sum[2] + n/2) / n
	return t
}

// source returns pixel (x, y) of the record, after padding and sharpening.
func (t *referenceWarp) source(x, y int) [3]int {
	if outside := min(x, y) < 0 || max(x, y) >= t.size; outside && t.w.Border == Fill {
		return [3]int{int(t.w.Fill[0]), int(t.w.Fill[1]), int(t.w.Fill[2])}
	}
	if t.w.Border == Reflect {
		mirror := func(i int) int { return min(max(i, -i), 2*(t.size-1)-i) }
		x, y = mirror(x), mirror(y)
	}
	x, y = min(max(x, 0), t.size-1), min(max(y, 0), t.size-1)
	at := func(x, y, c int) int { return int(t.record[(y*t.size+x)*3+c]) }
	var v [3]int
	for c := range v {
		v[c] = at(x, y, c)
		if isInterior := min(x, y) > 0 && max(x, y) < t.size-1; isInterior && t.w.Steps&Sharpen != 0 {
			sum := 0
			for dy := -1; dy <= 1; dy++ {
				for dx := -1; dx <= 1; dx++ {
					k := 1
					if dx == 0 && dy == 0 {
						k = 5
					}
					sum += k * at(x+dx, y+dy, c)
				}
			}
			smooth := int(math.Floor(float64(sum)/13 + 0.5))
			v[c] = clip(int(math.Floor(float64(smooth) + float64(t.w.Sharpness)/SharpenOne*float64(v[c]-smooth) + 0.5)))
		}
	}
	return v
}

func clip(v int) int { return min(max(v, 0), 255) }

// interpolationWeights returns the interpolation weights of pixels first, first+1, ... for a sample at the Q11
// fraction f after pixel 0.
func interpolationWeights(method Interpolation, f int) (first int, w []int) {
	if method == Bilinear {
		return 0, []int{2048 - f, f}
	}
	cubic := func(x float64) int { // a = -3/4, for 0 <= x <= 2
		const a = -0.75
		if x > 1 {
			return int(math.Round(2048 * (((x-5)*x+8)*x - 4) * a))
		}
		return int(math.Floor(2048*(((a+2)*x-(a+3))*x*x+1) + 0.5))
	}
	x := float64(f) / 2048
	w = []int{cubic(1 + x), cubic(x), cubic(1 - x), 0}
	w[3] = 2048 - w[0] - w[1] - w[2]
	return -1, w
}

func (t *referenceWarp) sample(u, v int) [3]int {
	if t.w.Interpolation == Nearest {
		return t.source((u+One/2)>>20, (v+One/2)>>20)
	}
	if t.w.Interpolation > Bicubic {
		return t.smooth(u, v)
	}
	fx, wx := interpolationWeights(t.w.Interpolation, u>>9&2047)
	fy, wy := interpolationWeights(t.w.Interpolation, v>>9&2047)
	var sum [3]int
	for j := range wy {
		for i := range wx {
			tap := t.source(u>>20+fx+i, v>>20+fy+j)
			for c := range sum {
				sum[c] += wx[i] * wy[j] * tap[c]
			}
		}
	}
	for c := range sum {
		sum[c] = clip((sum[c] + 1<<21) >> 22)
	}
	return sum
}

// filter returns the antialiasing weights of the pixels around centre, for one row of the map.
func (t *referenceWarp) filter(along []int32, center int) map[int]int {
	width, cubic := int(max(One, along[0], -along[0], along[1], -along[1])), t.w.Interpolation == SmoothBicubic
	all := map[int]int{}
	for at := (center - 2*width) >> 20; at*One <= center+2*width; at++ {
		switch x := float64(max(at*One-center, center-at*One)*(One*One/width)>>29) / 2048; {
		case !cubic && x < 1 && max(at*One-center, center-at*One) <= width:
			all[at] = int(2048 * (1 - x))
		case cubic && x < 1:
			all[at] = int(math.Floor(2048*((1.5*x-2.5)*x*x+1) + 0.5))
		case cubic && x < 2:
			all[at] = int(math.Floor(2048*(((x-5)*x+8)*x-4)*-0.5 + 0.5))
		}
		if !cubic && center-at*One == width { // the support is open on the left
			delete(all, at)
		}
	}
	return all
}

func (t *referenceWarp) smooth(u, v int) (sum [3]int) {
	total, across := 0, t.filter(t.w.Map[:2], u)
	for y, wy := range t.filter(t.w.Map[3:5], v) {
		for x, wx := range across {
			total += wx * wy
			for c, value := range t.source(x, y) {
				sum[c] += wx * wy * value
			}
		}
	}
	for c := range sum {
		sum[c] = clip((sum[c] + total/2) / total)
	}
	return sum
}

func (t *referenceWarp) tone(v, c int) int {
	switch t.w.Tone {
	case Posterize:
		return v >> (8 - t.w.ToneLevel) << (8 - t.w.ToneLevel)
	case Solarize:
		if v >= int(t.w.ToneLevel) {
			return 255 - v
		}
	case Autocontrast:
		n := t.counts[c]
		low, high := 0, 255
		for low < 255 && n[low] == 0 {
			low++
		}
		for high > 0 && n[high] == 0 {
			high--
		}
		if high > low {
			return clip(int(math.Trunc(float64((v-low)*255) / float64(high-low))))
		}
	case Equalize:
		n := t.counts[c]
		last, sum := 0, 0
		for i, k := range n {
			if k > 0 {
				last = i
			}
			sum += k
		}
		if step := (sum - n[last]) / 255; step > 0 {
			below := step / 2
			for i := range v {
				below += n[i]
			}
			return clip(below / step)
		}
	}
	return v
}

// pixel returns an output pixel before mixing.
func (t *referenceWarp) pixel(x, y int) [3]int {
	w := t.w
	if w.Steps&EraseArea != 0 && boxContains(w.Erase, x, y) {
		return [3]int{int(w.EraseRGB[0]), int(w.EraseRGB[1]), int(w.EraseRGB[2])}
	}
	m := w.Map
	v := t.sample(int(m[0])*x+int(m[1])*y+int(m[2]), int(m[3])*x+int(m[4])*y+int(m[5]))
	if w.Steps&Gain != 0 {
		for c := range v {
			v[c] = min(255, int(float64(v[c])*float64(w.Gain[c])/GainOne))
		}
	}
	if w.Steps&ByMatrix != 0 {
		var to [3]int
		for c := range to {
			k := w.Matrix[4*c:]
			sum := int(k[0])*v[0] + int(k[1])*v[1] + int(k[2])*v[2] + int(k[3])*t.mean
			to[c] = clip(int(math.Floor(float64(sum)/MatrixOne + 0.5)))
		}
		v = to
	}
	for c := range v {
		v[c] = t.tone(v[c], c)
	}
	return v
}

func boxContains(b Box, x, y int) bool {
	inColumns := x >= int(b.X0) && x < int(b.X1)
	return inColumns && y >= int(b.Y0) && y < int(b.Y1)
}

// referenceGather is the reference for Gather. It returns NHWC values.
func referenceGather(records []byte, index []int32, warps []Warp, spec OutSpec) []float32 {
	out := make([]float32, 0, len(index)*spec.Size*spec.Size*3)
	warpAt := func(i int) referenceWarp {
		return newReferenceWarp(records[int(index[i])*spec.RecordBytes():][:spec.RecordBytes()], spec.InputSize(), warps[i])
	}
	for i := range index {
		own, partner := warpAt(i), warpAt(int(warps[i].Partner))
		for y := range spec.Size {
			for x := range spec.Size {
				v := own.pixel(x, y)
				f := [3]float64{float64(v[0]), float64(v[1]), float64(v[2])}
				switch {
				case warps[i].Mix == Blend:
					o := partner.pixel(x, y)
					weight := float64(warps[i].MixWeight) / GainOne
					for c := range f {
						f[c] = f[c]*weight + float64(o[c])*(1-weight)
					}
				case warps[i].Mix == Paste && boxContains(warps[i].Paste, x, y):
					o := partner.pixel(x, y)
					f = [3]float64{float64(o[0]), float64(o[1]), float64(o[2])}
				}
				for c := range f {
					mean := float32(float64(spec.Mean[c]) * 255)
					scale := float32(1 / (float64(spec.Std[c]) * 255))
					out = append(out, (float32(f[c])-mean)*scale)
				}
			}
		}
	}
	return out
}

// bf16 rounds to the nearest bfloat16, ties to even, by comparing both neighbours.
func bf16(f float32) uint16 {
	down := math.Float32bits(f) >> 16
	low := math.Float32frombits(down << 16)
	high := math.Float32frombits((down + 1) << 16)
	a, b := math.Abs(float64(f)-float64(low)), math.Abs(float64(high)-float64(f))
	if a < b || a == b && down&1 == 0 {
		return uint16(down)
	}
	return uint16(down + 1)
}

// referenceResize is OpenCV's resize in floating point.
func referenceResize(m Image, w, h int, method Interpolation) []float64 {
	axis := func(i, from, to int) (first int, weights []float64) {
		scale := float64(from) / float64(to)
		if method == Nearest {
			// OpenCV breaks ties between two pixels by stepping in units of 1/65536 pixel.
			step := (2*(from<<16)/to + 1) / 2
			return min((step*i+step/2-from%2)>>16, from-1), []float64{1}
		}
		at := (float64(i)+0.5)*scale - 0.5
		first = int(math.Floor(at))
		f := at - math.Floor(at)
		if method == Bilinear {
			return first, []float64{1 - f, f}
		}
		const a = -0.75
		near := func(x float64) float64 { return ((a+2)*x-(a+3))*x*x + 1 }
		far := func(x float64) float64 { return ((a*x-5*a)*x+8*a)*x - 4*a }
		return first - 1, []float64{far(1 + f), near(f), near(1 - f), far(2 - f)}
	}
	var out []float64
	for y := range h {
		fy, wy := axis(y, m.H, h)
		for x := range w {
			fx, wx := axis(x, m.W, w)
			for c := range 3 {
				sum := 0.0
				for j := range wy {
					for i := range wx {
						px, py := min(max(fx+i, 0), m.W-1), min(max(fy+j, 0), m.H-1)
						sum += wx[i] * wy[j] * float64(m.Pix[(py*m.W+px)*3+c])
					}
				}
				out = append(out, min(max(sum, 0), 255))
			}
		}
	}
	return out
}
