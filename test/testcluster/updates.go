package testcluster

import (
	"context"
	"sync"
	"time"

	"mp/metrics"
)

// hook is called once, when the first worker reports an update from a number on.
type hook struct {
	update int
	call   func()
}

// At calls something once, from a worker's goroutine, when the job has reached an update.
func (k *Cluster) At(update int, call func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.hooks = append(k.hooks, hook{update, call})
}

// slowness lets updates pass ever more slowly.
type slowness struct {
	from  int // the first update that is followed by a pause
	pause time.Duration
	over  chan struct{}
}

// Slowly lets jobs pause after each update from a number on, twice as long every time, until the function that it returns is
// called: so what a test waits for comes before a short job ends, on any machine.
func (k *Cluster) Slowly(from int) (over func()) {
	s := &slowness{from: from, pause: 100 * time.Millisecond, over: make(chan struct{})}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.slow = s
	return sync.OnceFunc(func() { close(s.over) })
}

// pause is called after an update by the worker that tells of it, which may end meanwhile.
func (k *Cluster) pause(ctx context.Context, update int) {
	k.mu.Lock()
	s := k.slow
	if s == nil || update < s.from {
		k.mu.Unlock()
		return
	}
	pause := s.pause
	s.pause *= 2
	k.mu.Unlock()
	select {
	case <-time.After(pause):
	case <-s.over:
	case <-ctx.Done():
	}
}

// seen is a worker's sink: it knows when updates happen.
type seen struct {
	cluster *Cluster
	life    context.Context // the worker's
}

// Emit calls the hooks that are due.
func (s seen) Emit(e metrics.Event) {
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
	k.pause(s.life, e.Step.Update)
}
