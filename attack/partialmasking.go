package attack

import (
	"math"

	"mp/ops"
)

// This file detects values that change the logits although their gradient is zero, as when a defence quantises a part
// of the image. The searches do not detect this, because ascent still makes progress on the other values.

const (
	minZeroFraction = .05      // of an image's values; fewer zeros may be underflow
	maxProbeNoise   = 4. / 255 // larger noise would activate inactive ReLUs in ordinary networks
	maskedEffect    = .25      // of the effect that the same noise has on the values with a gradient
)

// checkZeroGradients adds noise to the values without a gradient, and marks the pending samples whose gap changes.
func (st *fastState) checkZeroGradients(s *ops.Scope) {
	rows := st.listPending()
	if len(rows) == 0 || st.batch.randomized || s.Err() != nil {
		return
	}
	c := s.Child()
	defer c.Close()
	sub := st.batch.subset(c, rows)
	defer sub.free()

	var cleanGaps [][]float64
	for _, row := range rows {
		cleanGaps = append(cleanGaps, st.samples[row].cleanGaps)
	}
	runnersUp := wrongClassAtRank(cleanGaps, sub.labels, 1)
	grad := sub.lossAndGrad(c, sub.x, logitGap(classTensor(c, sub.labels), classTensor(c, runnersUp))).grad
	isZero := c.To(c.Call("eq.Scalar", grad, 0.), dtypeOf(sub.x))
	zeros := ops.Values[float64](c, c.Sum(isZero, 1, 2, 3))
	squaredNorms := ops.Values[float64](c, c.Sum(c.Mul(grad, grad), 1, 2, 3))

	var suspects []int // rows of sub
	for i, n := range zeros {
		if n >= minZeroFraction*float64(valuesPerImage(sub.x)) {
			suspects = append(suspects, i)
		}
	}
	if len(suspects) == 0 || c.Err() != nil {
		return
	}
	probed := sub.subset(c, suspects)
	defer probed.free()

	amplitude := min(st.ball.eps, maxProbeNoise)
	noise := c.Scale(c.Uniform(probed.x, c.Keys(deriveKeys(probed.keys, streamAnnealing, 0, 0))), amplitude)
	noisy := c.Clamp(c.Add(probed.x, c.Mul(noise, selectRows(c, isZero, suspects))), 0, 1)
	before := probed.forward(c, probed.x) // in a batch of the same size, so that only the noise differs
	after := probed.forward(c, noisy)

	// On a flat background, ties in max pooling and ReLUs at 0 have zero gradients too, but only until the noise is added.
	noisyGrad := probed.lossAndGrad(c, noisy, logitGap(classTensor(c, probed.labels), classTensor(c, gather(runnersUp, suspects)))).grad
	explained := ops.Values[float64](c, c.Sum(c.Abs(c.Mul(noisyGrad, c.Sub(noisy, probed.x))), 1, 2, 3))
	if c.Err() != nil {
		return
	}

	for k, i := range suspects {
		gap := func(logits []float64) float64 { return logits[runnersUp[i]] - logits[sub.labels[i]] }
		linearEffect := amplitude * math.Sqrt(squaredNorms[i]/3) // the standard deviation for uniform noise
		effect := math.Abs(gap(after[k]) - gap(before[k]))
		st.samples[rows[i]].hasMaskedValues = effect > max(maskedEffect*linearEffect, 2*explained[k])
	}
}
