package train

import (
	"context"
	"errors"
	"fmt"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/allreduce"
	"mp/data"
	"mp/model"
	"mp/ops"
)

// A GPU that has all shards to itself does whole steps without the host: gradients, their sum, the update and the statistics stay
// where they are. The host asks for the next step before it hears how the last one went. Weights are the same bits as when
// the host takes part (Shard and Commit).

// Places in the report of a step; from reportShards on, ops.TallySize numbers a shard.
const (
	reportStopped = iota // not 0 once a value was no finite number: the state stays as it was before
	reportNorm           // of the gradient before clipping
	reportShards
)

// ahead is what a replica keeps for steps that the host has not heard of yet.
type ahead struct {
	report   torch.Tensor  // float64 [reportShards + ops.TallySize * shards]
	computed []shardAhead  // of the step under way
	asked    []stepAhead   // steps that nothing was heard of, in order
	before   [2]statistics // the statistics before the last two steps, by turns
	turn     int           // which of them is the step's under way
	clock    *ops.Clock    // of the step under way, where others take part
	heard    Tally         // of steps that were heard of since TakeTally
	steps    stepGraph     // does whole steps with one call
}

// statistics are the running statistics that an update changes whatever the report says: the model's, and their average.
type statistics struct{ model, average torch.Tensor }

// shardAhead is what the host knows of a shard that a device has computed.
type shardAhead struct {
	shard, images int
	hash          uint64
}

// stepAhead is a step that a device was asked for.
type stepAhead struct {
	at      Position // before it
	shards  []shardAhead
	reading *ops.Reading
	turn    int
}

// StepsAlone says whether the replica's device can do whole steps without the host. Attacks in training need the host.
func (r *Replica) StepsAlone() bool {
	return r.OnDevice && r.Adversary == nil && r.Device.StepsAlone()
}

// prepareAhead makes what steps without the host need.
func (r *Replica) prepareAhead(s *ops.Scope) {
	if ops.Defined(r.ahead.report) {
		return
	}
	r.ahead.report = s.Release(s.Zeros(ops.Float64, int64(reportShards+ops.TallySize*r.Spec.Shards)))
	for i := range r.ahead.before {
		b := &r.ahead.before[i]
		b.model = s.Release(s.Zeros(ops.Float32, r.Model.Buffers.Len()))
		if r.average != nil {
			b.average = s.Release(s.Zeros(ops.Float32, r.Model.Buffers.Len()))
		}
	}
}

// Ask asks the device for a shard of the next update: what Shard does, without waiting for it. marks, which may be nil, say when what of
// its vector is final.
func (r *Replica) Ask(b *data.Batch, marks *ops.Marks) error {
	return r.ask(b, func(s *ops.Scope, into torch.Tensor) {
		r.compute(s, len(r.ahead.computed), r.given(s, b), into, r.ahead.before[r.ahead.turn].model, marks)
	})
}

// ask runs f, which computes a shard into its vector, on the device.
func (r *Replica) ask(b *data.Batch, f func(s *ops.Scope, into torch.Tensor)) error {
	into, err := r.Slot(context.Background(), b.Shard)
	if err != nil {
		return err
	}
	started := false
	err = r.Device.DoAgain(context.Background(), func(s *ops.Scope) error {
		r.prepareAhead(s)
		before, statistics := r.ahead.before[r.ahead.turn].model, r.Model.Buffers.Buffer()
		switch {
		case len(r.ahead.computed) == 0 && !started:
			s.CopyInto(before, statistics)
		case started: // the first try may have changed them
			s.CopyInto(statistics, before)
		}
		started = s.Err() == nil
		f(s, into.Whole)
		return s.Err()
	})
	if err != nil {
		return err
	}
	into.final = true
	r.ahead.computed = append(r.ahead.computed, shardAhead{b.Shard, len(b.IDs), Fingerprints(b.Draws)})
	return nil
}

// given is a shard as the device needs it.
type given struct {
	images torch.Tensor // [N 3 S S]
	labels torch.Tensor // [N]
	wanted torch.Tensor // labels, or targets [N K]
	mode   model.Mode
	weight float64 // its share of the step's images
	hash   uint64  // sum of its images' fingerprints
}

