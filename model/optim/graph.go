package optim

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// captureAfter is the run at which a CUDA graph is captured. An eager run must come first, in which
// cuBLAS loads and selects its kernels.
const captureAfter = 2

// lazyGraph runs the same work repeatedly: eagerly at first, and on a GPU then as a CUDA graph.
type lazyGraph struct {
	graph     *ops.Graph // or nil
	eagerRuns int        // so far without a graph
}

func (g *lazyGraph) free() {
	g.graph.Free()
	*g = lazyGraph{}
}

// run enqueues work, which may modify only out.
func (g *lazyGraph) run(s *ops.Scope, out torch.Tensor, work func(s *ops.Scope)) {
	if g.graph.IsValid() {
		s.Replay(g.graph)
		return
	}
	if g.graph != nil { // freed after running out of memory
		g.free()
	}
	g.eagerRuns++
	if g.eagerRuns == captureAfter && s.Device().GraphsEnabled() {
		g.capture(s, out, work)
	} else {
		work(s)
	}
}

// capture runs work, and keeps it as a CUDA graph if the graph's result is bit-identical.
func (g *lazyGraph) capture(s *ops.Scope, out torch.Tensor, work func(s *ops.Scope)) {
	before := s.Scale(out, 1) // a copy
	work(s)
	want := s.Scale(out, 1)
	s.CopyInto(out, before)
	graph, err := s.Capture(work)
	if err == nil && s.Item(s.Call("count_nonzero", s.Call("ne.Tensor", out, want))) == 0 {
		g.graph = graph
		return
	}
	graph.Free()
	s.CopyInto(out, want)
}
