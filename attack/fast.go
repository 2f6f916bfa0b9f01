package attack

import (
	"context"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// A class's gap is its logit minus that of the label, so a sample is fooled once a gap is positive.

// tieBreak is added to the gaps of the classes before the label, because argmax gives them a tie, and saturated outputs
// tie often. It is too small to change any other gap.
const tieBreak = 1e-30

// fast runs short searches towards many classes, and longer ones only towards those whose gap is nearly closed. Each
// decision uses only the sample's own gaps. DESIGN.md gives the reasons for its rounds.
type fast struct {
	ball      ball
	ascents   []round
	annealing []round
	restarts  int // repetitions of annealing
	queries   int // of the final Square attack
	earlyStop bool
}

// round is one search towards each of a sample's closest wrong classes.
type round struct {
	steps   int
	targets int // 0: one untargeted search
	anneals bool

	// reach selects the classes to search for; see fastSample.isWithinReach. 0 selects all.
	reach float64
}

func newFast(o Options) Attack { return fastFromOptions(o) }

func fastFromOptions(o Options) fast {
	percentOfSteps := func(percent int) int { return max(o.Steps*percent/100, 1) }
	classes := max(o.Classes, 1)
	ascents := []round{
		{steps: percentOfSteps(10)},
		{steps: percentOfSteps(3), targets: classes},
		{steps: percentOfSteps(10), targets: 1},
	}
	annealing := []round{
		{steps: percentOfSteps(20), targets: 1, anneals: true},
		{steps: percentOfSteps(14), targets: min(classes, 6), anneals: true, reach: .4},
		{steps: percentOfSteps(40), targets: min(classes, 3), anneals: true, reach: .15},
		{steps: percentOfSteps(70), targets: 1, anneals: true, reach: .08},
		{steps: percentOfSteps(100), targets: 1, anneals: true, reach: .04},
	}
	if o.Norm == L1 {
		annealing = extendForL1(annealing)
	}
	return fast{
		ball:      ball{o.Norm, o.Eps},
		ascents:   ascents,
		annealing: annealing,
		restarts:  max(o.Restarts, 1),
		queries:   percentOfSteps(30),
		earlyStop: o.EarlyStop,
	}
}

// extendForL1 returns longer and less selective rounds, which repeat the more often the more selective they are. In l1, searches for the same
// class end in very different local optima.
func extendForL1(rounds []round) []round {
	extended := slices.Concat(rounds, rounds[1:], rounds[2:])
	for i := range extended {
		extended[i].steps *= 2
		extended[i].reach *= 2
	}
	return extended
}

func fastCost(o Options) Cost {
	a := fastFromOptions(o)
	cost := Cost{Forwards: 4 + a.queries, Gradients: 2}
	for _, r := range slices.Concat(a.ascents, a.annealing) {
		searches := max(r.targets, 1)
		if r.anneals {
			searches *= a.restarts
		}
		cost.Forwards += searches
		cost.Gradients += searches * r.steps
	}
	return cost
}

// Perturb implements Attack.
func (a fast) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	st := &fastState{fast: a}
	defer st.result.free()

	out, err := runOnBatch(ctx, s, v, b, Untargeted, st.run)
	for _, sample := range st.samples {
		out.Masked += boolToInt(sample.isMasked(a.ball.norm) || sample.hasMaskedValues)
	}
	return out, err
}

// fastState is the state of the attack on one batch.
type fastState struct {
	fast
	batch    *batchState
	samples  []fastSample
	result   resultBuffer // each sample's image with the largest gap
	searches int          // so far, including skipped ones, so that a sample's noise does not depend on other samples
}

func (st *fastState) run(s *ops.Scope, bs *batchState) torch.Tensor {
	st.batch = bs
	for i, logits := range bs.forward(s, bs.x) {
		sample := newFastSample(logits, bs.labels[i])
		sample.isDone = st.earlyStop && bs.isFooled(i, logits)
		st.samples = append(st.samples, sample)
	}

	for _, r := range st.ascents {
		st.runRound(s, r)
	}
	for restart := 0; restart < st.restarts && len(st.listPending()) > 0 && s.Err() == nil; restart++ {
		for _, r := range st.annealing {
			st.runRound(s, r)
		}
	}
	st.runSquare(s)
	st.checkZeroGradients(s)
	return st.result.release(s, bs)
}

// listPending returns the rows that are still under attack.
func (st *fastState) listPending() []int {
	return slices.DeleteFunc(indexRange(len(st.samples)), func(i int) bool { return st.samples[i].isDone })
}

