package model

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file is the graph pass that fuses frozen chains with one another: consecutive ones into an ops.Pipeline, and the
// branches of a concatenation into its result. Where the kernel declines, the step runs the chains one by one.

const (
	maxPipelineWeights = 120 << 10 // every band reads all of them, so they must stay in the cache
	maxPipelineSteps   = 4
	maxNarrowGroup     = 8 // channels; see has_narrow_group_kernel in ops/csrc/packed/kernels.h
)

// pipeline is an ops.Pipeline in a graph.
type pipeline struct {
	steps                 []ref // the values of its gate and stages
	input, gate, residual ref   // gate and residual are -1 if there is none
	stages                []stage
	weights               int64 // elements
}

// stage is a chain or, without one, a max pooling.
type stage struct {
	chain   *chain
	pooling ops.Pooling
}

// fuseChains replaces steps that are already compiled.
func (m *graphCompiler) fuseChains() {
	isFused := map[ref]bool{}
	for i := range ref(len(m.net.steps)) {
		if m.net.steps[i] == nil || isFused[i] {
			continue
		}
		if m.net.graph.nodes[i].op == "cat" {
			m.fuseConcatenation(i, isFused)
		} else if p := m.findPipeline(i); len(p.steps) > 1 {
			m.fusePipeline(p)
			isFused[p.steps[len(p.steps)-1]] = true
		}
	}
}

// isHidden reports whether only one step reads value r, and no caller requests it as the features.
func (m *graphCompiler) isHidden(r ref) bool {
	_, isFeatures := m.net.graph.featureAxes[r]
	return m.isPrivate(r) && !isFeatures
}

// findPipeline returns the longest pipeline that starts with the step of value first.
func (m *graphCompiler) findPipeline(first ref) *pipeline {
	p := &pipeline{gate: -1, residual: -1}
	if c := m.chains[first]; c != nil {
		p.input = c.input
		p.addChain(c)
	} else if v := m.net.graph.nodes[first]; v.op == "mul.Tensor" {
		for _, maps := range collectRefs(any(v.args)) {
			if m.isOnlySqueezedBefore(maps, first) {
				p.steps = []ref{first}
				p.input = maps
				p.gate = otherOperand(v, maps)
			}
		}
	}
	for len(p.steps) > 0 && m.extendPipeline(p) {
	}
	return p
}

// extendPipeline appends the step that reads p's result, and reports whether it could.
func (m *graphCompiler) extendPipeline(p *pipeline) bool {
	last := p.steps[len(p.steps)-1]
	// Narrow maps are the cheapest to store, so a pipeline ends there.
	if len(p.steps) == maxPipelineSteps || p.residual >= 0 || !m.isHidden(last) || m.chains[last].reducesChannels() {
		return false
	}
	next := m.consumers[last][0]
	if c := m.chains[next]; c != nil {
		return c.input == last && p.addChain(c)
	}
	v := m.net.graph.nodes[next]
	if v.op != "max_pool2d" {
		return false
	}
	pooling, ok := m.parsePooling(v)
	if ok {
		p.steps = append(p.steps, next)
		p.stages = append(p.stages, stage{pooling: pooling})
	}
	return ok
}

// addChain appends c if it suits p, and reports whether it does.
func (p *pipeline) addChain(c *chain) bool {
	if c.weight == nil || c.permuted {
		return false
	}
	weights := p.weights + ops.Numel(c.weight.Shape)
	hasKernel := c.canFollowInPipeline()
	if !hasKernel && len(p.steps) == 0 {
		hasKernel = !c.suitsWinograd()
	}
	if !hasKernel || weights > maxPipelineWeights {
		return false
	}

	p.steps = append(p.steps, c.last())
	p.stages = append(p.stages, stage{chain: c})
	p.weights = weights
	p.residual = c.residual
	return true
}

func (c *chain) canFollowInPipeline() bool {
	g := c.geometry
	shape := c.weight.Shape
	if g.Groups > 1 {
		return shape[1] <= maxNarrowGroup
	}
	if c.isLinear() {
		return true
	}
	return shape[2] == 1 && g.Stride == 1 && g.Padding == 0
}

// reducesChannels reports whether c, which may be nil, has fewer outputs than inputs.
func (c *chain) reducesChannels() bool { return c != nil && c.weight.Shape[0] < c.weight.Shape[1] }

func (m *graphCompiler) fusePipeline(line *pipeline) {
	m.replaceSteps(line.steps, func(p *graphPass) (torch.Tensor, bool) {
		packed := ops.Pipeline{Stages: m.packing.packStages(p.Scope, line.stages)}
		if line.gate >= 0 {
			packed.Gate = p.tensor(line.gate)
		}
		if line.residual >= 0 {
			packed.Residual = p.tensor(line.residual)
		}
		return p.ApplyPipeline(packed, p.tensor(line.input))
	})
}

// fuseConcatenation fuses node i if it joins the channels of chains that are in no pipeline.
func (m *graphCompiler) fuseConcatenation(i ref, isFused map[ref]bool) {
	v := m.net.graph.nodes[i]
	if !isList(v.args[1:], 1) {
		return
	}
	operands := collectRefs(v.args[0])
	branches := []stage(nil)
	for _, r := range operands {
		c := m.chains[r]
		if c == nil || c.residual >= 0 || isFused[r] || !m.isHidden(r) {
			return
		}
		branches = append(branches, stage{chain: c})
	}
	m.replaceSteps(append(operands, i), func(p *graphPass) (torch.Tensor, bool) {
		inputs := make([]torch.Tensor, len(branches))
		for k, branch := range branches {
			inputs[k] = p.tensor(branch.chain.input)
		}
		return p.ConcatenatePacked(m.packing.packStages(p.Scope, branches), inputs)
	})
}

func (k *packing) packStages(s *ops.Scope, stages []stage) []ops.PackedStage {
	packed := make([]ops.PackedStage, len(stages))
	for i, stage := range stages {
		packed[i].Pooling = stage.pooling
		if c := stage.chain; c != nil {
			packed[i].Layer = k.packOnce(s, c)
			packed[i].Activation = c.activation
		}
	}
	return packed
}

// replaceSteps gives the last of some values a step that calls fused. It runs their own steps instead if fused declines, or if a
// hook needs the input of every layer.
func (m *graphCompiler) replaceSteps(values []ref, fused func(p *graphPass) (torch.Tensor, bool)) {
	var steps []step
	var inputs []ref
	for _, r := range values {
		steps = append(steps, m.net.steps[r])
		inputs = append(inputs, m.stepInputs[r]...)
		m.net.steps[r] = nil
		m.stepInputs[r] = nil
	}

	hidden := values[:len(values)-1]
	last := values[len(values)-1]
	m.stepInputs[last] = slices.DeleteFunc(inputs, func(r ref) bool { return slices.Contains(hidden, r) })
	m.net.steps[last] = func(p *graphPass) torch.Tensor {
		if p.mode.onInput == nil {
			if y, ok := fused(p); ok {
				return y
			}
		}
		for i, r := range hidden {
			p.values[r] = steps[i](p)
			if p.Err() != nil {
				return torch.Tensor{}
			}
		}
		y := steps[len(hidden)](p)
		for _, r := range hidden {
			p.Drop(p.values[r])
			p.values[r] = torch.Tensor{}
		}
		return y
	}
}
