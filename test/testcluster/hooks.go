package testcluster

import (
	"context"
	"sync"
	"time"

	"mp/run/metrics"
)

// hook is called once, when any worker first reports this update or a later one.
type hook struct {
	update int
	call   func()
}

// AtUpdate registers call to run once, on a worker's goroutine, when a job reaches an update.
func (k *Cluster) AtUpdate(update int, call func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.hooks = append(k.hooks, hook{update, call})
}

// throttle delays updates with exponential backoff.
type throttle struct {
	from     int // first update that is followed by a pause
	pause    time.Duration
	released chan struct{}
}

// Throttle makes jobs pause after every update starting at from, twice as long each time, until
// release is called. This keeps a short job from finishing before the event that a test waits for,
// on any machine.
func (k *Cluster) Throttle(from int) (release func()) {
	s := &throttle{from: from, pause: 100 * time.Millisecond, released: make(chan struct{})}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.throttle = s
	return sync.OnceFunc(func() { close(s.released) })
}

// applyThrottle pauses the reporting worker after an update. It returns early if that worker is
// stopped.
func (k *Cluster) applyThrottle(ctx context.Context, update int) {
	k.mu.Lock()
	s := k.throttle
	if s == nil || update < s.from {
		k.mu.Unlock()
		return
	}
	pause := s.pause
	s.pause *= 2
	k.mu.Unlock()
	select {
	case <-time.After(pause):
	case <-s.released:
	case <-ctx.Done():
	}
}

// hookSink is a worker's metrics sink. It triggers the hooks and the throttle on step events.
type hookSink struct {
	cluster *Cluster
	ctx     context.Context // the worker's
}

// Emit calls the hooks that are due.
func (s hookSink) Emit(e metrics.Event) {
	if e.Step == nil {
		return
	}
	k := s.cluster
	k.mu.Lock()
	var due, left []hook
	for _, h := range k.hooks {
		if e.Step.Update >= h.update {
			due = append(due, h)
		} else {
			left = append(left, h)
		}
	}
	k.hooks = left
	k.mu.Unlock()
	for _, h := range due {
		h.call()
	}
	k.applyThrottle(s.ctx, e.Step.Update)
}
