package train

import (
	"context"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/ops"
)

// attackGraph runs Lookahead.Attack as a CUDA graph, by the rules of stepGraph. It follows the step's graph on the
// same stream, while the sum runs on others.
type attackGraph struct {
	step      *stepGraph
	inputs    stagingArea
	graph     *ops.Graph
	eagerRuns int // of this kind, since there has been no graph
}

// run stages the shards of the step at p, and enqueues their attacks.
func (g *attackGraph) run(ctx context.Context, p Position, batches []*loader.Batch) error {
	r := g.step.runner
	return r.enqueue(func(s *ops.Scope) {
		for i, b := range batches {
			packed, err := r.packInputs(b, p)
			s.Fail(err)
			kind := newSlotKind(stepShape{shards: len(batches)}, r.kindOf(b, p), b, packed)
			if !g.inputs.hasSlot(i, kind) {
				g.freeGraph()
				g.inputs.replaceSlots(s, i, kind)
			}
			g.inputs.fillSlot(s, i, b, packed)
			if s.Err() != nil {
				return
			}
		}
		g.launch(ctx, s)
	})
}

func (g *attackGraph) launch(ctx context.Context, s *ops.Scope) {
	s.CopyToDevice(g.inputs.device, g.inputs.host)
	if g.graph.IsValid() {
		s.Replay(g.graph)
		return
	}
	if g.graph != nil { // It was freed after an out-of-memory error.
		g.freeGraph()
	}
	if g.isCaptureDue() {
		g.attackAndCapture(ctx, s)
	} else {
		g.attackStaged(ctx, s)
	}
	if s.Err() == nil {
		g.eagerRuns++
	}
}

func (g *attackGraph) isCaptureDue() bool { return g.eagerRuns+1 == captureAfter }

// attackStaged enqueues the work that the graph contains.
func (g *attackGraph) attackStaged(ctx context.Context, s *ops.Scope) {
	r := g.step.runner
	weights := r.state.Model.NewWeightCache(s.Device())
	defer weights.Free()
	for i := range g.inputs.slots {
		c := s.Child()
		c.SetWeightCache(weights)
		r.adversary.attackAhead(ctx, c, g.inputs.readSlot(c, i, r.state.Job))
		c.Close()
	}
}

// attackAndCapture attacks eagerly, and keeps a graph that reproduces the images bit for bit and is fast enough.
func (g *attackGraph) attackAndCapture(ctx context.Context, s *ops.Scope) {
	r := g.step.runner
	g.clearOutputs(s) // Images may not fill their buffers.
	clock := s.StartClock()
	g.attackStaged(ctx, s)
	clock.Stop(s)
	eagerTime, err := clock.Read()
	s.Fail(err)
	if s.Err() != nil {
		return
	}

	want := checksumTensors(s, g.outputs())
	restoreCounts := backUpTensors(s, r.adversary.deviceCounts())
	defer restoreCounts()
	g.clearOutputs(s)
	options := ops.CaptureOptions{EagerTime: eagerTime, OnProgress: r.state.env.OnProgress, Partner: g.step.graph}
	g.graph, err = s.CaptureWith(options, func(c *ops.Scope) { g.attackStaged(context.Background(), c) })
	g.step.partner = g.graph
	isCorrect := err == nil && checksumTensors(s, g.outputs()) == want

	if s.Err() != nil {
		g.freeGraph()
	} else if !isCorrect {
		g.freeGraph()
		g.attackStaged(ctx, s)
		disableGraphs(s, err)
	} else if reason := g.graph.CheckReplayTime(); reason != nil {
		g.freeGraph()
		g.eagerRuns = captureAfter // Attacks of this kind are not captured again.
		g.step.logNotCaptured(reason.Error())
	}
}

func (g *attackGraph) outputs() (all []torch.Tensor) {
	for _, slot := range g.inputs.slots {
		all = append(all, slot.kind.phase.cache)
	}
	return all
}

func (g *attackGraph) clearOutputs(s *ops.Scope) {
	for _, t := range g.outputs() {
		s.Call("zero_", t)
	}
}

// freeGraph must run on the device's thread, as must free.
func (g *attackGraph) freeGraph() {
	g.graph.Free()
	g.graph = nil
	g.eagerRuns = 0
}

func (g *attackGraph) free() {
	g.freeGraph()
	g.inputs.freeFrom(0)
}