// runRound ranks each sample's classes by their gaps so far, and searches for them in that order.
func (st *fastState) runRound(s *ops.Scope, r round) {
	if s.Err() != nil {
		return
	}
	var gaps [][]float64
	for _, sample := range st.samples {
		gaps = append(gaps, slices.Clone(sample.gaps))
	}

	for _, rank := range targetRanks(min(r.targets, len(gaps[0])-1)) {
		st.searches++
		st.batch.guideClasses = nil
		if rank > 0 {
			st.batch.guideClasses = wrongClassAtRank(gaps, st.batch.labels, rank)
		}

		var narrow, wide []int
		for _, i := range st.listPending() {
			sample := st.samples[i]
			isSelective := r.reach > 0
			mayBeMasked := !isSelective || sample.mayBeMasked(st.ball.norm)
			switch {
			case isSelective && !sample.isWithinReach(st.batch.guideClasses[i], r.reach):
			case r.anneals && mayBeMasked && st.ball.norm != Linf:
				wide = append(wide, i)
			default:
				narrow = append(narrow, i)
			}
		}

		search := gapSearch{ball: st.ball, steps: r.steps, anneals: r.anneals, restart: st.searches}
		st.runSearch(s, narrow, r.anneals, search.run)
		search.startsWide = true
		st.runSearch(s, wide, r.anneals, search.run)
	}
}

// runSquare makes a few queries without gradients. They beat the other searches only if the gradients mislead.
func (st *fastState) runSquare(s *ops.Scope) {
	blackBox := squareFromOptions(Options{Norm: st.ball.norm, Eps: st.ball.eps, Steps: st.queries})
	st.runSearch(s, st.listPending(), true, func(c *ops.Scope, bs *batchState) (x, gaps torch.Tensor) {
		x = blackBox.run(c, bs)
		return x, bs.queryGaps(c, x)
	})
}

// runSearch runs a search, such as gapSearch.run, on the given rows, and keeps what it improves.
func (st *fastState) runSearch(s *ops.Scope, rows []int, isRandom bool, search func(*ops.Scope, *batchState) (x, gaps torch.Tensor)) {
	if len(rows) == 0 || s.Err() != nil {
		return
	}
	c := s.Child()
	defer c.Close()
	sub := st.batch.subset(c, rows)
	defer sub.free()

	x, gaps := search(c, sub)
	var improved []int
	for i, found := range sub.confirm(c, x, sub.readLogits(c, gaps)) {
		if st.samples[rows[i]].record(convertToGaps(found, sub.labels[i]), isRandom) {
			improved = append(improved, i)
		}
	}
	if len(improved) > 0 {
		st.result.store(c, st.batch, gather(rows, improved), selectRows(c, x, improved))
	}
}

// fastSample is the progress of the attack on one sample.
type fastSample struct {
	label     int64
	cleanGaps []float64 // by class
	gaps      []float64 // by class: the largest so far
	best      float64   // the largest gap of a wrong class in any search
	noiseGain float64   // how much random searches have added to best
	isDone    bool

	hasMaskedValues bool // see checkZeroGradients
}

func newFastSample(logits []float64, label int64) fastSample {
	gaps := convertToGaps(logits, label)
	return fastSample{label: label, cleanGaps: gaps, gaps: slices.Clone(gaps), best: math.Inf(-1)}
}

// convertToGaps returns the gaps of a sample's logits. Gaps stay as they are.
func convertToGaps(logits []float64, label int64) []float64 {
	gaps := make([]float64, len(logits))
	for class, logit := range logits {
		gaps[class] = logit - logits[label]
		if int64(class) < label {
			gaps[class] += tieBreak
		}
	}
	return gaps
}

// record merges the gaps that a search has found, and reports whether its image is the best so far.
func (f *fastSample) record(gaps []float64, isRandom bool) bool {
	for class, gap := range gaps {
		f.gaps[class] = max(f.gaps[class], gap)
	}
	best := maxOfOthers(gaps, f.label)
	if best < f.best {
		return false
	}

	if isRandom {
		f.noiseGain += best - f.best
	}
	f.best = best
	f.isDone = best > 0
	return true
}

// noiseWeight is the extra weight of progress through noise, of which more is likely to follow.
const noiseWeight = 10

// isWithinReach reports whether the gap of a class would close if its progress grew by the fraction reach.
func (f fastSample) isWithinReach(class int64, reach float64) bool {
	progress := f.gaps[class] - f.cleanGaps[class] + noiseWeight*f.noiseGain
	return f.gaps[class]+reach*progress >= 0
}

// A sample is masked if its noiseGain exceeds both a multiple of its progress and a fraction of its margin.
const (
	maskedProgress    = .25 // of the progress of gradient ascent
	maskedProgressL1  = 2.  // in l1, where local optima often stop the ascent early
	suspectProgressL1 = 1.  // enough to widen the searches in l1, but not for a warning
	maskedMargin      = .1  // of the clean margin
)

// isMasked reports whether random searches got much further than gradient ascent.
func (f fastSample) isMasked(norm Norm) bool {
	if norm == L1 {
		return f.hasNoiseGainAbove(maskedProgressL1)
	}
	return f.hasNoiseGainAbove(maskedProgress)
}

// mayBeMasked reports whether the sample's searches should start in a wide ball.
func (f fastSample) mayBeMasked(norm Norm) bool {
	if norm == L1 {
		return f.hasNoiseGainAbove(suspectProgressL1)
	}
	return f.isMasked(norm)
}

func (f fastSample) hasNoiseGainAbove(multiple float64) bool {
	clean := maxOfOthers(f.cleanGaps, f.label)
	ascentProgress := f.best - f.noiseGain - clean
	return f.noiseGain > max(multiple*ascentProgress, maskedMargin*math.Abs(clean))
}
