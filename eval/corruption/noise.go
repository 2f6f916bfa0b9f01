package corruption

import (
	"math"
	"sort"
)

func gaussianNoise(p picture, level int, r *stream) (picture, error) {
	deviation := [...]float64{.08, .12, .18, .26, .38, .04, .06, .08, .09, .1}[level]
	for i := range p.v {
		p.v[i] += deviation * r.normal()
	}
	return p, nil
}

// speckleNoise is normal noise in proportion to the value.
func speckleNoise(p picture, level int, r *stream) (picture, error) {
	deviation := [...]float64{.15, .2, .35, .45, .6, .06, .1, .12, .16, .2}[level]
	for i, v := range p.v {
		p.v[i] += v * deviation * r.normal()
	}
	return p, nil
}

// shotNoise counts photons, a Poisson number of them.
func shotNoise(p picture, level int, r *stream) (picture, error) {
	photons := [...]float64{60, 25, 12, 5, 3, 500, 250, 100, 75, 50}[level] // of a white value
	sums := map[float64][]float64{}                                         // by value, of which there are 256: probabilities of at most 0, 1, 2 ... photons
	for i, v := range p.v {
		at, ok := sums[v]
		if !ok {
			at = poisson(v * photons)
			sums[v] = at
		}
		p.v[i] = float64(sort.SearchFloat64s(at, r.float())) / photons
	}
	return p, nil
}

// poisson returns the probabilities of at most 0, 1, 2 ... events where a number are expected, up to all but certainty.
func poisson(expected float64) []float64 {
	one := math.Exp(-expected)
	sum := one
	out := []float64{sum}
	for k := 1.; sum < 1 && (one > 1e-18 || k < expected); k++ {
		one *= expected / k
		sum += one
		out = append(out, sum)
	}
	return out
}

func impulseNoise(p picture, level int, r *stream) (picture, error) {
	share := [...]float64{.03, .06, .09, .17, .27, .01, .02, .03, .05, .07}[level]
	for i := range p.v {
		switch u := r.float(); {
		case u < share/2:
			p.v[i] = 0
		case u < share:
			p.v[i] = 1
		}
	}
	return p, nil
}
