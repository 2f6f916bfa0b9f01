package coordinator

import (
	"encoding/json"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"

	"mp/coordinator/membership"
)

// fsm is the replicated state machine: a membership.State behind a lock. Log entries are
// JSON-encoded Commands, and a snapshot is the JSON-encoded State.
type fsm struct {
	onApplied func(appliedEntry) // called after each entry, from raft's goroutine, without mu
	applyMu   sync.Mutex         // held until onApplied has returned
	upgraded  chan struct{}      // signalled when a state with a history reaches membership.Level

	mu      sync.RWMutex
	state   *membership.State
	changed chan struct{} // closed when the state changes, and replaced
}

// appliedEntry describes the effect of one log entry.
type appliedEntry struct {
	index       uint64
	job         string // set if the command records a checkpoint or removes a file of this job
	removedFile string // path of that file
	fault       string // why a worker was lost, if one was
	result      membership.Result
}

func newFSM(onApplied func(appliedEntry)) *fsm {
	return &fsm{onApplied: onApplied, state: membership.New(), changed: make(chan struct{}), upgraded: make(chan struct{}, 1)}
}

// Apply executes one entry, calls onApplied and returns the membership.Result. An entry that cannot
// be decoded changes nothing.
func (f *fsm) Apply(l *raft.Log) any {
	var c membership.Command
	if err := json.Unmarshal(l.Data, &c); err != nil {
		return membership.Result{Err: fmt.Errorf("decode raft log entry %d: %w", l.Index, err)}
	}
	f.applyMu.Lock()
	defer f.applyMu.Unlock()
	f.mu.Lock()
	isOld := f.state.Index > 0 && f.state.Level < membership.Level
	r := f.state.Apply(l.Index, c)
	if isOld && f.state.Level == membership.Level {
		select {
		case f.upgraded <- struct{}{}:
		default:
		}
	}
	close(f.changed)
	f.changed = make(chan struct{})
	f.mu.Unlock()
	a := appliedEntry{index: l.Index, result: r}
	if c.Checkpoint != nil {
		a.job = c.Checkpoint.Job
	}
	if c.File != nil && c.File.Node == "" && r.Err == nil {
		a.job = c.File.Job
		a.removedFile = c.File.File.Path
	}
	if c.Leave != nil && c.Leave.Cause.IsFault() && r.Err == nil {
		a.fault = string(c.Leave.Cause)
	}
	f.onApplied(a)
	return r
}

// read calls fn with the state, which fn must not retain or modify. fn must not call read: a nested
// read lock deadlocks if Apply is waiting.
func (f *fsm) read(fn func(*membership.State)) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	fn(f.state)
}

// nextChange returns a channel that is closed at the next state change.
func (f *fsm) nextChange() <-chan struct{} {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.changed
}

// Snapshot returns the serialized state.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	text, err := json.Marshal(f.state)
	return snapshot(text), err
}

// Restore replaces the state.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	s := membership.New()
	if err := json.NewDecoder(r).Decode(s); err != nil {
		return fmt.Errorf("decode a snapshot: %w", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state = s
	close(f.changed)
	f.changed = make(chan struct{})
	return nil
}

// snapshot is the JSON-encoded state, as a raft.FSMSnapshot.
type snapshot []byte

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		sink.Cancel()
		return err
	}
	return sink.Close()
}

func (snapshot) Release() {}
