package ops

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// selectCounter counts the select statements that wait for a context.
type selectCounter struct {
	context.Context
	count int
}

func (c *selectCounter) Done() <-chan struct{} {
	c.count++
	return c.Context.Done()
}

// The clock is virtual, so the counts and delays are exact.
func TestWaitPollsRarelyAndReturnsPromptly(t *testing.T) {
	const forward, backward, maxPolls = time.Minute, time.Second, 80
	for _, c := range []struct {
		name     string
		release  func(*Progress, context.CancelFunc)
		maxDelay time.Duration
		want     error
	}{
		{"bucket is final", func(p *Progress, _ context.CancelFunc) { p.finalFrom.Store(100) }, backward / 8, nil},
		{"pass has finished", func(p *Progress, _ context.CancelFunc) { p.finish(nil) }, 0, nil},
		{"canceled", func(_ *Progress, cancel context.CancelFunc) { cancel() }, 0, context.Canceled},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			p, polls, start := NewProgress(), &selectCounter{Context: ctx}, time.Now()
			time.AfterFunc(forward, p.start)
			time.AfterFunc(forward+backward, func() { c.release(p, cancel) })
			if err := p.Wait(polls, 100); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", c.name, err, c.want)
			}
			if delay := time.Since(start) - forward - backward; delay < 0 || delay > c.maxDelay {
				t.Errorf("%s: returned %v late, want 0 to %v", c.name, delay, c.maxDelay)
			}
			if polls.count > maxPolls {
				t.Errorf("%s: polled %d times, want at most %d", c.name, polls.count, maxPolls)
			}
		})
	}
}
