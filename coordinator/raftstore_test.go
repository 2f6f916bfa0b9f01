package coordinator

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func detachedContext(t *testing.T) (context.Context, context.CancelFunc) {
	return context.WithCancel(context.WithoutCancel(t.Context()))
}

// faultyStore is a raftStore whose disk can be full or hung.
type faultyStore struct {
	raftStore
	full  *atomic.Bool
	block *atomic.Pointer[chan struct{}] // writes block until it is closed
}

func newFaultyStore() *faultyStore {
	return &faultyStore{full: &atomic.Bool{}, block: &atomic.Pointer[chan struct{}]{}}
}

// wrap returns a store that injects the same faults into inner.
func (f *faultyStore) wrap(inner raftStore) raftStore {
	return &faultyStore{raftStore: inner, full: f.full, block: f.block}
}

func (f *faultyStore) injectFaults(write func() error) error {
	if wait := f.block.Load(); wait != nil {
		<-*wait
	}
	if f.full.Load() {
		return &errFull{}
	}
	return write()
}

type errFull struct{}

func (*errFull) Error() string { return "write raft.db: no space left on device" }
func (*errFull) Unwrap() error { return syscall.ENOSPC }

func (f *faultyStore) StoreLog(l *raft.Log) error {
	return f.injectFaults(func() error { return f.raftStore.StoreLog(l) })
}
func (f *faultyStore) StoreLogs(l []*raft.Log) error {
	return f.injectFaults(func() error { return f.raftStore.StoreLogs(l) })
}
func (f *faultyStore) Set(k, v []byte) error {
	return f.injectFaults(func() error { return f.raftStore.Set(k, v) })
}
func (f *faultyStore) SetUint64(k []byte, v uint64) error {
	return f.injectFaults(func() error { return f.raftStore.SetUint64(k, v) })
}
func (f *faultyStore) DeleteRange(a, b uint64) error {
	return f.injectFaults(func() error { return f.raftStore.DeleteRange(a, b) })
}

func TestRetryingLogSurvivesFullDisk(t *testing.T) {
	inner, err := openRaftStore(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer inner.Close()
	faults := newFaultyStore()
	p := newRetryingLog(faults.wrap(inner), Config{FailAfter: 100 * time.Millisecond})
	faults.full.Store(true)
	if err := p.StoreLogs([]*raft.Log{{Index: 1}}); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("entries: %v, want ENOSPC", err)
	}
	if err := p.SetUint64([]byte("LastVoteTerm"), 1); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("a vote: %v, want ENOSPC", err)
	}
	if got := p.failureCause(); got != "no space left on device" {
		t.Errorf("got cause %q, want ENOSPC's text", got)
	}
	// Raft panics if this write fails, so the goroutine must exit instead.
	ended := make(chan bool, 1)
	go func() {
		returned := false
		defer func() { ended <- !returned }()
		p.SetUint64([]byte(currentTermKey), 7)
		returned = true
	}()
	if !<-ended {
		t.Error("SetUint64 returned, so raft would have panicked")
	}
	select {
	case <-p.needsRestart:
	default:
		t.Error("no raft restart was signalled")
	}
	ctx, cancel := detachedContext(t)
	cancel()
	if p.awaitWritable(ctx) {
		t.Error("awaitWritable returned true on a full disk")
	}
	faults.full.Store(false)
	ctx, cancel = detachedContext(t)
	defer cancel()
	if !p.awaitWritable(ctx) || p.failureCause() == "" || p.takeOutage() != (outage{}) {
		t.Error("a successful probe must end the wait but not the outage")
	}
	if err := p.StoreLogs([]*raft.Log{{Index: 1}}); err != nil || p.failureCause() != "" {
		t.Errorf("entries on a disk with space: %v; cause %q", err, p.failureCause())
	}
	if got := p.takeOutage(); !strings.Contains(got.cause, "no space left on device") {
		t.Errorf("got outage %+v, want one caused by ENOSPC", got)
	}
}

func TestLockedLogIsRejected(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first, err := openRaftStore(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	if _, err := openRaftStore(dir); !errors.Is(err, ErrConfig) {
		t.Fatalf("got %v, want ErrConfig", err)
	}
}

// Any corruption of the log gives an error with its path, not a panic.
func TestCorruptLogErrorIncludesPath(t *testing.T) {
	for name, damage := range map[string]func(f *os.File) error{
		"cut":        func(f *os.File) error { return f.Truncate(20000) },
		"very short": func(f *os.File) error { return f.Truncate(100) },
		"zeros":      func(f *os.File) error { _, err := f.WriteAt(make([]byte, 100*4096), 2*4096); return err },
		"all zeros":  func(f *os.File) error { _, err := f.WriteAt(make([]byte, 100*4096), 0); return err },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			l, err := openRaftStore(dir)
			if err != nil {
				t.Fatal(err)
			}
			for i := range uint64(200) {
				if err := l.StoreLog(&raft.Log{Index: i + 1, Data: make([]byte, 1000)}); err != nil {
					t.Fatal(err)
				}
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			path := filepath.Join(dir, "raft.db")
			f, err := os.OpenFile(path, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(damage(f), f.Close()); err != nil {
				t.Fatal(err)
			}
			if _, err := openRaftStore(dir); !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), path) {
				t.Errorf("got %v, want ErrDamaged with the name %s", err, path)
			}
		})
	}
}

func TestClusterStartsAfterIncompleteBootstrap(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		c := nw.newCluster(t, 1, func(cfg *Config) {
			cfg.hooks.logs = func(store raftStore) raftStore {
				if err := store.SetUint64([]byte(currentTermKey), 1); err != nil {
					t.Error(err)
				}
				return store
			}
		})
		if got := c.submit(testSpec).Id; got != "job-1" {
			t.Errorf("got %q, want job-1", got)
		}
	})
}
