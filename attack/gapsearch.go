package attack

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// gapSearch is one search of the attack fast. It raises the gap of each sample's guide class or, if there is none, the
// cross-entropy. Plain ascent starts at the clean image, and its step size falls linearly. Annealing starts at a random
// point, takes noisy steps, and ends with a short ascent. Neither reads from the device between its steps.
type gapSearch struct {
	ball       ball
	steps      int
	anneals    bool
	startsWide bool // annealing starts in a ball that is large enough to cross flat regions
	restart    int  // selects the noise
}

// annealingProfile holds the constants of annealing. Lengths are in the unit of scaleToStep.
type annealingProfile struct {
	noisyPercent int     // of the steps; the others are the final ascent
	radius       float64 // at the start, in units of eps; it shrinks to 1 during the noisy steps
	power        float64 // of the radius's decay: 1 is linear, and 2 leaves more steps for small radii
	temperature  float64 // factor of the first step and of its noise; it falls linearly to 0
	step, noise  float64 // at a temperature of 1
	momentum     float64
	ascentStep   float64 // the first of the final ascent
}

// selectProfile returns the constants for the search's norm. DESIGN.md gives the reasons.
func (a gapSearch) selectProfile() annealingProfile {
	p := annealingProfile{noisyPercent: 80, radius: 1, power: 1, temperature: 1, step: 3, noise: 1.2, momentum: .7, ascentStep: .5}
	switch {
	case a.ball.norm == L1 && a.startsWide:
		return annealingProfile{noisyPercent: 85, radius: 20, power: 2, temperature: 1, step: 1.8, noise: .45, momentum: .4, ascentStep: .7}
	case a.ball.norm == L1:
		return annealingProfile{noisyPercent: 60, radius: 5, power: 1, temperature: 1, step: 2.4, noise: .8, momentum: .2, ascentStep: 1}
	case a.startsWide:
		p.radius = 5
		p.temperature = 1.5
	case a.ball.norm == L2:
		p.temperature = .5 // noise uses up a part of eps
	}
	return p
}

// run returns each sample's iterate with the largest gap of a wrong class, and each class's largest gap [N K] in any iterate.
func (a gapSearch) run(s *ops.Scope, bs *batchState) (x, gaps torch.Tensor) {
	st := &gapSearchState{gapSearch: a, batch: bs, labels: classTensor(s, bs.labels)}
	defer st.free()
	st.loss = deviceCrossEntropy(st.labels)
	if bs.guideClasses != nil {
		st.loss = logitGap(st.labels, classTensor(s, bs.guideClasses))
	}

	if a.anneals {
		profile := a.selectProfile()
		noisySteps := a.steps * profile.noisyPercent / 100
		st.anneal(s, noisySteps, profile)
		st.ascend(s, a.steps-noisySteps, profile.ascentStep)
	} else {
		st.x.set(s, cloneTensor(s, bs.x))
		st.ascend(s, a.steps, 1)
	}
	st.keepBest(s, bs.queryGaps(s, st.x.tensor))
	return cloneTensor(s, st.bestX.tensor), cloneTensor(s, st.gaps.tensor)
}

// gapSearchState is the state of one search.
type gapSearchState struct {
	gapSearch
	batch  *batchState
	labels torch.Tensor // int64 [N]
	loss   lossFunc

	x, bestX ownedTensor
	gaps     ownedTensor // [N K]: the largest so far
}

func (st *gapSearchState) free() {
	st.x.free()
	st.bestX.free()
	st.gaps.free()
}

// anneal takes noisy steps from a random start. They follow the gradient itself, not its sign, so the noise explores
// the values that have little effect while the others stay in place.
func (st *gapSearchState) anneal(s *ops.Scope, steps int, p annealingProfile) {
	var velocity ownedTensor
	defer velocity.free()
	radius := func(step int) float64 {
		if step == steps {
			return 1
		}
		return 1 + (p.radius-1)*math.Pow(1-float64(step)/float64(steps), p.power)
	}

	c := s.Child()
	velocity.set(c, c.Scale(st.batch.x, 0))
	st.moveTo(c, c.Add(st.batch.x, st.drawNoise(c, 0, radius(0))), radius(0))
	c.Close()

	for i := 0; i < steps && s.Err() == nil; i++ {
		c := s.Child()
		grad := st.computeGradient(c, radius(i) == 1)
		velocity.set(c, c.Add(c.Scale(velocity.tensor, p.momentum), scaleToUnitL2(c, grad)))

		temperature := p.temperature * (1 - float64(i)/float64(st.steps))
		drift := st.scaleToStep(c, velocity.tensor, temperature*p.step)
		noise := st.drawNoise(c, i+1, temperature*p.noise)
		st.moveTo(c, c.Add(st.x.tensor, c.Add(drift, noise)), radius(i+1))
		c.Close()
	}
}

