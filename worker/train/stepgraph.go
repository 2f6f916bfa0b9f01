package train

import (
	"context"
	"errors"
	"fmt"
	"hash/crc64"
	"slices"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/job"
	"mp/ops"
	"mp/ops/pixel"
)

// The host takes longer to launch the kernels of a step than a fast GPU to run them. So a worker's shards of a step are captured as one CUDA graph,
// from the records to the gradients. Their inputs are first staged at fixed addresses on the GPU. The update stays outside, because its
// arguments hold the learning rate.

const (
	// captureAfter is the number of eager steps of a kind before its capture: libraries load and choose their kernels in the first.
	captureAfter = 2
	// longestCaptured bounds the duration of a captured step. A longer one gains nothing, and a replay reports no progress to the coordinator.
	longestCaptured = time.Second
)

// stepGraph is a captured step, or what is to become one.
type stepGraph struct {
	step   stepShape   // of the step under way
	staged []shardInfo // its shards that wait for the last one
	failed bool        // a capture did, so none is tried again
	reason string      // why steps were last reported not to be captured

	kind    stepKind
	eager   int            // steps of the kind since there is no graph
	host    []byte         // inputs and orders of all shards
	device  torch.Tensor   // the same on the GPU, uint8
	records []torch.Tensor // of each shard, if the pack is not resident
	signs   []torch.Tensor // of each shard after the step, in free adversarial training

	graph   *ops.Graph
	vectors []*Vector  // that it writes
	marks   *ops.Marks // of its last backward pass; nil if alone
}

// stepShape holds the arguments of BeginStep.
type stepShape struct {
	shards int
	alone  bool // the graph includes the sum
}

// stepKind is what is fixed in a graph.
type stepKind struct {
	stepShape
	shardKind
	spec        pixel.OutSpec
	recordBytes int // of a shard; 0: the pack is resident
	ordersAt    int // where a shard's orders follow its inputs
}

// stride is the number of staged bytes of a shard.
func (k stepKind) stride() int { return aligned(k.ordersAt + k.n*ops.OrderBytes) }

func aligned(bytes int) int { return (bytes + 15) / 16 * 16 }

// capturable reports whether a shard's step can be captured. An epoch's last, smaller batch and the rest of a step that a fault interrupted run
// eagerly and leave the graph as it is.
func (r *Replica) capturable(b *loader.Batch) bool {
	switch {
	case r.Device.IsCPU():
	case !r.Device.StepsAlone():
		r.notCaptured("libmpcuda.so is missing or does not run on this GPU")
	case r.graph.failed || !r.Device.Graphs():
	case r.Spec.AdvClean > 0 && r.Spec.Adversarial != job.AdversarialFree && r.Adversary.regime().attacks:
		r.notCaptured("with --adv-clean the number of attacked images differs between steps")
	default:
		return b.X == nil && r.graph.step.shards > 0 && len(r.computed) == 0 && r.Images(b.Step) == r.Spec.BatchSize
	}
	return false
}

// notCaptured reports a reason once.
func (r *Replica) notCaptured(reason string) {
	if r.graph.reason != reason {
		r.graph.reason = reason
		r.Tell("graph", "training steps are not captured as a CUDA graph, so the host launches each kernel: "+reason, false)
	}
}

