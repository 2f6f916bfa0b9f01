package server

import (
	"sync"

	"mp/metrics"
)

// runLog is the files of a run, shared by the recorder and the replication. It writes each event once. Safe for concurrent use.
type runLog struct {
	run     string // name of the directory
	uid     string // of the job
	release func() // called when the files are closed

	mu       sync.Mutex
	files    metrics.Tee
	tail     metrics.Tail
	seen     map[uint64]bool // by Event.Identity
	coverage metrics.Coverage
	users    int
}

// Emit writes e unless it is in the files, or of a recap the events that they lack.
func (l *runLog) Emit(e metrics.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Recap != nil {
		for _, lost := range l.coverage.Recover(e) {
			l.seen[lost.Identity()] = true
			l.files.Emit(lost)
		}
	} else if e.Kind == metrics.KindProgress || l.note(e) {
		l.files.Emit(e)
	}
}

// merge is Emit for a copy from another node, which may have written it to these very files if the nodes share --runs.
func (l *runLog) merge(e metrics.Event) {
	l.catchUp()
	l.Emit(e)
}

// note reports whether e is new.
func (l *runLog) note(e metrics.Event) bool {
	id := e.Identity()
	if l.seen[id] {
		return false
	}
	l.seen[id] = true
	l.coverage.Add(e)
	return true
}

// catchUp notes what is in the files. If they cannot be read, events may be written twice, which readers tolerate.
func (l *runLog) catchUp() {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.tail.Read(func(e metrics.Event) error {
		l.note(e)
		return nil
	})
}

func (l *runLog) missing(epochs int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.coverage.Missing(epochs)
}

// Err is the first error of writing.
func (l *runLog) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.files.Err()
}

// share adds a user, unless the files are closed or have failed.
func (l *runLog) share() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.users == 0 || l.files.Err() != nil {
		return false
	}
	l.users++
	return true
}

// Close removes a user. The last one closes the files.
func (l *runLog) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.users--; l.users > 0 {
		return nil
	}
	l.release()
	return l.files.Close()
}
