package attribution

import (
	"cmp"
	"math"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/explain"
	"mp/model"
	"mp/ops"
)

// Scoring says how faithfulness is measured.
type Scoring struct {
	Removal    explain.Removal
	Infidelity explain.Infidelity
}

// DefaultScoring uses noise that is small compared with a normalised pixel's standard deviation of 1.
func DefaultScoring() Scoring {
	return Scoring{explain.Removal{Steps: 32}, explain.Infidelity{Samples: 32, Noise: .05, Scaled: true}}
}

// average is the mean of the finite values added to it.
type average struct {
	sum float64
	n   int
}

func (a *average) add(v float64) {
	if !math.IsNaN(v) && !math.IsInf(v, 0) {
		a.sum += v
		a.n++
	}
}

func (a *average) mean() *float64 {
	if a.n == 0 {
		return nil
	}
	return new(a.sum / float64(a.n))
}

// scores are the measurements of one method.
type scores struct {
	gap, deletion, insertion, infidelity average
	randomised                           []average // by stage
}

func (c *scores) fill(row *Row, r *randomiser) {
	row.Completeness, row.Deletion, row.Insertion, row.Infidelity = c.gap.mean(), c.deletion.mean(), c.insertion.mean(), c.infidelity.mean()
	for i := range c.randomised {
		row.Randomised = append(row.Randomised, RandomisedLayer{r.stages[i].layer, c.randomised[i].mean()})
	}
}

// faithfulness is a batch with one method's attribution and map.
type faithfulness struct {
	scope             *ops.Scope
	network           *probed
	batch             explain.Batch
	attribution, heat torch.Tensor
}

// measure adds a batch's deletion, insertion and infidelity, and returns the last for each image.
func (c *scores) measure(how Scoring, f faithfulness) []float64 {
	for _, areas := range how.Removal.Areas(f.scope, f.network, f.batch, f.heat) {
		c.deletion.add(areas.Deletion)
		c.insertion.add(areas.Insertion)
	}
	values := how.Infidelity.Measure(f.scope, f.network, f.batch, f.attribution)
	for _, v := range values {
		c.infidelity.add(v)
	}
	return values
}

// randomisationTest compares each method's maps with those after cascading randomisation (Adebayo et al., 2018, section 3.1).
func (n *probed) randomisationTest(s *ops.Scope, b explain.Batch, maps []torch.Tensor, done func()) {
	n.random.restore(s, n.model)
	randomised := &probed{ctx: n.ctx, name: n.name, model: n.random.scratch, traits: n.traits}
	for stage := range n.random.stages {
		n.random.randomise(s, stage)
		for i, m := range n.methods {
			if m.scores.randomised == nil {
				m.scores.randomised = make([]average, len(n.random.stages))
			}
			c, shape := s.Child(), maps[i].Shape()
			for _, v := range explain.Similarity(c, maps[i], explain.Map(c, m.Attribute(c, randomised, b), [2]int64{shape[2], shape[3]})) {
				m.scores.randomised[stage].add(v)
			}
			c.Close()
			done()
		}
	}
}

// randomiser reinitialises a copy of a network, from the last layer to the first.
type randomiser struct {
	scratch *model.Model
	stages  []stage
}

// stage is a weight matrix with the parameters and buffers between it and the next.
type stage struct {
	layer  string
	writes []func(s *ops.Scope)
}

// newRandomiser draws the initial values. The caller frees it.
func newRandomiser(s *ops.Scope, m *model.Model, o model.Options) (*randomiser, error) {
	o.Seed = explain.Key(o.Seed, 1) // not the values that training started from
	scratch, err := model.New(s, m.Arch, o)
	if err != nil {
		return nil, err
	}
	r := &randomiser{scratch: scratch}
	offset := func(p *ops.Param) int64 { at, _ := scratch.Params.Span(p); return at }
	var next stage
	for _, p := range slices.SortedFunc(slices.Values(scratch.Params.Params()), func(a, b *ops.Param) int { return cmp.Compare(offset(b), offset(a)) }) {
		dot := strings.LastIndexByte(p.Name, '.')
		layer, isWeight := p.Name[:max(dot, 0)], p.Name[dot+1:] == "weight"
		for _, flat := range []*ops.Flat{scratch.Params, scratch.Buffers} {
			for _, q := range flat.Params() {
				if q.Name != p.Name && !(flat == scratch.Buffers && isWeight && strings.HasPrefix(q.Name, layer+".")) {
					continue
				}
				values, err := flat.ReadParam(q)
				if err != nil {
					r.free()
					return nil, err
				}
				next.writes = append(next.writes, func(s *ops.Scope) { flat.WriteParam(s, q, values) })
			}
		}
		if isWeight && len(p.Shape) > 1 {
			next.layer = layer
			r.stages, next = append(r.stages, next), stage{}
		}
	}
	return r, nil
}

// restore makes the copy equal to m.
func (r *randomiser) restore(s *ops.Scope, m *model.Model) {
	r.scratch.Params.CopyFrom(s, m.Params.Buffer())
	r.scratch.Buffers.CopyFrom(s, m.Buffers.Buffer())
}

// randomise reinitialises one more stage.
func (r *randomiser) randomise(s *ops.Scope, stage int) {
	for _, write := range r.stages[stage].writes {
		write(s)
	}
}

// free accepts nil.
func (r *randomiser) free() {
	if r != nil {
		r.scratch.Free()
	}
}
