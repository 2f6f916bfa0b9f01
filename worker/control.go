package worker

import (
	"context"

	"mp/allreduce"
	"mp/protocol/mppb"
)

// control is how an engine hears what to compute, and says what it does. A session with a coordinator is one; a
// standalone worker's fixedView is another.
type control interface {
	// assignments delivers views as they come; of several that were not received only the newest counts. Closed when the
	// membership has ended.
	assignments() <-chan assignment
	// post changes what the coordinator hears of this worker. It never blocks and may be called from any goroutine.
	post(change func(*mppb.Status))
	// progressed says that a piece of work is done. As cheap as an addition; any goroutine.
	progressed()
	// steady blocks while the worker may not go on because no coordinator has answered for too long.
	steady(ctx context.Context) error
}

// assignment is a view and the worker's place in it.
type assignment struct {
	view *mppb.View
	rank int // -1: none
}

// ring forms the group of a view. It blocks until all members are there, the view cannot be formed, or ctx ends. Close the
// group. An error wraps *allreduce.PeerError where a member is to blame.
type ring interface {
	form(ctx context.Context, o assignment) (allreduce.Group, error)
}

// stateSources reach other members' states.
type stateSources interface {
	// dial returns a client of one member's Peer service. It does not wait for the connection. Close it.
	dial(m *mppb.Member) (peer mppb.PeerClient, close func() error, err error)
}

// checkpointStore keeps a run's checkpoints where the next worker finds them.
type checkpointStore interface {
	// folder is where checkpoints of the run are written on this machine.
	folder(v *mppb.View) string
	// keep takes a checkpoint that was written to path, and makes it the newest or the best. It blocks until that is
	// durable.
	keep(ctx context.Context, k kept) error
	// fetch returns the path of a checkpoint that keep took, here or on another machine.
	fetch(ctx context.Context, v *mppb.View, name string) (string, error)
	// input returns the path on this machine of a file that the job's specification names.
	input(ctx context.Context, v *mppb.View, name string) (string, error)
}
