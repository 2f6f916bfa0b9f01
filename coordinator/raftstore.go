package coordinator

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"mp/coordinator/files"
	"mp/internal/badinput"
	"mp/internal/diskfull"
	"mp/internal/perm"
)

// raftStore is raft's persistent storage, except for snapshots.
type raftStore interface {
	raft.LogStore
	raft.StableStore
	Close() error
}

// ErrCorrupt is wrapped by the error of New if the raft log in DataDir is unreadable, as after a
// power failure.
var ErrCorrupt = badinput.New("corrupt or not a raft log")

// logFile is the raft log in Config.DataDir.
const logFile = "raft.db"

// catchCorruption calls read, which accesses the log at path, and converts its panics to errors.
func catchCorruption(path string, read func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true)) // a truncated file is mapped beyond its end
	defer func() {
		if p := recover(); p != nil { // bbolt panics on a corrupt page
			err = corruptLogError(path, p)
		}
	}()
	return read()
}

// openRaftStore opens or creates the log in dir. It fails within a second if another process holds
// the lock.
func openRaftStore(dir string) (raftStore, error) {
	path := filepath.Join(dir, logFile)
	var s *raftboltdb.BoltStore
	err := catchCorruption(path, func() (err error) {
		if err = readAllPages(path); err == nil {
			options := &bbolt.Options{Timeout: time.Second, FreelistType: bbolt.FreelistMapType}
			s, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options, MsgpackUseNewTimeFormat: true})
		}
		if err == nil {
			if err = checkLogEntries(s); err != nil {
				s.Close()
			}
		}
		return err
	})
	switch {
	case errors.Is(err, ErrCorrupt):
		return nil, err
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, fmt.Errorf("%w: %s is locked: another coordinator is using this data directory", ErrConfig, path)
	case errors.As(err, new(syscall.Errno)):
		return nil, fmt.Errorf("open the raft log %s: %w", path, err)
	case err != nil: // not an I/O error, so the content is invalid
		return nil, corruptLogError(path, err)
	}
	return s, nil
}

func corruptLogError(path string, cause any) error {
	return fmt.Errorf(
		"%w: %s is %w (%v); move the directory away. This node then replicates the log from the others; a single node starts empty, or from a "+
			"backup (`mp coordinator restore`)", ErrConfig, path, ErrCorrupt, cause)
}

// readAllPages reads every page of an existing log. Raft would otherwise hit a corrupt page later,
// in a goroutine whose panic cannot be recovered.
func readAllPages(path string) error {
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return nil // opening the log creates it or reports the error
	}
	db, err := bbolt.Open(path, perm.PrivateFile, &bbolt.Options{Timeout: time.Second, ReadOnly: true})
	if err != nil {
		return err
	}
	defer db.Close()
	return db.View(func(tx *bbolt.Tx) error {
		return tx.ForEach(func(_ []byte, b *bbolt.Bucket) error {
			return b.ForEach(func(_, _ []byte) error { return nil })
		})
	})
}

// retryingLog wraps a raftStore to log write failures and to survive those on which raft panics.
//
// If entries or votes cannot be stored, raft steps down or rejects the request, and retries later.
// If the current term cannot be stored, raft panics. retryingLog exits the calling goroutine
// instead, which is as safe as a crash, and signals that raft must be restarted once the log is
// writable.
type retryingLog struct {
	raftStore
	dir          string
	log          *slog.Logger
	retry        time.Duration // interval between the test writes of awaitWritable
	needsRestart chan struct{} // signalled when raft must be restarted
	reserve      *logReserve   // nil within `mp train`

	mu           sync.Mutex
	failingSince time.Time // start of the current outage; zero if writes succeed
	cause        string    // first error of the current outage
	lastOutage   outage    // the last finished outage, until it is reported to the cluster
	writingSince time.Time // start of the write in progress; zero if there is none
}

func newRetryingLog(inner raftStore, cfg Config) *retryingLog {
	s := &retryingLog{
		raftStore: inner, dir: cfg.DataDir, log: cfg.logger(), retry: cfg.FailAfter / 4, needsRestart: make(chan struct{}, 1),
	}
	if !cfg.Embedded {
		s.reserve = &logReserve{path: filepath.Join(cfg.DataDir, logFile)}
	}
	return s
}

func (s *retryingLog) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores entries. It tracks how long the write blocks, and whether it starts or ends an
// outage.
func (s *retryingLog) StoreLogs(all []*raft.Log) error {
	s.setWriteStart(time.Now())
	err := s.raftStore.StoreLogs(all)
	s.setWriteStart(time.Time{})
	if err == nil {
		s.noteRecovery()
		s.reserve.extend()
	}
	return s.noteFailure(err)
}

