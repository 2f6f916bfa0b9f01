package attack

import (
	"bytes"
	"errors"
	"maps"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/fastpath"
	"mp/ops"
)

// Workspace runs the stages of a computation, such as some steps of an attack. A stage is a function that reads and writes
// the workspace's named tensors, whose shapes and addresses are fixed, so a CUDA graph can replace it. The zero value runs
// every stage eagerly. Only the device's thread may use a Workspace. After an error, only Free may be called.
type Workspace struct {
	Capture bool   // replay the stages as CUDA graphs where that is possible; the results are the same
	OnPass  func() // see CountPass; may be nil

	// OnProgress is set on a worker, whose graphs must pass ops.Graph.CheckReplayTime. See ops.Scope.CaptureWith.
	OnProgress func()

	tensors   map[string]torch.Tensor
	graphs    map[string]*stageGraph
	recording *stageGraph // not nil while a stage is repeated for its capture
}

// stageGraph is a captured stage.
type stageGraph struct {
	*ops.Graph
	passes  int             // calls of CountPass
	isInput map[string]bool // for each tensor that the stage uses: whether Get comes before Set
	isSlow  bool            // the graph was freed because of its replay time
}

// Get returns a tensor, which the workspace owns. It is undefined before the first Set.
func (w *Workspace) Get(name string) torch.Tensor {
	w.recordUse(name, true)
	return w.tensors[name]
}

func (w *Workspace) recordUse(name string, isInput bool) {
	if w.recording == nil {
		return
	}
	if _, isKnown := w.recording.isInput[name]; !isKnown {
		w.recording.isInput[name] = isInput
	}
}

// Set copies t to the named tensor. The first call fixes its shape, dtype and layout.
func (w *Workspace) Set(s *ops.Scope, name string, t torch.Tensor) {
	w.recordUse(name, false)
	if to, ok := w.tensors[name]; ok {
		s.CopyInto(to, t) // does nothing if t is that tensor
		return
	}
	copied := s.Call("clone", s.Call("detach", t))
	if s.Err() != nil {
		return
	}
	if w.tensors == nil {
		w.tensors = map[string]torch.Tensor{}
	}
	w.tensors[name] = s.Release(copied)
}

// Upload is Set for bytes of the host, which become uint8 [len(b)].
func (w *Workspace) Upload(s *ops.Scope, name string, b []byte) {
	if to, ok := w.tensors[name]; ok && !s.Device().IsCPU() {
		s.CopyToDevice(to, b)
		return
	}
	w.Set(s, name, ops.From(s, b, int64(len(b))))
}

// CountPass must be called before each pass through a network. It calls OnPass, which may run other work on the device.
// For the passes in a graph, that happens before each replay.
func (w *Workspace) CountPass() {
	if w.recording != nil {
		w.recording.passes++
		if w.OnProgress != nil {
			w.OnProgress()
		}
	} else if w.OnPass != nil {
		w.OnPass()
	}
}

// Run runs a stage and waits for it. All calls with one name must pass the same computation. f may be called any number of
// times. It must not copy to or from the host, must call Get itself, and must have no effects but those of Set.
func (w *Workspace) Run(s *ops.Scope, name string, f func(c *ops.Scope)) {
	g := w.graphs[name]
	for i := 0; g != nil && g.IsValid() && i < g.passes; i++ {
		w.CountPass() // may free the graph, if other work runs out of memory
	}
	if g != nil && g.IsValid() {
		timeStage(s, func(c *ops.Scope) { c.Replay(g.Graph) })
		return
	}

	timeStage(s, f)
	device := s.Device()
	isSlow := g != nil && g.isSlow
	wantsGraph := w.Capture && !isSlow && s.Err() == nil
	if wantsGraph && device.GraphsEnabled() && device.HasRoomForGraph() {
		w.capture(s, name, f)
	}
}

// timeStage runs f in a child scope, waits for the device, and returns the elapsed time.
func timeStage(s *ops.Scope, f func(c *ops.Scope)) time.Duration {
	c := s.Child()
	defer c.Close()
	clock := c.StartClock()
	f(c)
	clock.Stop(c)
	elapsed, err := clock.Read()
	c.Fail(err)
	return elapsed
}

// capture records a stage that has just run, and leaves the tensors unchanged. It keeps the graph only if that computes
// the same bits as another eager run, and otherwise gives up graphs.
func (w *Workspace) capture(s *ops.Scope, name string, f func(c *ops.Scope)) {
	c := s.Child()
	defer c.Close()
	before := map[string]torch.Tensor{}
	for name, t := range w.tensors {
		before[name] = c.Call("clone", t)
	}
	restore := func() {
		for name, t := range before {
			c.CopyInto(w.tensors[name], t)
		}
	}
	defer restore()

	g := &stageGraph{isInput: map[string]bool{}}
	w.recording = g
	defer func() { w.recording = nil }()
	eagerTime := timeStage(c, f)
	want := w.readAll(c)
	restore()
	for name, isInput := range g.isInput {
		if !isInput { // Otherwise an output that the graph fails to write would pass the comparison.
			c.Call("fill_.Scalar", w.tensors[name], 77)
		}
	}

	var err error
	g.passes = 0
	g.Graph, err = c.CaptureWith(ops.CaptureOptions{EagerTime: eagerTime, OnProgress: w.OnProgress}, f)
	if err == nil && !maps.EqualFunc(w.readAll(c), want, bytes.Equal) {
		err = errors.New("its result differs from eager execution")
	}
	g.isSlow = err == nil && w.OnProgress != nil && g.CheckReplayTime() != nil
	if g.isSlow {
		g.Free()
	}

	if w.graphs == nil {
		w.graphs = map[string]*stageGraph{}
	}
	w.graphs[name] = g
	if err == nil || c.Err() != nil {
		return
	}

	w.freeGraphs()
	reason := err.Error()
	if deviceErr, ok := errors.AsType[*ops.DeviceError](err); ok {
		reason = deviceErr.Text // its advice is for a failed GPU
	}
	s.Device().FastPaths().DisableForJob(fastpath.Graphs, "the attack continues without CUDA graphs, with the same results, because a capture failed: "+reason)
}

// readAll returns the bytes of every tensor.
func (w *Workspace) readAll(s *ops.Scope) map[string][]byte {
	all := map[string][]byte{}
	for name, t := range w.tensors {
		all[name] = make([]byte, ops.Numel(t.Shape())*int64(ops.SizeOf(t.Dtype())))
		if s.Err() == nil {
			s.Fail(ops.Read(t, all[name]))
		}
	}
	return all
}

func (w *Workspace) freeGraphs() {
	for _, g := range w.graphs {
		g.Free()
	}
	clear(w.graphs)
}

// Free releases the graphs and tensors.
func (w *Workspace) Free() {
	w.freeGraphs()
	for _, t := range w.tensors {
		ops.Free(t)
	}
	clear(w.tensors)
}
