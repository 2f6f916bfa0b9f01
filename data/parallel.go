package data

import (
	"context"
	"runtime"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// Parallel calls f(i) for i in [0, n) on all CPUs and waits for the calls to return. If ctx is
// cancelled, it stops early and returns ctx.Err().
func Parallel(ctx context.Context, n int, f func(i int)) error {
	var g errgroup.Group
	var next atomic.Int64 // calls start in order, as planned reads of containers need
	for range min(runtime.GOMAXPROCS(0), n) {
		g.Go(func() error {
			for i := int(next.Add(1)) - 1; i < n && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				f(i)
			}
			return ctx.Err()
		})
	}
	return g.Wait()
}
