package model

import (
	"slices"

	"mp/ops"
)

// This file finds the segments of a graph: runs of convolutions, batch norms, additions and activations with one input and one output.
// An attack computes each as ops.FoldedUnits, with one kernel per convolution and direction.

// minSegmentConvolutions makes a segment worth the two passes over memory that enter and leave it.
const minSegmentConvolutions = 2

type segment struct {
	input, last ref
	units       []ops.FoldedUnit
}

// findSegments returns the longest segments, by their first value.
func (m *graphCompiler) findSegments() map[ref]*segment {
	g := m.net.graph
	segments := map[ref]*segment{}
	var run, piece []ref // a piece ends where a single value is live, and a run consists of foldable pieces
	endRun := func() {
		for len(run) > 0 && m.fusedAway[run[len(run)-1]] { // a later step reads its input instead
			run = run[:len(run)-1]
		}
		if s := m.planSegment(run); s != nil {
			segments[run[0]] = s
		}
		run = nil
	}

	var reach ref // the last reader of the values so far
	for i := range g.nodes {
		r := ref(i)
		if m.net.params[r] != nil || m.net.constants[r] != nil {
			continue
		}
		piece = append(piece, r)
		if reach <= r {
			if slices.ContainsFunc(piece, func(r ref) bool { return !m.isFoldable(r) }) {
				endRun()
			} else if len(run) > 0 || !m.readsFusedValue(piece[0]) {
				run = append(run, piece...)
			}
			piece = nil
		}
		if r == g.result {
			break
		}
		reach = slices.Max(append([]ref{reach}, m.consumers[r]...))
	}
	endRun()
	return segments
}

// readsFusedValue reports whether the input of value r has no step of its own, and so cannot be that of a segment.
func (m *graphCompiler) readsFusedValue(r ref) bool {
	return m.fusedAway[m.net.graph.nodes[r].args[0].(ref)]
}

func (m *graphCompiler) isFoldable(r ref) bool {
	v := m.net.graph.nodes[r]
	isComputed := func(a any) bool {
		from, ok := a.(ref)
		return ok && m.net.params[from] == nil && m.net.constants[from] == nil
	}
	if len(v.args) == 0 || !isComputed(v.args[0]) || len(m.consumers[r]) == 0 {
		return false
	}
	switch v.op {
	case "conv2d":
		l := m.convLayer(v)
		return l != nil && ops.CanFoldConvolution(l.weight.Shape, l.geometry)
	case "batch_norm":
		return m.batchNormLayer(r) != nil
	case "add.Tensor":
		return len(v.args) == 2 && isComputed(v.args[1])
	}
	return v.op == "relu" || v.op == "silu"
}

// unitStage is the last part of an ops.FoldedUnit that is taken.
type unitStage int

const (
	stageConvolution unitStage = iota
	stageFirstNorm
	stageResidual
	stageSecondNorm
	stageActivation
)

// plannedUnit is a unit whose operands and results are still values of the graph. -1 stands for none.
type plannedUnit struct {
	ops.FoldedUnit
	stage                         unitStage
	source, residual, sum, result ref
}

// segmentPlanner assigns each value of a run to a unit.
type segmentPlanner struct {
	*graphCompiler
	units []*plannedUnit
}

