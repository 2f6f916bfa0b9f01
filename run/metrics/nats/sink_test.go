package nats

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"mp/internal/rundir"
	"mp/run/metrics"
	"mp/test/testutil"
)

func TestEventsArriveOnceAndInOrder(t *testing.T) {
	t.Parallel()
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	a, b := &memorySink{}, &memorySink{}
	r, _ := startRecorder(t, DefaultRecorderConfig(server.URL(), "test"), func(job string) (metrics.Sink, error) {
		return map[string]metrics.Sink{"job a.1": a, "b": b}[job], nil
	})
	one := newSink(t, testSinkConfig(server.URL(), "job a.1", "worker 1"))
	two := newSink(t, testSinkConfig(server.URL(), "b", "2"))
	none := newSink(t, testSinkConfig(server.URL(), "nobody's", "3"))
	const n = 200
	for i := range n {
		one.Emit(stepEvent(i))
		two.Emit(stepEvent(i))
		none.Emit(stepEvent(i))
	}
	for _, s := range []*Sink{one, two, none} {
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, m := range []*memorySink{a, b} {
		checkSequence(t, stepUpdates(m.all()), 0, n-1)
	}
	if state := streamState(t, server.URL()); state.Msgs != 3*n {
		t.Errorf("stored: got %d, want %d", state.Msgs, 3*n)
	}
	first := a.all()[0].Origin
	if !isRecentOrigin(first, "worker 1", time.Minute) {
		t.Errorf("origin: got %+v, want worker 1 of a new stream", first)
	}
}

// The server is killed repeatedly while events are being published. No event is lost, duplicated or
// reordered.
func TestKilledServerStoresEachEventOnce(t *testing.T) {
	t.Parallel()
	store, dir := t.TempDir(), t.TempDir()
	reservePort(t, store)
	server := startChild(t, "server", store)
	sink := newSink(t, testSinkConfig(server.url, "j", "1"))
	r, _ := startRecorder(t, DefaultRecorderConfig(server.url, "test"), func(string) (metrics.Sink, error) { return metrics.NewJSONL(dir) })
	next := 0
	emit := func(n int) {
		for range n {
			next++
			sink.Emit(stepEvent(next))
		}
	}
	for round := range 3 {
		emit(1000)
		testutil.WaitUntil(t, "half of the events are sent", func() bool { return sink.numPending() <= 600-100*round })
		server.kill() // in the middle of a window
		emit(200)
		again := startChild(t, "server", store)
		if again.url != server.url {
			t.Fatalf("the server restarted at %s, was at %s", again.url, server.url)
		}
		server = again
	}
	emit(10)
	testutil.WaitUntil(t, "everything is sent", func() bool { return sink.numPending() == 0 })
	sink.Close()
	if err := r.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	if state := streamState(t, server.url); state.Msgs != uint64(next) {
		t.Errorf("stored: got %d events, want %d", state.Msgs, next)
	}
	if got := len(readLines(t, dir, rundir.MetricsFile)); got != next {
		t.Errorf("recorded: got %d lines, want %d", got, next)
	}
	checkSequence(t, stepUpdates(readJSONL(t, dir, rundir.MetricsFile)), 1, next)
}

func TestRestartedServerKeepsStore(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	reservePort(t, store)
	server, stop := startServer(t, DefaultServerConfig(store))
	url := server.URL()
	sink := newSink(t, testSinkConfig(url, "j", "1"))
	sink.Emit(stepEvent(1))
	testutil.WaitUntil(t, "the event is stored", func() bool { return streamState(t, url).Msgs == 1 })
	stop()
	sink.Emit(stepEvent(2))
	server, _ = startServer(t, DefaultServerConfig(store))
	if server.URL() != url {
		t.Errorf("the second server is at %s, want %s as before", server.URL(), url)
	}
	testutil.WaitUntil(t, "the second event is stored", func() bool { return streamState(t, url).Msgs == 2 })
}

// During a long outage, the oldest step events are dropped, log messages are kept, and the loss is
// reported.
func TestBufferOverflowIsReported(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	reservePort(t, store)
	server, stop := startServer(t, DefaultServerConfig(store))
	stop()
	config := DefaultSinkConfig(server.URL(), "j", "7")
	config.MaxEvents = 100
	sink := newSink(t, config)
	for i := range 1000 {
		sink.Emit(stepEvent(i))
		if i%50 == 0 {
			sink.Emit(messageEvent(fmt.Sprint(i)))
		}
	}
	if n := sink.numPending(); n != 100 {
		t.Errorf("waiting: got %d, want 100", n)
	}
	server, _ = startServer(t, DefaultServerConfig(store))
	m := &memorySink{}
	startRecorder(t, DefaultRecorderConfig(server.URL(), "test"), func(string) (metrics.Sink, error) { return m, nil })
	testutil.WaitUntil(t, "the remaining events and the warning", func() bool { return m.len() >= 101 })
	var messages []string
	for _, e := range m.all() {
		if e.Message != nil {
			messages = append(messages, e.Message.Text)
		}
	}
	steps := stepUpdates(m.all())
	checkSequence(t, steps, 1000-len(steps), 999)
	if len(messages) != 21 || !strings.HasPrefix(messages[20], "920 reported steps of worker 7 were dropped: ") {
		t.Errorf("got %d messages, the last is %q; want all 20 and a warning about 920 steps", len(messages), messages[len(messages)-1])
	}
}

func TestProgressIsDeliveredButNotStored(t *testing.T) {
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	m := &memorySink{}
	startRecorder(t, DefaultRecorderConfig(server.URL(), "test"), func(string) (metrics.Sink, error) { return m, nil })
	sink := newSink(t, testSinkConfig(server.URL(), "j", "1"))
	sink.Emit(messageEvent("opens the job's sink"))
	testutil.WaitUntil(t, "the log message", func() bool { return m.len() > 0 })
	testutil.WaitUntil(t, "progress", func() bool {
		sink.Emit(metrics.Event{Kind: metrics.KindProgress, Progress: &metrics.TaskProgress{Done: 3}})
		return slices.ContainsFunc(m.all(), func(e metrics.Event) bool { return e.Progress != nil && e.Progress.Done == 3 })
	})
	if state := streamState(t, server.URL()); state.Msgs != 1 {
		t.Errorf("stored: got %d events, want only the log message", state.Msgs)
	}
}

// The server deduplicates only within its duplicates window. A publisher whose acknowledgements
// were lost earlier than that queries its last stored event.
func TestLostAcksBeyondDuplicatesWindow(t *testing.T) {
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	sink := newSink(t, testSinkConfig(server.URL(), "j", "1"))
	sink.Close() // the test drives the publisher itself
	p, err := newPublisher(t.Context(), sink)
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	testutil.WaitUntil(t, "a connection", func() bool { return !p.isDisconnected() })
	long := time.Now().Add(-time.Hour)
	for i := uint64(1); i <= 5; i++ {
		p.pending = append(p.pending, pendingEvent{entry: entry{sequence: i, kind: metrics.KindMessage, data: []byte("{}")}})
	}
	stored := slices.Clone(p.pending)
	if err := p.publish(t.Context()); err != nil || len(p.pending) != 0 {
		t.Fatalf("publish: got %v, %d left", err, len(p.pending))
	}
	for i := range stored { // simulate lost acknowledgements from before the duplicates window
		stored[i].sent = long
	}
	p.pending = append(stored, pendingEvent{entry: entry{sequence: 6, kind: metrics.KindMessage, data: []byte("{}")}})
	p.skipAlreadyStored(t.Context())
	if len(p.pending) != 1 || p.pending[0].sequence != 6 {
		t.Errorf("events to resend: got %+v, want only event 6", p.pending)
	}
}

func TestUnsendableEventsAreDropped(t *testing.T) {
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	var log logBuffer
	config := DefaultSinkConfig(server.URL(), "j", "1")
	config.Logger = log.logger()
	sink := newSink(t, config)
	sink.Emit(messageEvent(strings.Repeat("x", 2<<20)))
	sink.Emit(metrics.Event{Kind: metrics.KindStart, Start: &metrics.Start{Job: []byte("not JSON")}})
	sink.Emit(messageEvent("small"))
	testutil.WaitUntil(t, "the small event", func() bool { return streamState(t, server.URL()).Msgs == 1 })
	for _, want := range []string{"exceeds the NATS payload limit", "cannot be encoded as JSON"} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log lacks %q", want)
		}
	}
}

