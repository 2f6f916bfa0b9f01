package corruption

import (
	"math"
	"sort"
)

func gaussianNoise(img floatImage, severityIndex int, rng *generator) (floatImage, error) {
	deviation := [...]float64{.08, .12, .18, .26, .38, .04, .06, .08, .09, .1}[severityIndex]
	for i := range img.v {
		img.v[i] += deviation * rng.normal()
	}
	return img, nil
}

// speckleNoise adds Gaussian noise that is proportional to the pixel value.
func speckleNoise(img floatImage, severityIndex int, rng *generator) (floatImage, error) {
	deviation := [...]float64{.15, .2, .35, .45, .6, .06, .1, .12, .16, .2}[severityIndex]
	for i, v := range img.v {
		img.v[i] += v * deviation * rng.normal()
	}
	return img, nil
}

// shotNoise replaces each value with a Poisson-distributed photon count.
func shotNoise(img floatImage, severityIndex int, rng *generator) (floatImage, error) {
	photons := [...]float64{60, 25, 12, 5, 3, 500, 250, 100, 75, 50}[severityIndex] // expected count for the value 1
	cdfs := map[float64][]float64{}                                                 // cached by pixel value, of which there are 256
	for i, v := range img.v {
		cdf, ok := cdfs[v]
		if !ok {
			cdf = poissonCDF(v * photons)
			cdfs[v] = cdf
		}
		img.v[i] = float64(sort.SearchFloat64s(cdf, rng.float())) / photons
	}
	return img, nil
}

// poissonCDF returns the Poisson distribution's cumulative probabilities for 0, 1, 2 ... events,
// until the rest is negligible.
func poissonCDF(expected float64) []float64 {
	pmf := math.Exp(-expected)
	sum := pmf
	out := []float64{sum}
	for k := 1.; sum < 1 && (pmf > 1e-18 || k < expected); k++ {
		pmf *= expected / k
		sum += pmf
		out = append(out, sum)
	}
	return out
}

// impulseNoise sets a random fraction of the values to 0 or 1.
func impulseNoise(img floatImage, severityIndex int, rng *generator) (floatImage, error) {
	fraction := [...]float64{.03, .06, .09, .17, .27, .01, .02, .03, .05, .07}[severityIndex]
	for i := range img.v {
		switch u := rng.float(); {
		case u < fraction/2:
			img.v[i] = 0
		case u < fraction:
			img.v[i] = 1
		}
	}
	return img, nil
}
