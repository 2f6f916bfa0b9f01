package train

import (
	"context"
	"errors"
	"hash/crc64"
	"slices"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/internal/fastpath"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics"
)

// Launching a step's kernels takes the host longer than a fast GPU needs to run them. A worker's shards of a step are
// therefore captured as one CUDA graph, from the image records to the gradients. Their inputs are staged at fixed
// device addresses. The optimizer update is not captured, because the learning rate is a kernel argument.

const (
	// captureAfter is the number of eager steps of a kind before its capture. Libraries select their kernels in the first.
	captureAfter = 2

	notCaptured = "training steps are not captured as a CUDA graph, so the host launches each kernel: "
)

// stepGraph stages the shards of a step, and runs them eagerly until it has captured a CUDA graph to replay.
type stepGraph struct {
	runner  *shardRunner // enqueues one shard's attack, forward and backward pass
	buffers *Buffers

	shape       stepShape   // of the current step
	staged      []shardInfo // the current step's shards, which are launched with the last one
	sumEnqueued bool        // the current step's launch included the sum
	inputs      stagingArea

	graph       *ops.Graph
	partner     *ops.Graph       // of the attackGraph, which shares its memory; may be nil or freed
	offsets     []int            // see listOffsets
	vectors     []*Vector        // the graph's outputs: each shard's gradients, running statistics and metrics
	readyEvents *ops.ReadyEvents // of the graph's last backward pass; nil for a local step
	eagerSteps  int              // of this kind, since there has been no graph
	hasReplayed bool             // graph has computed a step

	loggedReason string // the last argument of logNotCaptured
}

// stepShape holds the arguments of Stepper.BeginStep.
type stepShape struct {
	shards int
	local  bool // this device has all shards, and the graph includes their sum
}

func (g *stepGraph) beginStep(shape stepShape) {
	g.shape = shape
	g.staged = nil
	g.sumEnqueued = false
}

// canStage reports whether the current step, of which b is a shard, can run as a graph. The rest of an interrupted step
// runs eagerly, and so does one that must repeat its attack. Neither invalidates the graph.
func (g *stepGraph) canStage(b *loader.Batch) bool {
	r := g.runner
	p := r.state.Position
	noShardComputed := g.shape.shards > 0 && len(g.buffers.computed) == 0
	missesCache := r.attacked.isUsed && r.adversary.phase(p).perturbsImages && !r.attacked.holds(g.buffers, p)
	return g.canCapture(b, p) && noShardComputed && !missesCache
}

// canCapture reports whether the device and the step at p, of which b is a shard, allow a graph. Partial batches do not.
func (g *stepGraph) canCapture(b *loader.Batch, p Position) bool {
	device := g.runner.state.env.Device
	j := g.runner.state.Job
	if device.IsCPU() {
		return false
	}
	if !device.SupportsAsyncStep() {
		g.logNotCaptured("libmpcuda.so is missing or does not run on this GPU")
		return false
	}
	if !device.GraphsEnabled() {
		return false
	}
	attacksSubset := j.Spec.AdvClean > 0 && j.Spec.Adversarial != job.AdversarialFree
	if attacksSubset && g.runner.adversary.phase(p).perturbsImages {
		g.logNotCaptured("with --adv-clean the number of attacked images differs between steps")
		return false
	}
	gathersOnDevice := b.X == nil
	isFullBatch := j.BatchSize(b.Step) == j.Spec.BatchSize
	return gathersOnDevice && isFullBatch
}

// logNotCaptured logs why steps run eagerly, unless the reason is unchanged.
func (g *stepGraph) logNotCaptured(reason string) {
	if g.loggedReason != reason {
		g.loggedReason = reason
		g.runner.state.env.Log(metrics.TopicEager, notCaptured+reason, false)
	}
}

// logReplay logs the first step that a graph computes.
func (g *stepGraph) logReplay() {
	if !g.hasReplayed {
		g.hasReplayed = true
		g.runner.state.env.Log(metrics.TopicReplay, "training steps run as a CUDA graph", false)
	}
}

