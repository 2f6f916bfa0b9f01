package data

import (
	"context"
	"runtime"

	"golang.org/x/sync/errgroup"
)

// Parallel calls f for 0 to n-1 on all processors, and returns when all calls have. It stops early with ctx's error.
func Parallel(ctx context.Context, n int, f func(i int)) error {
	var all errgroup.Group
	workers := min(runtime.GOMAXPROCS(0), n)
	for w := range workers {
		all.Go(func() error {
			for i := w; i < n && ctx.Err() == nil; i += workers {
				f(i)
			}
			return ctx.Err()
		})
	}
	return all.Wait()
}
