package server

import (
	"sync"
	"sync/atomic"

	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/run/metrics/tensorboard"
)

// runLog is the reference-counted set of a run's log files. It receives the events that arrive at
// this node and those replicated from other coordinators, and writes each event once. It is safe
// for concurrent use.
type runLog struct {
	run     string // name of the run directory
	uid     string // the job's unique ID
	release func() // called when the files are closed
	rescue  func() // saves the last events of deleted files for the job's next runLog; it runs once

	// mayHaveLostEvents is set for files that were reopened, after a restart or damage, until the run's copy is merged.
	mayHaveLostEvents atomic.Bool

	mu       sync.Mutex
	files    metrics.Tee       // the sinks that write the logs and the run's other files
	tail     metrics.Tail      // reads the events that were appended to the files
	seen     map[uint64]bool   // events in the files, by their hash (Event.Identity)
	coverage metrics.Coverage  // finds the epochs and events that the files lack
	jobFile  *jobFile          // one of files
	curves   *tensorboard.Sink // one of files
	refs     int
}

// Emit writes e unless it is already in the files. For a recap, it writes the summarized events
// that are missing. Progress events are passed on without the check for duplicates.
func (l *runLog) Emit(e metrics.Event) {
	if e.Worker != nil && e.Worker.Transient {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Recap != nil {
		for _, lost := range l.coverage.Recover(e) {
			l.seen[lost.Identity()] = true
			l.files.Emit(lost)
		}
	} else if e.Kind == metrics.KindProgress || l.markSeen(e) {
		l.files.Emit(e)
	}
}

// merge is Emit for an event from another node, which may already have written it to these files if
// the nodes share --runs.
func (l *runLog) merge(e metrics.Event) {
	l.catchUp()
	l.Emit(e)
}

// flush completes the files after merges.
func (l *runLog) flush() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.curves.Flush()
}

// markSeen records e and reports whether it is new.
func (l *runLog) markSeen(e metrics.Event) bool {
	id := e.Identity()
	if l.seen[id] {
		return false
	}
	l.seen[id] = true
	l.coverage.Add(e)
	return true
}

// catchUp marks the events in the files as seen. If they cannot be read, events may be written
// twice, which readers tolerate.
func (l *runLog) catchUp() {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.tail.Read(func(e metrics.Event) error {
		l.markSeen(e)
		return nil
	})
}

// readHistory is the first catchUp, before l is shared. It also yields the events, so that a long log is decoded once.
func (l *runLog) readHistory(yield func(metrics.Event) bool) {
	for e := range l.tail.Events() {
		l.markSeen(e)
		if !yield(e) {
			return
		}
	}
}

// missingEpochs describes which of the first epochs have no metrics in the files, or returns "".
func (l *runLog) missingEpochs(epochs int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.coverage.Missing(epochs)
}

// writeJobFile brings the run's job file up to date with j.
func (l *runLog) writeJobFile(j *mppb.Job) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.jobFile.write(j)
}

// Err returns the first write error.
func (l *runLog) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.files.Err()
}

// acquire adds a reference. It returns false if the files are closed or have failed.
func (l *runLog) acquire() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.refs == 0 || l.files.Err() != nil {
		return false
	}
	l.refs++
	return true
}

// Close releases a reference. The last one closes the files.
func (l *runLog) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refs--
	if l.refs > 0 {
		l.curves.Flush()
		return nil
	}
	l.release()
	return l.files.Close()
}