// stageShard copies a shard's inputs to the staging area. At the step's last shard it launches all of them.
func (g *stepGraph) stageShard(ctx context.Context, b *loader.Batch, packed []byte, ready *ReadySignal) error {
	kind := newSlotKind(g.shape, g.runner.kindOf(b, g.runner.state.Position), b, packed)
	err := g.runner.enqueue(func(s *ops.Scope) {
		if !g.inputs.hasSlot(len(g.staged), kind) {
			g.freeGraph()
			g.inputs.replaceSlots(s, len(g.staged), kind)
		}
		g.inputs.fillSlot(s, len(g.staged), b, packed)
	})
	if err == nil {
		_, err = g.buffers.Reserve(context.Background(), b.Shard)
	}
	if err != nil {
		return err
	}
	g.staged = append(g.staged, shardInfoOf(b))
	if len(g.staged) < kind.shards {
		return nil
	}
	err = g.runner.enqueue(func(s *ops.Scope) {
		g.launch(ctx, s, ready)
		for i, bytes := range g.inputs.sampleStates() {
			g.buffers.Vector(g.staged[i].shard).SampleState = g.runner.readSampleState(s, bytes)
		}
	})
	if err != nil {
		return err
	}
	g.buffers.markComputed(g.staged...)
	g.sumEnqueued = kind.local
	return nil
}

// isStaged reports whether a shard of the current step has been staged.
func (g *stepGraph) isStaged(shard int) bool {
	return slices.ContainsFunc(g.staged, func(info shardInfo) bool { return info.shard == shard })
}

// launch enqueues the staged shards: it replays the graph if there is one, and otherwise runs them eagerly.
func (g *stepGraph) launch(ctx context.Context, s *ops.Scope, ready *ReadySignal) {
	vectors := g.buffers.vectorsOf(g.staged)
	s.CopyToDevice(g.inputs.device, g.inputs.host)
	hasSameOutputs := slices.Equal(vectors, g.vectors) && slices.Equal(g.listOffsets(), g.offsets)
	if g.graph.IsValid() && hasSameOutputs {
		s.Replay(g.graph)
		ready.setEvents(g.readyEvents)
		g.logReplay()
		return
	}
	if g.graph != nil { // It writes to different vectors, or was freed after an out-of-memory error.
		g.freeGraph()
	}
	if g.eagerSteps+1 == captureAfter {
		ready.setEvents(nil) // The all-reduce must also wait for the capture.
		g.computeAndCapture(ctx, s, vectors)
	} else {
		g.computeStaged(ctx, s, vectors, g.runner.attachReadyEvents(ready))
	}
	if s.Err() == nil {
		g.eagerSteps++
	}
}

// listOffsets returns the rounding offsets of the staged shards, if a graph contains them.
func (g *stepGraph) listOffsets() (offsets []int) {
	if !g.shape.local && g.buffers.memory.storage != accumulated {
		return nil
	}
	quantizer := g.buffers.memory.format.At(0)
	for _, info := range g.staged {
		offsets = append(offsets, quantizer.Offset(info.shard))
	}
	return offsets
}

// computeAndCapture times an eager run of the staged shards, captures them, and keeps the graph if its replay is fast enough.
func (g *stepGraph) computeAndCapture(ctx context.Context, s *ops.Scope, vectors []*Vector) {
	clock := s.StartClock()
	g.computeStaged(ctx, s, vectors, nil)
	clock.Stop(s)
	eagerTime, err := clock.Read()
	s.Fail(err)
	if s.Err() != nil {
		return
	}
	g.capture(s, vectors, eagerTime)
	if !g.graph.IsValid() {
		return
	}
	if reason := g.graph.CheckReplayTime(); reason != nil {
		g.freeGraph()
		g.eagerSteps = captureAfter // Steps of this kind are not captured again.
		g.logNotCaptured(reason.Error())
	}
}

// computeStaged enqueues the work that a graph contains. ready applies to the last shard.
func (g *stepGraph) computeStaged(ctx context.Context, s *ops.Scope, vectors []*Vector, ready *ReadySignal) {
	j := g.runner.state.Job
	weights := g.runner.state.Model.NewWeightCache(s.Device())
	defer weights.Free()
	for i, v := range vectors {
		c := s.Child()
		slot := &g.inputs.slots[i]
		c.SetWeightCache(weights)
		in := g.inputs.readSlot(c, i, j)
		out := shardOutput{vector: v, index: i}
		if i == len(vectors)-1 {
			out.ready = ready
		}
		if sampleState := g.runner.compute(ctx, c, in, out); ops.Defined(sampleState) {
			c.CopyInto(slot.sampleState, sampleState)
		}
		g.buffers.memory.accumulate(c, i, g.staged[i].shard)
		c.Close()
	}
	if g.shape.local {
		g.buffers.sumOnDevice(s, g.staged)
	}
}