// given copies a batch to the device.
func (r *Replica) given(s *ops.Scope, b *data.Batch) given {
	n := int64(len(b.IDs))
	g := given{images: Images(s, b), labels: ops.From(s, b.Labels, n), mode: model.Mode{Train: true, Keys: s.Keys(b.Keys)}, weight: float64(n) / float64(r.Images(b.Step)), hash: Fingerprints(b.Draws)}
	g.wanted = g.labels
	if b.Soft != nil {
		g.wanted = targets(s, b)
	}
	return g
}

// compute asks for the i-th shard of a step: gradients, statistics and tally into its vector, and its part of the report. before are the
// statistics before the step.
func (r *Replica) compute(s *ops.Scope, i int, g given, into, before torch.Tensor, marks *ops.Marks) {
	statistics := r.Model.Buffers.Buffer()
	logits := r.Model.Forward(s, g.images, g.mode)
	loss := s.CrossEntropy(logits, g.wanted, r.smoothing(), ops.ReduceMean)
	s.Tally(logits, g.labels, loss, g.hash, r.ahead.report, reportShards+ops.TallySize*i, s.Narrow(into, 0, int64(r.Layout.Tally), TallyLimbs))
	if r.Layout.Stats > 0 {
		s.CopyInto(s.Narrow(into, 0, int64(r.Layout.Grads), int64(r.Layout.Stats)), s.Scale(statistics, g.weight))
	}
	s.GradIntoMarked(s.Scale(loss, g.weight), r.Model.Params, into, marks)
	s.CopyInto(statistics, before) // not earlier: the backward pass wants them as the forward pass left them
}

// CommitAhead asks the device to update the state by the shards that Ask has named, and moves on: what Commit does with their sum.
func (r *Replica) CommitAhead() error {
	a := &r.ahead
	step := stepAhead{at: r.At, shards: a.computed, turn: a.turn}
	err := r.Device.DoAgain(context.Background(), r.sumAhead)
	if err == nil {
		err = r.Device.Do(context.Background(), func(s *ops.Scope) error { return r.updateAhead(s, &step) })
	}
	r.Touched = true
	if err != nil {
		r.Whole = false // it may have changed in part
		return fmt.Errorf("update the weights: %w", Advise(err))
	}
	a.asked, a.computed, a.turn = append(a.asked, step), nil, 1-a.turn
	r.At, r.Moved = r.After(r.At), true
	r.forget()
	return nil
}

// updateAhead changes the state by the sum, and begins to read the report.
func (r *Replica) updateAhead(s *ops.Scope, step *stepAhead) error {
	a := &r.ahead
	if r.average != nil {
		s.CopyInto(a.before[a.turn].average, r.average.Statistics())
	}
	norm := r.apply(s, a.report)
	if ops.Defined(norm) {
		s.CopyInto(s.Narrow(a.report, 0, reportNorm, 1), norm)
	}
	step.reading = s.ReadLater(a.report)
	return s.Err()
}

// sumAhead asks for the sum of the step's shards.
func (r *Replica) sumAhead(s *ops.Scope) error {
	a := &r.ahead
	var vectors []torch.Tensor
	for _, c := range a.computed {
		vectors = append(vectors, r.Shards[c.shard].Whole)
	}
	if a.steps.waiting {
		r.launch(s, vectors)
		return s.Err()
	}
	r.fixedSum(s, vectors)
	if s.Err() == nil {
		r.record(s, vectors)
	}
	return s.Err()
}

func (r *Replica) fixedSum(s *ops.Scope, vectors []torch.Tensor) {
	s.FixedSum(r.Sum.Whole, vectors, r.Layout.Grads+r.Layout.Stats, allreduce.Bits(r.Spec.Shards), r.ahead.report)
}