// ascend takes steps of steepest ascent, whose length falls linearly from first.
func (st *gapSearchState) ascend(s *ops.Scope, steps int, first float64) {
	for i := 0; i < steps && s.Err() == nil; i++ {
		c := s.Child()
		grad := st.computeGradient(c, i > 0 || st.anneals)
		length := first * float64(steps-i) / float64(steps)
		if st.ball.norm == Linf {
			st.x.set(c, st.ball.step(c, st.x.tensor, grad, st.batch.x, length*st.ball.eps))
		} else {
			st.moveTo(c, c.Add(st.x.tensor, st.scaleToStep(c, grad, length)), 1)
		}
		c.Close()
	}
}

// scaleToStep scales each image of direction to a length, of which 1 leads from the centre of the ball to about its boundary.
func (st *gapSearchState) scaleToStep(s *ops.Scope, direction torch.Tensor, length float64) torch.Tensor {
	switch st.ball.norm {
	case Linf: // the distance to a corner
		return s.Scale(scaleToUnitL2(s, direction), length*st.ball.eps*math.Sqrt(float64(valuesPerImage(st.batch.x))))
	case L1: // the projection keeps only the largest values
		return s.Scale(scaleToUnitMax(s, direction), length*min(st.ball.eps, 1))
	}
	return s.Scale(scaleToUnitL2(s, direction), length*st.ball.eps)
}

// drawNoise returns the uniform noise of a step.
func (st *gapSearchState) drawNoise(s *ops.Scope, step int, length float64) torch.Tensor {
	keys := deriveKeys(st.batch.keys, streamAnnealing, st.restart, step)
	return st.scaleToStep(s, s.Uniform(st.batch.x, s.Keys(keys)), length)
}

// moveTo sets the iterate to the projection of x onto the ball whose radius is that multiple of eps.
func (st *gapSearchState) moveTo(s *ops.Scope, x torch.Tensor, radius float64) {
	if st.ball.norm == L2 { // values outside [0, 1] would use up a part of eps
		x = s.Clamp(x, 0, 1)
	}
	st.x.set(s, ball{st.ball.norm, radius * st.ball.eps}.project(s, x, st.batch.x))
}

// computeGradient returns the gradient at the iterate. isCandidate is whether the iterate may be the result.
func (st *gapSearchState) computeGradient(s *ops.Scope, isCandidate bool) torch.Tensor {
	x := st.x.tensor
	eval := st.batch.lossAndGrad(s, x, st.loss)
	if isCandidate {
		st.keepBest(s, subtractLabelLogit(s, eval.logits, st.labels))
	}
	if st.ball.norm == Linf {
		return eval.grad
	}

	// Values that point out of [0, 1] would shorten the step of the others. In l1, those that the search has moved to a
	// bound keep their gradient, because the projection would otherwise pull them back.
	if st.ball.norm == L1 {
		x = st.batch.x
	}
	room := s.Sub(s.Clamp(s.Add(x, s.Sign(eval.grad)), 0, 1), x)
	return s.Mul(s.Abs(eval.grad), s.Sign(room))
}

// keepBest records the iterate's gaps [N K], and the iterate itself where it is the best so far.
func (st *gapSearchState) keepBest(s *ops.Scope, gaps torch.Tensor) {
	if !ops.Defined(st.gaps.tensor) {
		st.bestX.set(s, st.x.tensor)
		st.gaps.set(s, gaps)
		return
	}
	isBetter := s.Less(margin(s, st.gaps.tensor, st.labels), margin(s, gaps, st.labels))
	st.bestX.setWhere(s, s.Reshape(isBetter, -1, 1, 1, 1), st.x.tensor)
	st.gaps.set(s, s.Call("maximum", st.gaps.tensor, gaps))
}

// queryGaps returns the gaps [N K] of images x, without a gradient.
func (bs *batchState) queryGaps(s *ops.Scope, x torch.Tensor) (gaps torch.Tensor) {
	defer bs.enterSearch(s)()
	if bs.checkErr(s) == nil {
		s.NoGrad(func() { gaps = subtractLabelLogit(s, bs.query(s, x), classTensor(s, bs.labels)) })
	}
	return gaps
}

// subtractLabelLogit converts logits [N K] to gaps.
func subtractLabelLogit(s *ops.Scope, logits, labels torch.Tensor) torch.Tensor {
	z := atLeastFloat32(s, logits)
	y := s.Reshape(labels, -1, 1)
	classes := s.Call("arange", checkedClassCount(s, z), ops.Int64, nil, s.Device())
	isBeforeLabel := s.To(s.Less(classes, y), ops.Float32)
	return s.Add(s.Sub(z, s.Pick(z, y)), s.Scale(isBeforeLabel, tieBreak))
}
