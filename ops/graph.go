package ops

// #include "csrc/graph.h"
import "C"

import (
	"errors"
	"fmt"
	"time"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/fastpath"
)

// In this file, Replay launches a CUDA graph; it is unrelated to the replays of free adversarial training.

// Graph is a CUDA graph: captured GPU work that is launched with a single call. Only the device's
// thread may use it.
//
// A graph keeps its own memory pool between launches. DoWithOOMRetry frees the device's graphs when memory
// runs out.
type Graph struct {
	device *Device
	graph  *C.mp_graph // nil after Free
	bytes  int64       // size of the memory pool
}

// captureDeadline limits a capture and its first launch. Captured work takes about a second at most.
const captureDeadline = 2 * time.Minute

// errCapturing is wrapped by the error of an operation that needs the host during capture.
var errCapturing = errors.New("host-to-device copy during CUDA graph capture")

// GraphsEnabled reports whether CUDA graphs are supported and enabled on the device.
func (d *Device) GraphsEnabled() bool {
	return !d.IsCPU() && !d.graphsDisabled.Load() && d.FastPaths().Enabled(fastpath.Graphs) && C.mp_graphs() != 0
}

// DisableGraphs disables CUDA graphs on the device.
func (d *Device) DisableGraphs() { d.graphsDisabled.Store(true) }

// Capture records the GPU work that f enqueues as a CUDA graph, and launches it once as a check.
// Each Replay repeats the work on the current contents of the same tensors, with the same scalar
// arguments.
//
// Tensors that f creates are freed and must not be used afterwards. f must not read values back to
// the host. It must have run once before, because libraries load and select their kernels on first
// use. An error does not fail the scope.
func (s *Scope) Capture(f func(c *Scope)) (*Graph, error) {
	if s.err != nil {
		return nil, s.err
	}
	d, message := s.device, s.errorBuffer()
	defer d.FastPaths().Enter(fastpath.Graphs, "the capture of a CUDA graph", captureDeadline)()
	g := &Graph{device: d}
	if err := statusError(C.mp_graph_begin(C.int(d.config.GPU), &g.graph, &message[0]), "begin CUDA graph capture", message); err != nil {
		return nil, err
	}
	d.capturing, d.hasCaptured = true, true
	c := &Scope{device: d} // not a child, so its error does not propagate to s
	f(c)
	c.Close()
	d.capturing = false
	var bytes C.int64_t
	err := statusError(C.mp_graph_end(g.graph, &bytes, &message[0]), "end CUDA graph capture", message)
	if c.err != nil {
		err = c.err // the root cause
	}
	g.bytes = int64(bytes)
	d.graphs[g] = true
	d.graphBytes.Add(g.bytes)
	if err == nil {
		err = statusError(C.mp_graph_launch(g.graph, &message[0]), "launch a graph", message)
	}
	if err == nil {
		err = statusError(C.mp_synchronize(C.int(d.config.GPU), &message[0]), "synchronize after the first CUDA graph replay", message)
	}
	if err != nil {
		d.countReported(err)
		g.Free()
		return nil, err
	}
	return g, nil
}

// Replay launches g on the device. It does not wait for completion.
func (s *Scope) Replay(g *Graph) {
	if s.err != nil {
		return
	}
	if !g.IsValid() {
		s.Fail(errors.New("replay a CUDA graph that was freed"))
		return
	}
	message := s.errorBuffer()
	if err := statusError(C.mp_graph_launch(g.graph, &message[0]), "launch a graph", message); err != nil {
		s.Fail(err)
	}
}

// IsValid reports whether g is non-nil and has not been freed.
func (g *Graph) IsValid() bool { return g != nil && g.graph != nil }

// Free waits for the GPU and releases g's memory. It is idempotent.
func (g *Graph) Free() {
	if !g.IsValid() {
		return
	}
	C.mp_graph_free(g.graph)
	g.graph = nil
	delete(g.device.graphs, g)
	g.device.graphBytes.Add(-g.bytes)
}

// freeGraphs must be called on the device's thread.
func (d *Device) freeGraphs() {
	for g := range d.graphs {
		g.Free()
	}
}

// CopyToDevice copies bytes into the GPU tensor t asynchronously. The caller may modify bytes as soon as
// it returns.
func (s *Scope) CopyToDevice(t torch.Tensor, bytes []byte) {
	if s.err != nil || len(bytes) == 0 {
		return
	}
	message := s.errorBuffer()
	status := C.mp_copy_up(handle(t), unsafe.Pointer(unsafe.SliceData(bytes)), C.int64_t(len(bytes)), &message[0])
	if err := statusError(status, fmt.Sprintf("copy %d bytes to %s", len(bytes), s.device), message); err != nil {
		s.Fail(err)
	}
}