// Hear waits until nothing but the newest steps, as many as may be left, is unheard of. After a step with a value that is no finite
// number, the state is as before it, and the error is an allreduce.NotFiniteError.
func (r *Replica) Hear(left int) error {
	a := &r.ahead
	for len(a.asked) > left {
		step := a.asked[0]
		report, err := step.reading.Values(reportShards + ops.TallySize*r.Spec.Shards)
		if err != nil {
			r.Whole = false
			return fmt.Errorf("hear of update %d: %w", step.at.Done+1, err)
		}
		if report[reportStopped] != 0 {
			return r.takeBack(report)
		}
		var t Tally
		for i, c := range step.shards {
			of := report[reportShards+ops.TallySize*i:]
			shard := Tally{Images: uint64(c.images), Top1: uint64(of[0]), Top5: uint64(of[1]), Hash: c.hash}
			shard.AddLoss(of[2]*float64(c.images), c.images)
			t.Add(shard)
		}
		r.Norm = report[reportNorm]
		r.Epochs = record(r.Epochs, step.at.Done/r.Steps(), step.at.Done, t)
		a.heard.Add(t)
		a.asked = a.asked[1:]
	}
	return nil
}

// takeBack puts the replica back to before the first step that nothing was heard of, whose report this is.
func (r *Replica) takeBack(report []float64) error {
	a := &r.ahead
	first := a.asked[0]
	failed := &allreduce.NotFiniteError{Rank: -1, Element: r.Layout.Tally}
	for i, c := range first.shards {
		if loss := report[reportShards+ops.TallySize*i+2]; loss-loss != 0 {
			failed = &allreduce.NotFiniteError{Shard: c.shard, Element: r.Layout.Tally}
			break
		}
	}
	err := r.Device.Do(context.Background(), func(s *ops.Scope) error {
		before := a.before[first.turn]
		r.Model.Buffers.CopyFrom(s, before.model)
		if r.average != nil {
			s.CopyInto(r.average.Statistics(), before.average)
		}
		r.optimizer.TakeBack(len(a.asked))
		s.CopyInto(a.report, s.Zeros(ops.Float64, int64(len(report))))
		return s.Err()
	})
	for _, x := range a.asked[1:] {
		x.reading.Free()
	}
	r.At, a.asked, a.computed, a.turn = first.at, nil, nil, first.turn
	r.forget()
	if err != nil {
		r.Whole = false
		return errors.Join(failed, err)
	}
	return failed
}

// Sure is how far the replica is for certain: a step that nothing was heard of may be taken back.
func (r *Replica) Sure() Position {
	if len(r.ahead.asked) > 0 {
		return r.ahead.asked[0].at
	}
	return r.At
}

// StartClock and StopClock bracket what the device is asked for in a step, and ReadClock waits for it and says how long it took.
func (r *Replica) StartClock() {
	r.measure(func(s *ops.Scope) { r.ahead.clock = s.StartClock() })
}

func (r *Replica) StopClock() {
	r.measure(func(s *ops.Scope) { r.ahead.clock.Stop(s) })
}

func (r *Replica) ReadClock() (time.Duration, error) { return r.ahead.clock.Read() }

// measure runs what only measures: a device that fails says so to the next that computes.
func (r *Replica) measure(f func(s *ops.Scope)) {
	_ = r.Device.Do(context.Background(), func(s *ops.Scope) error { f(s); return s.Err() })
}

// Drop gives up the shards that are computed for the next update: Ask and Shard leave them in ways of their own.
func (r *Replica) Drop() {
	r.forget()
	if ops.Defined(r.ahead.report) {
		r.measure(func(s *ops.Scope) { s.CopyInto(r.ahead.report, s.Zeros(ops.Float64, r.ahead.report.Shape()...)) })
	}
}

// TakeTally returns what was heard of since the last call.
func (r *Replica) TakeTally() Tally {
	t := r.ahead.heard
	r.ahead.heard = Tally{}
	return t
}

// free gives up all that the device has of steps without the host.
func (a *ahead) free() {
	for _, x := range a.asked {
		x.reading.Free()
	}
	a.steps.free()
	for _, t := range []torch.Tensor{a.report, a.before[0].model, a.before[0].average, a.before[1].model, a.before[1].average} {
		ops.Free(t)
	}
	*a = ahead{}
}
