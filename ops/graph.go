package ops

// #include "csrc/graph.h"
import "C"

import (
	"context"
	"errors"
	"fmt"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"
)

// Graph is work of a GPU that one call starts, however much it is: a CUDA graph. It belongs to the device's thread.
//
// It has memory of its own, as much as the work needs, and keeps it between two launches. The device frees its graphs where
// memory runs out (DoAgain).
type Graph struct {
	device *Device
	graph  *C.mp_graph // nil: freed
	bytes  int64       // that it holds
}

// errCapturing is wrapped where a graph would need the host.
var errCapturing = errors.New("host-to-device copy during CUDA graph capture")

// Graphs says whether the device has graphs.
func (d *Device) Graphs() bool { return !d.IsCPU() && !d.withoutGraphs.Load() && C.mp_graphs() != 0 }

// WithoutGraphs turns them off.
func (d *Device) WithoutGraphs() { d.withoutGraphs.Store(true) }

// Capture returns what f asks the GPU for, as a graph, and launches it once to see that it runs. Each Replay does all of it, on the
// tensors that f used, with what they hold then. Tensors that f makes are freed and must not be used; the numbers in f's calls never
// change. f must not read a value, and must have run before, since libraries load and choose their kernels the first time. An error
// leaves the scope as it was.
func (s *Scope) Capture(f func(c *Scope)) (*Graph, error) {
	if s.err != nil {
		return nil, s.err
	}
	d, message := s.device, s.message()
	g := &Graph{device: d}
	if err := check(C.mp_graph_begin(C.int(d.config.GPU), &g.graph, &message[0]), "begin CUDA graph capture", message); err != nil {
		return nil, err
	}
	d.capturing = true
	c := &Scope{device: d} // no child: what fails here fails nothing else
	f(c)
	c.Close()
	d.capturing = false
	var bytes C.int64_t
	err := check(C.mp_graph_end(g.graph, &bytes, &message[0]), "end CUDA graph capture", message)
	if c.err != nil {
		err = c.err // the first cause
	}
	g.bytes = int64(bytes)
	d.graphs[g] = true
	d.graphBytes.Add(g.bytes)
	if err == nil {
		err = check(C.mp_graph_launch(g.graph, &message[0]), "launch a graph", message)
	}
	if err == nil {
		err = check(C.mp_synchronize(C.int(d.config.GPU), &message[0]), "synchronize after the first CUDA graph replay", message)
	}
	if err != nil {
		g.Free()
		return nil, err
	}
	return g, nil
}

// Replay does g's work after what the device was asked for before. It does not wait for it.
func (s *Scope) Replay(g *Graph) {
	if s.err != nil {
		return
	}
	if !g.Alive() {
		s.Fail(errors.New("replay a CUDA graph that was freed"))
		return
	}
	message := s.message()
	if err := check(C.mp_graph_launch(g.graph, &message[0]), "launch a graph", message); err != nil {
		s.Fail(err)
	}
}

// Alive says whether g can be launched.
func (g *Graph) Alive() bool { return g != nil && g.graph != nil }

// Free waits for the GPU and gives g's memory back. A second call does nothing.
func (g *Graph) Free() {
	if !g.Alive() {
		return
	}
	C.mp_graph_free(g.graph)
	g.graph = nil
	delete(g.device.graphs, g)
	g.device.graphBytes.Add(-g.bytes)
}

// DoAgain is Do for work that can be done twice: where memory runs out while graphs hold some, they are freed, and f runs once more.
func (d *Device) DoAgain(ctx context.Context, f func(s *Scope) error) error {
	err := d.Do(ctx, f)
	if !errors.Is(err, ErrOutOfMemory) || d.graphBytes.Load() == 0 {
		return err
	}
	if failed := d.Do(ctx, func(*Scope) error { d.freeGraphs(); return nil }); failed != nil {
		return errors.Join(err, failed)
	}
	return d.Do(ctx, f)
}

// freeGraphs is called on the device's thread.
func (d *Device) freeGraphs() {
	for g := range d.graphs {
		g.Free()
	}
}

// CopyUp overwrites t, on a GPU, with bytes, which may change at once. It does not wait for the GPU.
func (s *Scope) CopyUp(t torch.Tensor, bytes []byte) {
	if s.err != nil || len(bytes) == 0 {
		return
	}
	message := s.message()
	status := C.mp_copy_up(handle(t), unsafe.Pointer(unsafe.SliceData(bytes)), C.int64_t(len(bytes)), &message[0])
	if err := check(status, fmt.Sprintf("copy %d bytes to %s", len(bytes), s.device), message); err != nil {
		s.Fail(err)
	}
}
