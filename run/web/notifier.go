package web

import (
	"sync"
	"sync/atomic"

	"mp/run/metrics"
)

// notifier wakes a run's event streams to browsers when its logs grow, and keeps the latest progress, which is not
// logged. It buffers no events: each stream reads the log files at its own pace, so a slow browser
// uses no memory here.
type notifier struct {
	streams atomic.Int64 // number of open streams

	mu       sync.Mutex
	watchers map[string]map[*watcher]bool // by run
	progress map[string]metrics.TaskProgress
}

// watcher is the subscription of one stream.
type watcher struct {
	woken chan struct{} // capacity 1
}

func newNotifier() *notifier {
	return &notifier{watchers: map[string]map[*watcher]bool{}, progress: map[string]metrics.TaskProgress{}}
}

// Sink returns a sink that wakes the run's streams. It also keeps the latest progress event. It must receive each
// event after the log files do. Emit does not block.
func (s *Server) Sink(run string) metrics.Sink { return runSink{s.notifier, run} }

type runSink struct {
	notifier *notifier
	run      string
}

func (r runSink) Emit(e metrics.Event) {
	if e.Progress != nil {
		r.notifier.mu.Lock()
		r.notifier.progress[r.run] = *e.Progress
		r.notifier.mu.Unlock()
	}
	r.notifier.wake(r.run)
}

// Close discards the run's progress.
func (r runSink) Close() error {
	r.notifier.mu.Lock()
	defer r.notifier.mu.Unlock()
	delete(r.notifier.progress, r.run)
	return nil
}

// wake notifies all streams of a run.
func (l *notifier) wake(run string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for w := range l.watchers[run] {
		select {
		case w.woken <- struct{}{}:
		default: // a notification is already pending
		}
	}
}

// watch subscribes to a run. The caller must call cancel.
func (l *notifier) watch(run string) (w *watcher, cancel func()) {
	w = &watcher{woken: make(chan struct{}, 1)}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.watchers[run] == nil {
		l.watchers[run] = map[*watcher]bool{}
	}
	l.watchers[run][w] = true
	return w, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.watchers[run], w)
		if len(l.watchers[run]) == 0 {
			delete(l.watchers, run)
		}
	}
}

// latestProgress returns the last progress that the run reported, if any.
func (l *notifier) latestProgress(run string) (metrics.TaskProgress, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p, ok := l.progress[run]
	return p, ok
}