// capture records a graph of the shards that were just computed. It keeps the graph only if its
// first replay reproduces their results bit for bit, and otherwise disables capturing for this
// job. In either case the results are correct afterwards.
func (g *stepGraph) capture(s *ops.Scope, vectors []*Vector, eagerTime time.Duration) {
	st := g.runner.state
	report := g.buffers.report
	layout := g.buffers.Layout
	outputs := append([]torch.Tensor{s.Narrow(report, 0, reportShards, int64(ops.MetricsSize*len(vectors)))}, g.inputs.sampleStates()...)
	outputs = append(outputs, g.buffers.DeviceTerms(indicesOf(g.staged)).Tensors...)
	var ready *ReadySignal
	if g.shape.local {
		outputs = append(outputs, s.Narrow(g.buffers.Sum.Tensor, 0, 0, int64(layout.summedLen())))
	} else {
		g.readyEvents = ops.NewReadyEvents(true)
		ready = &ReadySignal{Events: g.readyEvents}
	}
	// report is the tensor with the step's metrics. stopped is its flag for non-finite values.
	stopped := s.Narrow(report, 0, reportStopped, 1)
	statistics := st.Model.Buffers.Buffer()
	compared := append([]torch.Tensor{stopped, statistics, st.Model.Params.Buffer()}, outputs...)
	want := checksumTensors(s, compared)
	restore := backUpTensors(s, stopped, statistics, g.runner.adversary.deviceCounts())
	zero := s.Zeros(ops.Float32, 1)
	for _, t := range outputs { // Otherwise an output that the graph fails to write would pass the comparison.
		s.CopyInto(t, zero)
	}
	options := ops.CaptureOptions{EagerTime: eagerTime, OnProgress: st.env.OnProgress, Partner: g.partner}
	graph, err := s.CaptureWith(options, func(c *ops.Scope) { g.computeStaged(context.Background(), c, vectors, ready) })
	g.graph = graph
	g.vectors = vectors
	g.offsets = g.listOffsets()
	if err == nil && checksumTensors(s, compared) == want && s.Err() == nil {
		restore()
		return
	}
	g.freeGraph()
	if s.Err() != nil { // The step fails anyway.
		return
	}

	// Undo whatever the graph did, and compute the step again.
	g.runner.backup.weightsDirty = g.inputs.slots[0].kind.phase.perturbsWeights
	g.runner.backup.restore(s)
	restore()
	g.computeStaged(context.Background(), s, vectors, nil)
	restore()
	disableGraphs(s, err)
}

// disableGraphs gives up graphs for this job after a capture has returned err, or a wrong result if that is nil.
func disableGraphs(s *ops.Scope, err error) {
	reason := "a training step that was captured as a CUDA graph gave a different result from eager execution, so the graph is not used; training continues without it"
	if err != nil {
		reason = notCaptured + messageWithoutAdvice(err)
	}
	s.Device().FastPaths().DisableForJob(fastpath.Graphs, reason)
}

// freeGraph frees the graph and keeps the staging area. It must run on the device's thread.
func (g *stepGraph) freeGraph() {
	g.graph.Free()
	g.readyEvents.Free()
	g.graph = nil
	g.vectors = nil
	g.readyEvents = nil
	g.hasReplayed = false
	g.eagerSteps = 0
}

// free frees the graph and the staging area. It must run on the device's thread.
func (g *stepGraph) free() {
	g.freeGraph()
	g.inputs.freeFrom(0)
}

// backUpTensors copies the tensors that are defined, and returns a function that writes the copies back.
func backUpTensors(s *ops.Scope, tensors ...torch.Tensor) (restore func()) {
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

// checksumTensors synchronizes with the device and returns the CRC-64 of tensors.
func checksumTensors(s *ops.Scope, tensors []torch.Tensor) (sum uint64) {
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

// messageWithoutAdvice omits the advice for a failed GPU, which does not apply to a failed capture.
func messageWithoutAdvice(err error) string {
	if deviceErr := new(ops.DeviceError); errors.As(err, &deviceErr) {
		return deviceErr.Text
	}
	return err.Error()
}
