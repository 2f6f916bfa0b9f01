package train

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data"
	"mp/model"
	"mp/ops"
	"mp/ops/pixel"
)

// A step of a GPU that needs nobody is the same calls each time, and the host takes longer to make them than a fast GPU to do what they ask
// for. So they are recorded, from the images to the sum of the gradients, and one call starts them all. What differs between steps is copied to a
// place on the GPU first; the update has the learning rate and other numbers in its arguments, and stays a call of its own.

// recordAfter is the number of steps of a kind that are computed before one is recorded: libraries load and choose their kernels in the first.
const recordAfter = 2

// stepGraph is a recorded step, or what is to become one.
type stepGraph struct {
	off     bool // steps are not recorded, or not any more
	kind    stepKind
	done    int          // steps of the kind that were computed call by call since there is no graph
	here    []byte       // what the step under way is told
	there   torch.Tensor // the same on the device, uint8
	told    int          // shards of the step under way that it knows of
	waiting bool         // they wait for the graph
	graph   *ops.Graph
}

// stepKind is what is fixed in a recorded step.
type stepKind struct {
	first   *byte // of the pack's records, which lie on the device
	spec    pixel.OutSpec
	images  int // of a shard
	classes int // of soft labels; 0: there are none
}

// bytes is the length of what a shard is told: labels, keys, orders of images and soft labels, to a multiple of 16.
func (k stepKind) bytes() int { return (k.images*(8+8+ops.OrderBytes+4*k.classes) + 15) / 16 * 16 }

// AskAlone is Ask for a device that does the whole step. It may leave the shard for CommitAhead.
func (r *Replica) AskAlone(b *data.Batch) error {
	g := &r.ahead.steps
	if !r.records(b) {
		return r.Ask(b, nil)
	}
	if err := pixel.Check(len(b.Records)/b.Spec.RecordBytes(), b.Index, b.Warps, b.Spec); err != nil {
		return err
	}
	i, n := len(r.ahead.computed), g.kind.bytes()
	told := ops.AppendOrders(slices.Concat(ops.BytesOf(b.Labels), ops.BytesOf(b.Keys)), b.Index, b.Warps)
	copy(g.here[i*n:], append(told, ops.BytesOf(b.Soft)...))
	g.told++
	return r.ask(b, func(s *ops.Scope, into torch.Tensor) {
		if i == 0 {
			g.waiting = g.graph.Alive()
		}
		if g.waiting {
			return
		}
		s.CopyUp(s.Narrow(g.there, 0, int64(i*n), int64(n)), g.here[i*n:(i+1)*n])
		r.compute(s, i, r.givenThere(s, i), into, r.ahead.before[r.ahead.turn].model, nil)
	})
}

// records says whether the step that a shard belongs to is, or can become, a recorded one, and makes room for what that is told.
func (r *Replica) records(b *data.Batch) bool {
	g := &r.ahead.steps
	g.off = g.off || !r.Device.Graphs()
	if g.off || b.X != nil || r.Images(b.Step) != r.Spec.BatchSize || !r.Device.Kept(b.Records) {
		return false
	}
	kind := stepKind{first: &b.Records[0], spec: b.Spec, images: len(b.IDs), classes: len(b.Soft) / len(b.IDs)}
	if kind == g.kind {
		return true
	}
	err := r.Device.Do(context.Background(), func(s *ops.Scope) error {
		g.free()
		*g = stepGraph{kind: kind, here: make([]byte, kind.bytes()*r.Spec.Shards)}
		g.there = s.Release(s.Zeros(ops.Uint8, int64(len(g.here))))
		return s.Err()
	})
	if err != nil { // whoever computes next hears of it
		g.kind = stepKind{}
	}
	return err == nil
}

// givenThere is the i-th shard of what the step was told.
func (r *Replica) givenThere(s *ops.Scope, i int) given {
	g := &r.ahead.steps
	n, k := int64(g.kind.images), int64(g.kind.classes)
	at := int64(i * g.kind.bytes())
	next := func(bytes int64) torch.Tensor {
		at += bytes
		return s.Narrow(g.there, 0, at-bytes, bytes)
	}
	out := given{labels: s.ViewAs(next(8*n), ops.Int64), weight: float64(n) / float64(r.Spec.BatchSize)}
	out.mode = model.Mode{Train: true, Keys: s.ViewAs(next(8*n), ops.Int64)}
	out.images = toChannels(s, s.GatherOrdered(r.Train.Records(), next(n*int64(ops.OrderBytes)), int(n), g.kind.spec), r.InputSpec.Channels)
	out.wanted = out.labels
	if k > 0 {
		out.wanted = s.Reshape(s.ViewAs(next(4*n*k), ops.Float32), n, k)
	}
	return out
}

