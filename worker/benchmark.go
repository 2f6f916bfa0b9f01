package worker

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"time"

	"mp/allreduce"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
)

// Benchmarks drive a Worker one step at a time, with Join and Step instead of Run. They never validate.

// StepTimes holds the all-reduce timings of one step on this worker.
type StepTimes struct {
	// Active is the time during which the all-reduce was active, including fixed-point conversion.
	// It includes waiting for slower peers, but not for this worker's own gradients.
	Active time.Duration
	// Exposed is the all-reduce time after this worker's last gradient was ready.
	Exposed time.Duration
}

// Address returns the address to pass to the other workers' Join. It is empty without a group.
func (w *Worker) Address() string {
	if w.server == nil {
		return ""
	}
	return w.server.address
}

// Join forms a group with the workers at addresses, which are ordered by rank, divides the shards
// into equal contiguous ranges, and brings all workers to the same training state. It blocks until
// all have joined. Workers whose addresses have the same host count as one machine.
func (w *Worker) Join(ctx context.Context, addresses []string) error {
	size := max(w.Size, 1)
	if len(addresses) != size {
		return fmt.Errorf("join %d workers by %d addresses: %w", size, len(addresses), job.ErrConfig)
	}
	view := &mppb.View{Number: 1, Job: "steps"}
	for rank, a := range addresses {
		host, _, _ := net.SplitHostPort(a) // a lone worker has no address
		m := &mppb.Member{Name: fmt.Sprint("rank ", rank), Address: a, Machine: "host " + host}
		for shard := w.Spec.Shards * rank / size; shard < w.Spec.Shards*(rank+1)/size; shard++ {
			m.Shards = append(m.Shards, uint32(shard))
		}
		view.Members = append(view.Members, m)
	}
	w.benchmarkView = &viewRun{engine: w.engine, assignment: assignment{view: view, rank: w.Rank}}
	if err := w.benchmarkView.joinGroup(ctx); err != nil {
		return err
	}
	if err := w.benchmarkView.recoverState(ctx); err != nil {
		return err
	}
	r := w.engine.replica
	w.engine.meter = newThroughputMeter(r, time.Now())
	w.engine.meter.pause(time.Now())
	return nil
}

// Step runs one update and returns its timings. All workers of the group must call it. After an
// error only Close may be called.
func (w *Worker) Step(ctx context.Context) (StepTimes, error) {
	v := w.benchmarkView
	if r := v.replica; r.Job.ValidationDue(r.State.Position) {
		// Skip the validation.
		r.State.Position.Epoch++
		v.meter.startEpoch(time.Now())
	}
	// The mean of one step is that step's time.
	v.meter.exposed = movingMean{}
	v.meter.reduce = movingMean{}
	if err := v.runUpdate(ctx); err != nil {
		return StepTimes{}, err
	}
	seconds := func(m movingMean) time.Duration { return time.Duration(m.seconds * float64(time.Second)) }
	return StepTimes{Active: seconds(v.meter.reduce), Exposed: seconds(v.meter.exposed)}, nil
}

// AllReduceMax returns the maximum of n over all workers. All must call it between the same two steps.
func (w *Worker) AllReduceMax(ctx context.Context, n uint32) (uint32, error) {
	all, err := w.benchmarkView.group.Exchange(ctx, binary.LittleEndian.AppendUint32(nil, n))
	if err != nil {
		return 0, err
	}
	for rank, b := range all {
		if len(b) != 4 {
			return 0, fmt.Errorf("rank %d sent %d bytes for a number: %w", rank, len(b), allreduce.ErrBroken)
		}
		n = max(n, binary.LittleEndian.Uint32(b))
	}
	return n, nil
}

// Digest returns the SHA-256 of the weights, running statistics and optimizer state.
func (w *Worker) Digest() (string, error) {
	state, err := w.benchmarkView.replica.Snapshot()
	if err != nil {
		return "", err
	}
	return checkpoint.Digest(append(state.State.Model, state.State.Optimizer...)), nil
}
