package nats

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"mp/run/metrics"
	"mp/test/testutil"
)

// childVariable makes the test binary run as a server or recorder that a test can kill; see
// TestMain.
const childVariable = "MPTEST_NATS_CHILD"

// TestMain runs the tests, unless childVariable is "server STORE" or "recorder URL DIRECTORY".
func TestMain(m *testing.M) {
	args := strings.Split(os.Getenv(childVariable), " ")
	var err error
	switch args[0] {
	case "server":
		var s *Server
		if s, err = NewServer(DefaultServerConfig(args[1])); err == nil {
			go func() { <-s.Ready(); fmt.Println(s.URL()) }()
			err = s.Run(context.Background())
		}
	case "recorder":
		var r *Recorder
		if r, err = NewRecorder(DefaultRecorderConfig(args[1], "child")); err == nil {
			err = r.Run(context.Background(), func(string) (metrics.Sink, error) { return metrics.NewJSONL(args[2]) })
		}
	default:
		flag.Parse()
		if err = flag.Set("test.parallel", "16"); err == nil { // the tests mostly wait, and use little CPU
			os.Exit(m.Run())
		}
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// child is a subprocess that runs the test binary.
type child struct {
	cmd *exec.Cmd
	url string // of a server
}

func startChild(t *testing.T, args ...string) *child {
	t.Helper()
	c := &child{cmd: exec.Command(os.Args[0])}
	c.cmd.Env = append(os.Environ(), childVariable+"="+strings.Join(args, " "))
	c.cmd.Stderr = os.Stderr
	out, err := c.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.kill)
	if args[0] == "server" {
		if _, err := fmt.Fscanln(out, &c.url); err != nil {
			t.Fatalf("the server printed no URL: %v", err)
		}
	}
	return c
}

// kill sends SIGKILL and waits for the process. It is idempotent.
func (c *child) kill() {
	if c.cmd.ProcessState == nil {
		_ = c.cmd.Process.Kill()
		_ = c.cmd.Wait()
	}
}

// reservePort assigns a store's server a port that no other test takes while the server is down.
func reservePort(t *testing.T, store string) {
	t.Helper()
	_, port, _ := net.SplitHostPort(testutil.FreeAddress(t))
	if err := os.WriteFile(filepath.Join(store, PortFile), []byte(port), 0o600); err != nil {
		t.Fatal(err)
	}
}

// startServer runs a server until the test ends or stop is called.
func startServer(t *testing.T, c ServerConfig, change ...func(*Server)) (s *Server, stop func()) {
	t.Helper()
	s, err := NewServer(c)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range change {
		f(s)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	select {
	case <-s.Ready():
	case err := <-ended:
		t.Fatalf("server: %v", err)
	}
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("server: %v", err)
		}
	})
	t.Cleanup(stop)
	return s, stop
}

// startRecorder runs a recorder until the test ends or stop is called.
func startRecorder(t *testing.T, c RecorderConfig, newSink SinkFactory) (r *Recorder, stop func()) {
	t.Helper()
	r, err := NewRecorder(c)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- r.Run(ctx, newSink) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("recorder: %v", err)
		}
	})
	t.Cleanup(stop)
	return r, stop
}

func newSink(t *testing.T, c SinkConfig) *Sink {
	t.Helper()
	s, err := NewSink(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.stop() // skip the flush: the test is over, and the server may have stopped
		if err := s.Close(); err != nil {
			t.Errorf("close sink: %v", err)
		}
	})
	return s
}

// testSinkConfig returns a configuration whose flush timeout is long enough for a heavily loaded
// machine.
func testSinkConfig(url, job, worker string) SinkConfig {
	c := DefaultSinkConfig(url, job, worker)
	c.FlushTimeout = testTimeout
	return c
}

// testTimeout limits operations that would otherwise hang.
const testTimeout = 3 * time.Minute

func stepEvent(update int) metrics.Event {
	return metrics.Event{Time: time.Unix(1, 0).UTC(), Kind: metrics.KindStep, Step: &metrics.Step{Update: update, Loss: 1}}
}

func messageEvent(text string) metrics.Event {
	return metrics.Event{Time: time.Unix(1, 0).UTC(), Kind: metrics.KindMessage, Message: &metrics.Message{Topic: "test", Text: text}}
}

func progressEvent() metrics.Event {
	progress := &metrics.TaskProgress{Title: "epoch 1", Done: 1, Total: 2}
	return metrics.Event{Time: time.Unix(1, 0), Kind: metrics.KindProgress, Progress: progress}
}

// deliverProgress emits progress until it arrives. Progress is not stored, so a follower that is reconnecting misses it.
func deliverProgress(t *testing.T, from *Sink, to *memorySink) {
	t.Helper()
	testutil.WaitUntil(t, "progress is delivered", func() bool {
		from.Emit(progressEvent())
		return slices.ContainsFunc(to.all(), func(e metrics.Event) bool { return e.Kind == metrics.KindProgress })
	})
}

// memorySink is a metrics.Sink that collects events.
type memorySink struct {
	mu     sync.Mutex
	events []metrics.Event
	err    error
	hold   chan struct{} // if set, Emit blocks until it receives a value or is closed
}

func (m *memorySink) Emit(e metrics.Event) {
	if m.hold != nil {
		<-m.hold
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err == nil {
		m.events = append(m.events, e)
	}
}

func (m *memorySink) Err() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

func (m *memorySink) all() []metrics.Event {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append([]metrics.Event(nil), m.events...)
}

func (m *memorySink) len() int { return len(m.all()) }

// stepUpdates returns the update numbers of the step events, in order.
func stepUpdates(events []metrics.Event) []int {
	var u []int
	for _, e := range events {
		if e.Step != nil {
			u = append(u, e.Step.Update)
		}
	}
	return u
}

// checkSequence fails unless got is from, from+1, ..., to.
func checkSequence(t *testing.T, got []int, from, to int) {
	t.Helper()
	if len(got) != to-from+1 {
		t.Errorf("got %d updates, want %d", len(got), to-from+1)
	}
	for i, u := range got {
		if u != from+i {
			t.Fatalf("index %d: got update %d, want %d", i, u, from+i)
		}
	}
}

// readLines returns the raw lines of a JSONL file, including duplicates.
func readLines(t *testing.T, dir, name string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
}

func readJSONL(t *testing.T, dir, name string) []metrics.Event {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	events, err := metrics.Read(bytes.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	return events
}

// streamState returns the state of the stream on the server at url.
func streamState(t *testing.T, url string) jetstream.StreamState {
	t.Helper()
	nc, err := client.Connect(url)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	s, err := js.Stream(t.Context(), streamName)
	if err != nil {
		t.Fatal(err)
	}
	return s.CachedInfo().State
}

// logBuffer captures log output. It is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *logBuffer) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
}
