package transfer

import (
	"context"
	"fmt"
	"io"
	"time"
)

type progressKey struct{}

// WithProgress returns a context in which Progressed calls f, as well as the functions of ctx. f must be safe for concurrent use.
func WithProgress(ctx context.Context, f func()) context.Context {
	return context.WithValue(ctx, progressKey{}, func() {
		f()
		Progressed(ctx)
	})
}

// Progressed reports that the transfer with this context has moved some bytes.
func Progressed(ctx context.Context) {
	if f, ok := ctx.Value(progressKey{}).(func()); ok {
		f()
	}
}

// WithIdleTimeout returns a context that ends when Progressed was not called for d. Its cause matches context.DeadlineExceeded.
func WithIdleTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(d, func() { cancel(fmt.Errorf("no data transferred for %s: %w", d, context.DeadlineExceeded)) })
	return WithProgress(ctx, func() { timer.Reset(d) }), func() {
		timer.Stop()
		cancel(nil)
	}
}

// Busy reports progress until stop is called, for a stage that cannot be observed and ends by itself if it fails.
func Busy(ctx context.Context) (stop func()) {
	done := make(chan struct{})
	go func() {
		for tick := time.Tick(50 * time.Millisecond); ; Progressed(ctx) {
			select {
			case <-tick:
			case <-done:
				return
			}
		}
	}()
	return func() { close(done) }
}

// Watch returns a reader that reports each read of r as progress. It is an io.ReaderAt if r is one.
func Watch(ctx context.Context, r io.Reader) io.Reader {
	w := watched{r, func() { Progressed(ctx) }}
	if _, ok := r.(io.ReaderAt); ok {
		return watchedAt{w}
	}
	return w
}

type watched struct {
	r          io.Reader
	progressed func()
}

func (w watched) Read(p []byte) (int, error) {
	defer w.progressed()
	return w.r.Read(p)
}

type watchedAt struct{ watched }

func (w watchedAt) ReadAt(p []byte, offset int64) (int, error) {
	defer w.progressed()
	return w.r.(io.ReaderAt).ReadAt(p, offset)
}
