package explain

import (
	"math"
	"slices"
)

// Legend: H height, W width. A map is H x W values in row-major order; an image is H x W x 3 RGB
// bytes.

// clipQuantile is the quantile at which a map's colours saturate, so that a few outliers do not
// darken the rest.
const clipQuantile = .995

// Heatmap renders a map as a heatmap, from black at its minimum through purple and orange to pale
// yellow.
func Heatmap(m []float32) []byte {
	out := make([]byte, 0, 3*len(m))
	for _, v := range normalizeMap(m) {
		r, g, b := colormap(v)
		out = append(out, r, g, b)
	}
	return out
}

// Blend renders a map over a greyscale copy of an image. The opacity increases with the map's
// value.
func Blend(image []byte, m []float32) []byte {
	out := make([]byte, len(image))
	for i, v := range normalizeMap(m) {
		r, g, b := colormap(v)
		alpha := .15 + .6*v
		gray := .7 * luminance(image[3*i:])
		for c, h := range [3]byte{r, g, b} {
			out[3*i+c] = byte((1-alpha)*gray + alpha*float64(h) + .5)
		}
	}
	return out
}

// RedOverlay renders the overlay of the course's reference implementation: the image, tinted red where the map exceeds
// twice its mean.
func RedOverlay(image []byte, m []float32) []byte {
	var sum float64
	for _, v := range m {
		sum += float64(v)
	}
	limit := 2 * sum / float64(len(m))
	out := slices.Clone(image)
	for i, v := range m {
		if float64(v) > limit {
			out[3*i] = 255
			out[3*i+1] /= 3
			out[3*i+2] /= 3
		}
	}
	return out
}

// normalizeMap scales a map to [0, 1]. A constant or non-finite map becomes 0.
func normalizeMap(m []float32) []float64 {
	sorted := slices.Clone(m)
	slices.Sort(sorted) // NaN first
	out := make([]float64, len(m))
	if len(m) == 0 {
		return out
	}
	low := float64(sorted[0])
	high := float64(sorted[int(clipQuantile*float64(len(m)-1))])
	if span := high - low; span > 0 && !math.IsInf(span, 0) {
		for i, v := range m {
			out[i] = min((float64(v)-low)/span, 1)
		}
	}
	return out
}

func luminance(rgb []byte) float64 {
	return .299*float64(rgb[0]) + .587*float64(rgb[1]) + .114*float64(rgb[2])
}

// colormap returns the colour of v in [0, 1]. Its luminance increases monotonically, so it also
// works in greyscale.
func colormap(v float64) (r, g, b byte) {
	stops := [...][3]float64{{0, 0, 4}, {60, 15, 112}, {140, 41, 129}, {222, 73, 104}, {254, 159, 109}, {252, 253, 191}}
	at := v * float64(len(stops)-1)
	i := min(int(at), len(stops)-2)
	f := at - float64(i)
	mix := func(c int) byte { return byte(stops[i][c]*(1-f) + stops[i+1][c]*f + .5) }
	return mix(0), mix(1), mix(2)
}
