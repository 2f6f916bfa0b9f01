package nats

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/run/metrics"
	"mp/test/testutil"
)

// A full disk disables the store. Once there is space again, all buffered events are stored in
// order, and no earlier event is lost.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	if err := syscall.Mount("tmpfs", store, "tmpfs", 0, "size=8m"); err != nil {
		t.Skipf("needs permission to mount a tmpfs: %v", err)
	}
	defer func() {
		if err := syscall.Unmount(store, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	}()
	reservePort(t, store)
	var log logBuffer
	config := DefaultServerConfig(store)
	config.Logger = log.logger()
	server, stop := startServer(t, config, func(s *Server) { s.healthInterval = 50 * time.Millisecond })
	defer stop()
	m := &memorySink{}
	r, stopRecorder := startRecorder(t, DefaultRecorderConfig(server.URL(), "test"), func(string) (metrics.Sink, error) { return m, nil })
	defer stopRecorder()
	sink := newSink(t, testSinkConfig(server.URL(), "j", "1"))
	sink.Emit(stepEvent(1))
	testutil.WaitUntil(t, "the first event", func() bool { return m.len() == 1 })

	ballast := filepath.Join(store, "ballast")
	fillDisk(t, ballast)
	for u := 2; u <= 500; u++ {
		sink.Emit(stepEvent(u))
	}
	testutil.WaitUntil(t, "the server detects the full disk", func() bool { return strings.Contains(log.String(), "free up space on its disk") })
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	testutil.WaitUntil(t, "everything is sent", func() bool { return sink.numPending() == 0 })
	sink.Close()
	if err := r.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	checkSequence(t, stepUpdates(m.all()), 1, 500)
}

// fillDisk writes to path until the disk is full.
func fillDisk(t *testing.T, path string) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for block := make([]byte, 1<<16); len(block) > 0; {
		if _, err := f.Write(block); err != nil {
			block = block[:len(block)/2]
		}
	}
}