// stage puts a shard's inputs where a graph reads them. With the step's last shard it enqueues all of them.
func (r *Replica) stage(ctx context.Context, b *loader.Batch, packed []byte, ready *Ready) error {
	if err := pixel.Check(len(b.Records)/b.Spec.RecordBytes(), b.Index, b.Warps, b.Spec); err != nil {
		return err
	}
	g, i := &r.graph, len(r.graph.staged)
	kind := stepKind{stepShape: g.step, shardKind: r.kindOf(b), spec: b.Spec, ordersAt: aligned(len(packed))}
	if !b.IsResident() {
		kind.recordBytes = len(b.Records)
	}
	err := r.enqueue(func(s *ops.Scope) {
		if kind != g.kind {
			g.allocate(s, kind)
		}
		if kind.recordBytes > 0 && s.Err() == nil {
			s.CopyInto(g.records[i], s.Records(b.Records))
		}
	})
	if err == nil {
		_, err = r.Slot(context.Background(), b.Shard)
	}
	if err != nil {
		return err
	}
	room := g.host[i*kind.stride():]
	copy(room, packed)
	copy(room[kind.ordersAt:], ops.AppendOrders(nil, b.Index, b.Warps))
	if g.staged = append(g.staged, infoOf(b)); len(g.staged) < kind.shards {
		return nil
	}
	err = r.enqueue(func(s *ops.Scope) {
		r.launch(ctx, s, ready)
		for i, signs := range g.signs {
			r.Shards[g.staged[i].shard].Signs = r.readSigns(s, signs)
		}
	})
	if err != nil {
		return err
	}
	r.finish(g.staged...)
	r.ahead.summed = kind.alone
	return nil
}

// isStaged reports whether a shard of the step under way was given to stage.
func (r *Replica) isStaged(shard int) bool {
	return slices.ContainsFunc(r.graph.staged, func(c shardInfo) bool { return c.shard == shard })
}

// launch enqueues the staged shards: by a replay if there is a graph, else eagerly.
func (r *Replica) launch(ctx context.Context, s *ops.Scope, ready *Ready) {
	g, vectors := &r.graph, r.vectorsOf(r.graph.staged)
	s.CopyUp(g.device, g.host)
	if g.graph.Alive() && slices.Equal(vectors, g.vectors) {
		s.Replay(g.graph)
		ready.setMarks(g.marks)
		return
	}
	if g.graph != nil { // it writes other vectors, or was freed for its memory
		g.dropGraph()
	}
	if g.eager+1 != captureAfter {
		r.computeStaged(ctx, s, vectors, r.marked(ready))
	} else {
		ready.setMarks(nil) // the sum waits for all that follows
		clock := s.StartClock()
		r.computeStaged(ctx, s, vectors, nil)
		clock.Stop(s)
		switch took, err := clock.Read(); {
		case err != nil || s.Err() != nil:
			s.Fail(err)
		case took > longestCaptured:
			r.notCaptured(fmt.Sprintf("a step takes more than %s, so the launches do not matter", longestCaptured))
		default:
			r.capture(s, vectors)
		}
	}
	if s.Err() == nil {
		g.eager++
	}
}

// computeStaged is the content of the graph. ready is for the last shard.
func (r *Replica) computeStaged(ctx context.Context, s *ops.Scope, vectors []*Vector, ready *Ready) {
	g, k := &r.graph, r.graph.kind
	for i, v := range vectors {
		c := s.Child()
		staged := c.Narrow(g.device, 0, int64(i*k.stride()), int64(k.stride()))
		var records torch.Tensor
		if k.recordBytes > 0 {
			records = g.records[i]
		} else {
			records = c.Resident(r.Train.Hash())
		}
		in, out := unpack(c, k.shardKind, staged), output{vector: v, place: i}
		orders := c.Narrow(staged, 0, int64(k.ordersAt), int64(k.n*ops.OrderBytes))
		in.images = toChannels(c, c.GatherOrdered(records, orders, k.n, k.spec), r.InputSpec.Channels)
		if i == len(vectors)-1 {
			out.ready = ready
		}
		if signs := r.compute(ctx, c, in, out); ops.Defined(signs) {
			c.CopyInto(g.signs[i], signs)
		}
		c.Close()
	}
	if k.alone {
		r.sumOnDevice(s, vectors)
	}
}

