package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"mp/allreduce"
	"mp/allreduce/inproc"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics"
)

// ErrStopped is returned by the Run of a standalone worker, which has no coordinator, if its
// context was canceled and a checkpoint was saved. The run can be resumed.
var ErrStopped = errors.New("stopped after saving a checkpoint")

// groupPeerTimeout is long, so that a benchmark does not fail on a busy machine.
const groupPeerTimeout = 30 * time.Second

// setUpStandalone builds the engine (the training loop) and the initial training state for Spec. In
// a benchmark group it also starts serving the other workers.
func (w *Worker) setUpStandalone(ctx context.Context) (err error) {
	if w.Sink == nil {
		w.Sink = discardSink{}
	}
	w.fixed = newFixedView(w.Spec.Shards, w.Directory)
	c := engineConfig{
		control: w.fixed, groups: w.fixed, peers: w.fixed, checkpoints: localStore{w.Directory, w.Spec.KeepCheckpoints},
		newSink: func(string, metrics.Sink) metrics.Sink { return w.Sink }, standalone: true,
	}
	if w.Size > 1 {
		peers := ClusterConfig{Listen: cmp.Or(w.Listen, "127.0.0.1:0"), Trust: w.Trust, Scratch: w.Directory, Logger: w.Logger}
		if w.server, err = newPeerServer(peers); err != nil {
			return err
		}
		c.groups = ringFactory{w.server, func() time.Duration { return groupPeerTimeout }}
		c.peers = w.server
	}
	w.startEngine(c)
	e := w.engine
	if w.server != nil {
		w.server.serve(e.snapshots)
	}
	if err := e.buildReplica(ctx, w.fixed.view, w.Spec); err != nil {
		return err
	}
	resumed, err := e.replica.Initialize(ctx, "")
	if resumed {
		e.savedPos = e.replica.State.Position
	}
	return err
}

// finishStandalone converts the engine's result err into that of Run, and waits for the last
// checkpoint. If the run was interrupted, it first saves the state.
func (w *Worker) finishStandalone(ctx context.Context, err error) (Result, error) {
	e := w.engine
	if err == nil || err == ctx.Err() {
		err = nil
		if e.result == nil {
			err = w.saveBeforeStop()
		}
	}
	if err = errors.Join(err, e.saver.flush(context.Background())); err != nil {
		return Result{}, err
	}
	result := *e.result
	result.Checkpoint, _, err = checkpoint.Best(w.Directory)
	return result, err
}

// saveBeforeStop saves the state of an interrupted run, and returns ErrStopped on success.
func (w *Worker) saveBeforeStop() error {
	e := w.engine
	if e.savedPos != e.replica.State.Position {
		if err := e.saveCheckpoint(w.fixed.view); err != nil {
			return fmt.Errorf("save before stopping: %w", err)
		}
	}
	if err := e.saver.flush(context.Background()); err != nil {
		return fmt.Errorf("save before stopping: %w", err)
	}
	return ErrStopped
}

// fixedView stands in for the coordinator and the peers of a standalone worker: it implements
// controlPlane, groupFactory and peerDialer. It has a single view with all shards, which lasts
// until the job finishes.
type fixedView struct {
	view  *mppb.View
	views chan assignment
}

func newFixedView(shards int, directory string) *fixedView {
	all := make([]uint32, shards)
	for i := range all {
		all[i] = uint32(i)
	}
	view := &mppb.View{Number: 1, Directory: directory, Members: []*mppb.Member{{Shards: all, ValShards: all}}}
	f := &fixedView{view, make(chan assignment, 1)}
	f.views <- assignment{view: f.view}
	return f
}

func (f *fixedView) assignments() <-chan assignment             { return f.views }
func (*fixedView) reportProgress()                              {}
func (*fixedView) waitForCoordinator(ctx context.Context) error { return ctx.Err() }

// updateStatus discards the status, but closes the channel of views when the job has finished.
func (f *fixedView) updateStatus(change func(*mppb.Status)) {
	var s mppb.Status
	change(&s)
	if s.Finished {
		close(f.views)
	}
}

func (*fixedView) formGroup(context.Context, assignment) (allreduce.Group, error) {
	return singletonGroup{inproc.New(1)[0]}, nil
}

func (*fixedView) dial(*mppb.Member) (mppb.PeerClient, func() error, error) {
	return nil, nil, errors.New("a standalone worker has no peers")
}

// singletonGroup is a group with one member. Its Sum never blocks and ignores cancellation, so an
// interrupted run completes its step.
type singletonGroup struct{ allreduce.Group }

func (g singletonGroup) Sum(ctx context.Context, data []int32) error {
	return g.Group.Sum(context.WithoutCancel(ctx), data)
}