// Close returns even if NATS is unreachable, and logs the lost events.
func TestCloseTimesOut(t *testing.T) {
	var log logBuffer
	config := DefaultSinkConfig("nats://127.0.0.1:1", "j", "1")
	config.FlushTimeout, config.Logger = 50*time.Millisecond, log.logger()
	sink := newSink(t, config)
	sink.Emit(messageEvent("lost"))
	begin := time.Now()
	if err := sink.Close(); err != nil {
		t.Errorf("close: got %v, want nil: metrics must not fail a run", err)
	}
	if took := time.Since(begin); took > testTimeout {
		t.Errorf("close took %v", took)
	}
	if !strings.Contains(log.String(), "events=1") {
		t.Errorf("the log does not report the lost event:\n%s", log.String())
	}
	sink.Emit(messageEvent("after Close"))
	if sink.numPending() > 1 {
		t.Errorf("an event was queued after Close")
	}
}

// A suspended server, which neither responds nor disconnects, does not block Emit or Close.
func TestUnresponsiveServer(t *testing.T) {
	t.Parallel()
	server := startChild(t, "server", t.TempDir())
	config := DefaultSinkConfig(server.url, "j", "1")
	config.FlushTimeout = 100 * time.Millisecond
	sink := newSink(t, config)
	sink.Emit(messageEvent("arrives"))
	testutil.WaitUntil(t, "the log message", func() bool { return streamState(t, server.url).Msgs == 1 })
	if err := server.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	for i := range 500 {
		sink.Emit(stepEvent(i))
	}
	sink.Close()
	if took := time.Since(begin); took > testTimeout {
		t.Errorf("emitting and closing took %v", took)
	}
}

