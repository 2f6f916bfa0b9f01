package attack

import (
	"maps"
	"math"
	"slices"
)

// EpsilonGrid returns the radii that MinimalEpsilon searches: a geometric sequence from maxEps/256 to
// maxEps with eight values per octave, so 9 % apart.
func EpsilonGrid(maxEps float64) []float64 {
	const octaves, perOctave = 8, 8
	out := make([]float64, octaves*perOctave+1)
	for i := range out {
		out[i] = maxEps * math.Exp2(float64(i-octaves*perOctave)/perOctave)
	}
	return out
}

// WithEps returns the named attack's options for another radius. An explicit step size is scaled
// with eps, unless it is a learning rate or that of the course.
func (o Options) WithEps(name string, eps float64) Options {
	if o.StepSize > 0 && !keepsStepSize(name) {
		o.StepSize *= eps / o.Eps
	}
	o.Eps = eps
	return o
}

// MinimalEpsilon finds by bisection, for each of n samples, the smallest radius at which an attack
// succeeds. radii must be ascending, and the attack must succeed at the last one. try attacks the
// given samples at one radius and reports which it fooled. Each sample is tried about six times;
// samples with the same radius are batched.
func MinimalEpsilon(n int, radii []float64, try func(radius float64, samples []int) ([]bool, error)) ([]float64, error) {
	type interval struct{ from, to int } // the result is in radii[from:to+1]
	intervals := slices.Repeat([]interval{{0, len(radii) - 1}}, n)
	for {
		next := map[int][]int{} // samples by the radius to try
		for i, s := range intervals {
			if s.from < s.to {
				middle := (s.from + s.to) / 2
				next[middle] = append(next[middle], i)
			}
		}
		if len(next) == 0 {
			break
		}

		for _, middle := range slices.Sorted(maps.Keys(next)) {
			succeeds, err := try(radii[middle], next[middle])
			if err != nil {
				return nil, err
			}
			for k, i := range next[middle] {
				if succeeds[k] {
					intervals[i].to = middle
				} else {
					intervals[i].from = middle + 1
				}
			}
		}
	}

	out := make([]float64, n)
	for i, s := range intervals {
		out[i] = radii[s.to]
	}
	return out, nil
}
