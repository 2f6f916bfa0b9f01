package worker

import (
	"context"

	"mp/allreduce"
	"mp/protocol/mppb"
)

// controlPlane gives an engine (a worker's training loop) its views and receives its status. It is
// implemented by session in a cluster, and by fixedView for a standalone worker, which has no
// coordinator.
type controlPlane interface {
	// assignments delivers new views. A view that has not been received yet is replaced by a newer
	// one. The channel is closed when the worker leaves the cluster.
	assignments() <-chan assignment
	// updateStatus applies change to the status that is sent to the coordinator. It does not block
	// and is safe for concurrent use.
	updateStatus(change func(*mppb.Status))
	// reportProgress records that a unit of work has finished. It is cheap and safe for concurrent
	// use.
	reportProgress()
	// waitForCoordinator blocks while training must pause because no coordinator has responded for
	// too long.
	waitForCoordinator(ctx context.Context) error
}

// assignment is a view and this worker's rank in it.
type assignment struct {
	view *mppb.View
	rank int // -1 if the worker is not a member
}

// groupFactory creates the all-reduce group of a view.
type groupFactory interface {
	// formGroup blocks until all members have connected, a connection fails, or ctx is canceled. The caller must close the
	// group. If a member caused the failure, the error wraps an *allreduce.PeerError.
	formGroup(ctx context.Context, a assignment) (allreduce.Group, error)
}

// peerDialer connects to other members, to download their state.
type peerDialer interface {
	// dial returns a client for a member's Peer service, without waiting for the connection. The
	// caller must call close.
	dial(m *mppb.Member) (peer mppb.PeerClient, close func() error, err error)
}

// checkpointStore stores a run's checkpoints so that any later worker can fetch them.
type checkpointStore interface {
	// writeDir returns the local directory in which the run's checkpoints are written.
	writeDir(v *mppb.View) string
	// publish makes a written checkpoint the latest or the best. It blocks until that is durable.
	publish(ctx context.Context, c writtenCheckpoint) error
	// fetch returns a local path to a checkpoint that any worker has published.
	fetch(ctx context.Context, v *mppb.View, name string) (string, error)
	// fetchInput returns a local path to a file that the job's options name.
	fetchInput(ctx context.Context, v *mppb.View, name string) (string, error)
}