// step computes all shards that the device was told of, and their sum.
func (r *Replica) step(s *ops.Scope, vectors []torch.Tensor) {
	s.CopyInto(r.Before, r.Model.Buffers.Buffer())
	for i, v := range vectors {
		c := s.Child()
		r.compute(c, i, r.givenThere(c, i), v, r.Before, nil)
		c.Close()
	}
	r.fixedSum(s, vectors)
}

// launch does the step that waits for the graph.
func (r *Replica) launch(s *ops.Scope, vectors []torch.Tensor) {
	g := &r.ahead.steps
	s.CopyUp(g.there, g.here)
	if g.graph.Alive() {
		s.Launch(g.graph)
	} else { // it was freed since the first shard
		r.step(s, vectors)
	}
}

// record makes a graph of the step that was just computed, and keeps it if that gives the same bits. The sum is the same before and after.
func (r *Replica) record(s *ops.Scope, vectors []torch.Tensor) {
	g := &r.ahead.steps
	if g.off || g.graph.Alive() || g.told != len(vectors) {
		return
	}
	if g.done++; g.done < recordAfter {
		return
	}
	results := []torch.Tensor{
		s.Narrow(r.Sum.Whole, 0, 0, int64(r.Layout.Grads+r.Layout.Stats)),
		s.Narrow(r.ahead.report, 0, reportStopped, 1), s.Narrow(r.ahead.report, 0, reportShards, int64(ops.TallySize*len(vectors))), // the norm is the update's
	}
	want, nothing := read(s, results), s.Zeros(ops.Float32, 1)
	for _, t := range slices.Concat(results, vectors) { // what the graph leaves out must not be there already
		s.CopyInto(t, nothing)
	}
	graph, err := s.Record(func(c *ops.Scope) { r.step(c, vectors) })
	if got := read(s, results); err == nil && slices.EqualFunc(got, want, bytes.Equal) {
		g.graph = graph
		return
	}
	graph.Free()
	if s.Err() != nil { // the step fails, whatever the graph did
		return
	}
	g.off = true
	for i, t := range results {
		s.CopyUp(t, want[i])
	}
	s.CopyInto(r.Model.Buffers.Buffer(), r.ahead.before[r.ahead.turn].model)
	if err != nil {
		r.Tell("graph", fmt.Sprintf("training steps are not recorded as a CUDA graph, so that the host starts each of their kernels: %v", withoutAdvice(err)), false)
		return
	}
	r.Tell("graph", "a training step that was recorded as a CUDA graph gave other bits than the step itself, so that the graph is not used; training goes on without it", true)
}

// DropGraph gives up what only a device that does whole steps needs.
func (r *Replica) DropGraph() {
	if g := &r.ahead.steps; ops.Defined(g.there) {
		r.measure(func(*ops.Scope) { g.free() })
	}
}

// read waits for tensors and returns their bytes.
func read(s *ops.Scope, tensors []torch.Tensor) [][]byte {
	out := make([][]byte, len(tensors))
	for i, t := range tensors {
		if s.Err() != nil {
			return nil
		}
		out[i] = make([]byte, ops.Numel(t.Shape())*int64(ops.SizeOf(t.Dtype())))
		if err := ops.Read(t, out[i]); err != nil {
			s.Fail(err)
		}
	}
	return out
}

// withoutAdvice is an error without the advice for a GPU that fails: this one goes on.
func withoutAdvice(err error) string {
	if t := new(ops.Trouble); errors.As(err, &t) {
		return t.Text
	}
	return err.Error()
}

// forget ends the step under way.
func (g *stepGraph) forget() { g.told, g.waiting = 0, false }

// free is called on the device.
func (g *stepGraph) free() {
	g.graph.Free()
	ops.Free(g.there)
	g.there, g.kind = torch.Tensor{}, stepKind{}
}
