package server

import (
	"context"
	"time"

	"mp/run/metrics"
)

// WithLinger returns a context that is canceled the given time after ctx, so that workers signaled
// at the same moment can still save their job.
func WithLinger(ctx context.Context, linger time.Duration) (context.Context, context.CancelFunc) {
	if linger <= 0 {
		return ctx, func() {}
	}
	extended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(linger, cancel) })
	return extended, func() { stop(); cancel() }
}

// WaitForWorkersToLeave blocks until no worker is connected or ctx is done.
func (srv *Server) WaitForWorkersToLeave(ctx context.Context) {
	for ctx.Err() == nil {
		workers := srv.Coordinator.Facts().Workers // counts by state; these three cover the connected workers
		if workers[metrics.WorkerComputing]+workers[metrics.WorkerCopying]+workers[metrics.WorkerWaiting] == 0 {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
}