// BenchmarkEmit measures the latency of Emit, compared with JSON encoding alone.
func BenchmarkEmit(b *testing.B) {
	e := stepEvent(1)
	measure := func(b *testing.B, emit func()) {
		var took []time.Duration
		for b.Loop() {
			begin := time.Now()
			emit()
			took = append(took, time.Since(begin))
		}
		slices.Sort(took)
		for name, quantile := range map[string]float64{"p50-ns": 0.5, "p99-ns": 0.99, "p99.9-ns": 0.999, "max-ns": 1} {
			b.ReportMetric(float64(took[int(quantile*float64(len(took)-1))].Nanoseconds()), name)
		}
	}
	to := func(b *testing.B, url string) {
		config := DefaultSinkConfig(url, "j", "1")
		config.FlushTimeout = 0
		sink, err := NewSink(config)
		if err != nil {
			b.Fatal(err)
		}
		defer sink.Close()
		measure(b, func() { sink.Emit(e) })
	}
	b.Run("json", func(b *testing.B) {
		measure(b, func() {
			if _, err := json.Marshal(e); err != nil {
				b.Fatal(err)
			}
		})
	})
	b.Run("disconnected", func(b *testing.B) { to(b, "nats://127.0.0.1:1") })
	b.Run("connected", func(b *testing.B) {
		server, err := NewServer(DefaultServerConfig(b.TempDir()))
		if err != nil {
			b.Fatal(err)
		}
		ctx, cancel := context.WithCancel(b.Context())
		ended := make(chan error, 1)
		go func() { ended <- server.Run(ctx) }()
		defer func() { cancel(); <-ended }()
		<-server.Ready()
		to(b, server.URL())
	})
}

// A lost server may not have replicated its last acknowledged events, so they are resent to the
// next server.
func TestSinkResendsToAnotherServer(t *testing.T) {
	t.Parallel()
	first, stop := startServer(t, DefaultServerConfig(t.TempDir()))
	second, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	var current atomic.Pointer[Server]
	current.Store(first)
	c := testSinkConfig("nats://coordinator.invalid:1", "job-1", "3")
	c.Dial = func(ctx context.Context, address string) (net.Conn, error) { return current.Load().Dial(ctx, address) }
	sink := newSink(t, c)
	for update := 1; update <= 300; update++ {
		sink.Emit(stepEvent(update))
	}
	sink.Flush()
	if n := streamState(t, first.URL()).Msgs; n != 300 {
		t.Fatalf("after Flush the server has %d events, want 300", n)
	}
	current.Store(second)
	stop()
	var got memorySink
	startRecorder(t, DefaultRecorderConfig(second.URL(), "test"), func(string) (metrics.Sink, error) { return &got, nil })
	testutil.WaitUntil(t, "the last events are sent again", func() bool { return got.len() == windowSize })
	sink.Emit(stepEvent(301))
	testutil.WaitUntil(t, "the next event follows", func() bool { return got.len() == windowSize+1 })
	checkSequence(t, stepUpdates(got.all()), 301-windowSize, 301)
}