// capture makes a graph of the shards that were just computed, and keeps it if its replay gives the same bits. Either way their results are
// the same afterwards.
func (r *Replica) capture(s *ops.Scope, vectors []*Vector) {
	g := &r.graph
	results := append([]torch.Tensor{s.Narrow(r.report, 0, reportShards, int64(ops.TallySize*len(vectors)))}, g.signs...)
	for _, v := range vectors {
		results = append(results, v.Whole)
	}
	var ready *Ready
	if g.kind.alone {
		results = append(results, s.Narrow(r.Sum.Whole, 0, 0, int64(r.Layout.Grads+r.Layout.Stats)))
	} else {
		g.marks = ops.NewMarks(true)
		ready = &Ready{Marks: g.marks}
	}
	stopped, statistics := s.Narrow(r.report, 0, reportStopped, 1), r.Model.Buffers.Buffer()
	checked := append([]torch.Tensor{stopped, statistics, r.Model.Params.Buffer()}, results...)
	want, rewind := checksum(s, checked), saved(s, stopped, statistics, r.Adversary.counters())
	zero := s.Zeros(ops.Float32, 1)
	for _, t := range results { // what the graph leaves out must not be there already
		s.CopyInto(t, zero)
	}
	graph, err := s.Capture(func(c *ops.Scope) { r.computeStaged(context.Background(), c, vectors, ready) })
	g.graph, g.vectors = graph, vectors
	if err == nil && checksum(s, checked) == want && s.Err() == nil {
		rewind()
		return
	}
	g.dropGraph()
	if s.Err() != nil { // the step fails, whatever the graph did
		return
	}
	g.failed = true
	r.weightsMoved = g.kind.awp
	r.restore(s)
	rewind()
	r.computeStaged(context.Background(), s, vectors, nil)
	rewind()
	if err != nil {
		r.notCaptured(withoutAdvice(err))
		return
	}
	r.Tell("graph", "a training step that was captured as a CUDA graph gave a different result from eager execution, so the graph is not used; training continues without it", true)
}

// saved copies tensors, of which some may be undefined, and returns a function that writes the copies back.
func saved(s *ops.Scope, tensors ...torch.Tensor) (rewind func()) {
	tensors = slices.DeleteFunc(tensors, func(t torch.Tensor) bool { return !ops.Defined(t) })
	var copies []torch.Tensor
	for _, t := range tensors {
		copies = append(copies, s.Scale(t, 1))
	}
	return func() {
		for i, t := range tensors {
			s.CopyInto(t, copies[i])
		}
	}
}

// checksum synchronizes, and returns the CRC-64 of tensors.
func checksum(s *ops.Scope, tensors []torch.Tensor) (sum uint64) {
	table := crc64.MakeTable(crc64.ECMA)
	for _, t := range tensors {
		if s.Err() != nil {
			return 0
		}
		if bytes := make([]byte, ops.Numel(t.Shape())*int64(ops.SizeOf(t.Dtype()))); len(bytes) > 0 {
			s.Fail(ops.Read(t, bytes))
			sum = crc64.Update(sum, table, bytes)
		}
	}
	return sum
}

// withoutAdvice is an error without the advice for a GPU that fails: this one continues.
func withoutAdvice(err error) string {
	if t := new(ops.Trouble); errors.As(err, &t) {
		return t.Text
	}
	return err.Error()
}

// allocate makes room for the inputs of another kind of step.
func (g *stepGraph) allocate(s *ops.Scope, k stepKind) {
	g.free()
	g.host = make([]byte, k.stride()*k.shards)
	g.device = s.Release(s.Zeros(ops.Uint8, int64(len(g.host))))
	perShard := func(bytes int) (all []torch.Tensor) {
		for i := 0; i < k.shards && bytes > 0; i++ {
			all = append(all, s.Release(s.Zeros(ops.Uint8, int64(bytes))))
		}
		return all
	}
	g.records, g.signs = perShard(k.recordBytes), perShard(k.signBytes)
	if s.Err() == nil {
		g.kind = k
	}
}

// dropGraph is called on the device, as free is.
func (g *stepGraph) dropGraph() {
	g.graph.Free()
	g.marks.Free()
	g.graph, g.vectors, g.marks, g.eager = nil, nil, nil, 0
}

func (g *stepGraph) free() {
	g.dropGraph()
	for _, t := range append(slices.Concat(g.records, g.signs), g.device) {
		ops.Free(t)
	}
	g.kind, g.device, g.records, g.signs = stepKind{}, torch.Tensor{}, nil, nil
}