// planSegment returns the segment of a run, or nil if it has too few convolutions or an addition that fits no unit.
func (m *graphCompiler) planSegment(run []ref) *segment {
	p := &segmentPlanner{graphCompiler: m}
	convolutions := 0
	for _, r := range run {
		v := m.net.graph.nodes[r]
		from := v.args[0].(ref)
		switch v.op {
		case "conv2d":
			l := m.convLayer(v)
			convolution := ops.FoldedUnit{Weight: l.weight, Bias: l.bias, Stride: l.geometry.Stride, Padding: l.geometry.Padding}
			p.units = append(p.units, &plannedUnit{FoldedUnit: convolution, source: from, residual: -1, sum: -1, result: r})
			convolutions++
		case "add.Tensor":
			if !p.planAddition(r, from, v.args[1].(ref)) {
				return nil
			}
		case "batch_norm":
			p.planNorm(r, from)
		default:
			u := p.extendUnit(r, from, stageActivation)
			u.ReLU = v.op == "relu"
			u.SiLU = v.op == "silu"
		}
	}
	if convolutions < minSegmentConvolutions || p.units[len(p.units)-1].result != run[len(run)-1] {
		return nil
	}
	input := m.net.graph.nodes[run[0]].args[0].(ref)
	return &segment{input: input, last: run[len(run)-1], units: p.numberValues(input)}
}

// findUnit returns the index of the unit whose result so far is r, or -1.
func (p *segmentPlanner) findUnit(r ref) int {
	return slices.IndexFunc(p.units, func(u *plannedUnit) bool { return u.result == r })
}

// canReplace reports whether the unit at index i may take a stage in place of its result so far.
func (p *segmentPlanner) canReplace(i int, stage unitStage) bool {
	return i >= 0 && p.units[i].stage < stage && len(p.consumers[p.units[i].result]) == 1
}

// planAddition gives the sum r to the later operand's unit, and reports whether that is possible.
func (p *segmentPlanner) planAddition(r, a, b ref) bool {
	findProducer := func(r ref) int {
		return slices.IndexFunc(p.units, func(u *plannedUnit) bool { return u.result == r || u.sum == r })
	}
	if findProducer(a) < findProducer(b) {
		a, b = b, a
	}
	i := p.findUnit(a)
	if !p.canReplace(i, stageResidual) {
		return false
	}
	u := p.units[i]
	u.stage = stageResidual
	u.residual = b
	u.result = r
	return true
}

func (p *segmentPlanner) planNorm(r, from ref) {
	l := p.batchNormLayer(r)
	norm := ops.FoldedNorm{Params: [4]*ops.Param{l.weight, l.bias, l.mean, l.variance}, Eps: l.constants.Eps}
	if p.canReplace(p.findUnit(from), stageFirstNorm) {
		p.extendUnit(r, from, stageFirstNorm).First = norm
	} else {
		p.extendUnit(r, from, stageSecondNorm).Second = norm
	}
}

// extendUnit returns the unit that computes r from another value in a stage. That is a new one unless that value's unit can.
func (p *segmentPlanner) extendUnit(r, from ref, stage unitStage) *plannedUnit {
	i := p.findUnit(from)
	switch {
	case p.canReplace(i, stage):
	case i >= 0 && p.units[i].stage <= stageResidual: // its sum stays available to the other readers
		p.units[i].sum = from
	default:
		i = len(p.units)
		p.units = append(p.units, &plannedUnit{source: -1, residual: from, sum: -1})
	}
	p.units[i].stage = stage
	p.units[i].result = r
	return p.units[i]
}

// numberValues returns the units with the values of a segment. A convolution reads only results, so any other value gets a unit that
// copies it.
func (p *segmentPlanner) numberValues(input ref) (units []ops.FoldedUnit) {
	values := map[ref]ops.FoldedValue{-1: ops.NoValue, input: ops.SegmentInput}
	results := map[ref]ops.FoldedValue{-1: ops.NoValue}
	for _, u := range p.units {
		if _, ok := results[u.source]; !ok {
			results[u.source] = ops.ResultOf(len(units))
			units = append(units, ops.FoldedUnit{Source: ops.NoValue, Residual: values[u.source]})
			values[u.source] = results[u.source]
		}
		u.Source = results[u.source]
		u.Residual = values[u.residual]
		if u.sum >= 0 {
			values[u.sum] = ops.SumOf(len(units))
		}
		values[u.result] = ops.ResultOf(len(units))
		results[u.result] = values[u.result]
		units = append(units, u.FoldedUnit)
	}
	return units
}