func (s *retryingLog) setWriteStart(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writingSince = t
}

// pendingWriteDuration returns how long the current write has been blocked, or 0 if there is none.
func (s *retryingLog) pendingWriteDuration() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writingSince.IsZero() {
		return 0
	}
	return time.Since(s.writingSince)
}

func (s *retryingLog) DeleteRange(from, to uint64) error {
	return s.noteFailure(s.raftStore.DeleteRange(from, to))
}

// Set stores votes. Raft does not grant a vote that it failed to store.
func (s *retryingLog) Set(key, value []byte) error { return s.noteFailure(s.raftStore.Set(key, value)) }

// currentTermKey is the key of the one value that raft must be able to store. Raft does not export
// it, but cannot change it either, because every log on disk contains it.
const currentTermKey = "CurrentTerm"

// SetUint64 stores a value. If the current term cannot be stored, it requests a restart of raft and
// exits the calling goroutine.
func (s *retryingLog) SetUint64(key []byte, value uint64) error {
	err := s.noteFailure(s.raftStore.SetUint64(key, value))
	if err == nil || !bytes.Equal(key, []byte(currentTermKey)) {
		return err
	}
	select {
	case s.needsRestart <- struct{}{}:
	default:
	}
	// Raft panics on an error, treats nil as success, and cannot shut down while this call blocks.
	runtime.Goexit() // one of raft's goroutines; its deferred calls run, so that raft can be shut down
	panic("unreachable")
}

// awaitWritable polls until the log is writable. It returns false if ctx is done first.
func (s *retryingLog) awaitWritable(ctx context.Context) bool {
	tick := time.NewTicker(s.retry)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
		if s.noteFailure(s.raftStore.SetUint64([]byte("mp probe"), 1)) == nil {
			select {
			case <-s.needsRestart: // discard the stopped instance's signal
			default:
			}
			return true
		}
	}
}

// noteFailure logs the first error of an outage, and returns err.
func (s *retryingLog) noteFailure(err error) error {
	if err == nil {
		return nil
	}
	s.mu.Lock()
	first := s.failingSince.IsZero()
	if first {
		s.failingSince = time.Now()
		s.cause = files.ErrorText(err)
	}
	s.mu.Unlock()
	if first {
		s.log.Error("cannot write the raft log; this node cannot be leader until it can, but workers continue training",
			"directory", s.dir, "error", files.ErrorText(err), "advice", diskAdvice(err, s.dir))
	}
	return err
}

// noteRecovery ends an outage after entries were stored. A vote or test write is not enough,
// because it may fit on a full disk.
func (s *retryingLog) noteRecovery() {
	s.mu.Lock()
	since := s.failingSince
	if !since.IsZero() {
		s.failingSince = time.Time{}
		s.lastOutage = outage{time.Since(since).Round(time.Millisecond), s.cause}
	}
	s.mu.Unlock()
	if !since.IsZero() {
		s.log.Info("the raft log is writable again", "directory", s.dir, "after", time.Since(since).Round(time.Millisecond))
	}
}

// failureCause returns why the log is not writable, or "" if it is.
func (s *retryingLog) failureCause() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failingSince.IsZero() {
		return ""
	}
	return s.cause
}

// outage is a period in which the raft log could not be written.
type outage struct {
	length time.Duration
	cause  string
}

// takeOutage returns and clears the last finished outage. It returns the zero value if there was
// none.
func (s *retryingLog) takeOutage() outage {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.lastOutage
	s.lastOutage = outage{}
	return last
}

func diskAdvice(err error, dir string) string {
	if diskfull.Is(err) {
		return "free up space in " + dir
	}
	return "check the disk that contains " + dir
}

// makeWritableDir creates a directory and checks that it is writable. Errors suggest changing flag.
func makeWritableDir(dir, what, flag string, mode os.FileMode) error {
	if err := perm.MkdirAll(dir, mode); err != nil {
		return fmt.Errorf("%w: create the %s: %v; choose another location with %s", ErrConfig, what, err, flag)
	}
	f, err := os.CreateTemp(dir, ".writable-")
	if err != nil {
		return fmt.Errorf("%w: the %s %s is not writable: %v; choose another with %s", ErrConfig, what, dir, err, flag)
	}
	f.Close()
	return os.Remove(f.Name())
}
