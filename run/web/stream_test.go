package web

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mp/internal/rundir"
	"mp/run/metrics"
)

// serverEvent is a server-sent event.
type serverEvent struct{ id, name, data string }

// openStream reads a stream until it ends or ctx is cancelled.
func openStream(t *testing.T, ctx context.Context, address, last string) <-chan serverEvent {
	t.Helper()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		t.Fatal(err)
	}
	if last != "" {
		r.Header.Set("Last-Event-ID", last)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode != http.StatusOK || resp.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatalf("stream: got %d %v", resp.StatusCode, resp.Header)
	}
	out := make(chan serverEvent, 1000)
	go func() {
		defer close(out)
		defer resp.Body.Close()
		var e serverEvent
		for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
			switch name, value, _ := strings.Cut(lines.Text(), ": "); {
			case name == "id":
				e.id = value
			case name == "event":
				e.name = value
			case name == "data":
				e.data = value
				out <- e
				e = serverEvent{}
			}
		}
	}()
	return out
}

// nextEvent returns the next event with the given name, skipping others.
func nextEvent(t *testing.T, from <-chan serverEvent, name string) serverEvent {
	t.Helper()
	for deadline := time.After(10 * time.Second); ; {
		select {
		case e, ok := <-from:
			if !ok {
				t.Fatalf("the stream ended before %q", name)
			}
			if e.name == name {
				return e
			}
		case <-deadline:
			t.Fatalf("timed out waiting for %q", name)
		}
	}
}

// A browser receives every line after the snapshot exactly once, across a reconnection and a server
// restart.
func TestStreamHasNoGapAndNoRepetition(t *testing.T) {
	runs := t.TempDir()
	dir := filepath.Join(runs, "run")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	files, err := metrics.NewJSONL(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	s, h := serve(t, Config{Runs: runs, PollInterval: time.Hour}) // only the sink wakes the streams
	sink := metrics.Tee{files, s.Sink("run")}
	events := testEvents()
	emit := func(n int) {
		for _, e := range events[:n] {
			sink.Emit(e)
		}
		events = events[n:]
	}
	emit(20)
	first := snapshotOf(t, h, "run")
	var got []string
	last := first.Cursor
	read := func(from <-chan serverEvent, n int) {
		for range n {
			e := nextEvent(t, from, "line")
			got, last = append(got, e.data), e.id
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	stream := openStream(t, ctx, h.URL+"/api/runs/run/stream?from="+last, "")
	nextEvent(t, stream, "state")
	emit(15)
	read(stream, 9)
	cancel() // in the middle of a batch
	emit(5)
	ctx, cancel = context.WithCancel(t.Context())
	stream = openStream(t, ctx, h.URL+"/api/runs/run/stream?from="+first.Cursor, last) // what a browser sends
	read(stream, 11)
	s.Close()
	nextEvent(t, stream, "end")
	cancel()
	emit(len(events) - 3)
	s, h = serve(t, Config{Runs: runs, PollInterval: time.Hour})
	sink[1] = s.Sink("run")
	stream = openStream(t, t.Context(), h.URL+"/api/runs/run/stream", last)
	read(stream, 1)
	emit(3)
	read(stream, len(testEvents())-20-9-11-1)
	want := map[string]bool{}
	for _, name := range []string{rundir.MetricsFile, rundir.EventsFile} {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		offset := int64(0)
		at, err := parseCursor(first.Cursor)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if name == rundir.MetricsFile && offset >= at.metrics || name == rundir.EventsFile && offset >= at.events {
				want[strings.TrimRight(line, "\n")] = true
			}
			offset += int64(len(line))
		}
	}
	if len(got) != len(want) {
		t.Errorf("got %d lines, the files have %d after the snapshot", len(got), len(want))
	}
	for _, line := range got {
		if !want[line] {
			t.Errorf("duplicate or unexpected line: %s", line)
		}
		delete(want, line)
	}
	for line := range want {
		t.Errorf("missing line: %s", line)
	}
}

func TestStreamSendsStateProgressAndReset(t *testing.T) {
	runs := t.TempDir()
	dir := writeTestRun(t, runs, "run")
	jobs := &fakeJobs{jobs: []Job{{ID: "job-1", State: "running", Directory: "run", Update: 21}},
		detail: Detail{Ledger: []Ledger{{Epoch: 1, Images: 5}}, Workers: []Member{{Worker: 7, Phase: "training"}}}}
	s, h := serve(t, Config{Runs: runs, Jobs: jobs})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream := openStream(t, ctx, h.URL+"/api/runs/run/stream", "")
	var state State
	if err := json.Unmarshal([]byte(nextEvent(t, stream, "state").data), &state); err != nil {
		t.Fatal(err)
	}
	if state.State != "done" || state.Job != "job-1" || state.Cluster != "knows" ||
		len(state.Ledger) != 1 || state.WorkerRows[0].Phase != "training" {
		t.Errorf("state: got %+v, want the logs' final state with the cluster's ledger and phases", state)
	}
	s.Sink("run").Emit(metrics.Event{Kind: metrics.KindProgress, Progress: &metrics.TaskProgress{Title: "validate", Done: 3, Total: 9}})
	if e := nextEvent(t, stream, "progress"); e.data != `{"title":"validate","done":3,"total":9}` || e.id != "" {
		t.Errorf("progress: got %+v", e)
	}
	jobs.mu.Lock()
	jobs.err = errors.New("nobody leads")
	jobs.mu.Unlock()
	for deadline := time.Now().Add(10 * time.Second); !strings.Contains(state.ClusterError, "nobody leads"); {
		if time.Now().After(deadline) {
			t.Fatalf("the cluster's error is not reported: %+v", state)
		}
		if err := json.Unmarshal([]byte(nextEvent(t, stream, "state").data), &state); err != nil {
			t.Fatal(err)
		}
	}
	if len(state.Ledger) != 1 || state.Cluster != "silent" {
		t.Errorf("unreachable cluster: got %+v, want its last response", state)
	}
	write(t, filepath.Join(dir, rundir.MetricsFile), "")
	nextEvent(t, stream, "reset")
	if got := snapshotOf(t, h, "run"); len(got.Steps.Update) != 0 {
		t.Errorf("after other files: got %d steps", len(got.Steps.Update))
	}
	if status, body := get(t, h.URL+"/api/runs/run/stream?from=1.x"); status != http.StatusBadRequest || !strings.Contains(body, "cursor") {
		t.Errorf("invalid cursor: got %d %s", status, body)
	}
}

// Events are not buffered for a stream that is behind.
func TestSlowReaderUsesNoMemory(t *testing.T) {
	s, err := New(Config{Runs: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	w, cancel := s.notifier.watch("run")
	sink := s.Sink("run")
	e := metrics.Event{Kind: metrics.KindStep, Step: &metrics.Step{}}
	if n := testing.AllocsPerRun(1000, func() { sink.Emit(e) }); n > 0 {
		t.Errorf("got %v allocations per event, want 0", n)
	}
	if len(w.woken) != 1 {
		t.Errorf("woken %d times, want 1", len(w.woken))
	}
	cancel()
	if len(s.notifier.watchers) != 0 {
		t.Errorf("watchers remain after cancel: %v", s.notifier.watchers)
	}
}

// A client that reads nothing is disconnected.
func TestStalledReaderIsDisconnected(t *testing.T) {
	runs := t.TempDir()
	dir := filepath.Join(runs, "run")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	line := `{"time":"2026-01-02T03:04:05Z","kind":"story","story":{"topic":"x","text":"` + strings.Repeat("y", 60<<10) + "\"}}\n"
	write(t, filepath.Join(dir, rundir.EventsFile), strings.Repeat(line, 400)) // 24 MB exceeds the socket buffers
	s, err := New(Config{Runs: runs})
	if err != nil {
		t.Fatal(err)
	}
	s.writeTimeout = 50 * time.Millisecond
	ended := make(chan struct{})
	h := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer close(ended)
		s.ServeHTTP(w, r)
	}))
	h.Config.ConnContext = ConnContext // authenticates the local user
	h.Start()
	defer h.Close()
	c, err := net.Dial("tcp", h.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	fmt.Fprintf(c, "GET /api/runs/run/stream HTTP/1.1\r\nHost: localhost\r\n\r\n")
	status := make([]byte, len("HTTP/1.1 200"))
	if _, err := io.ReadFull(c, status); err != nil || string(status) != "HTTP/1.1 200" {
		t.Fatalf("got %q, %v", status, err)
	}
	select {
	case <-ended:
	case <-time.After(20 * time.Second):
		t.Fatal("the stream still waits for a browser that reads nothing")
	}
	if n := s.notifier.streams.Load(); n != 0 {
		t.Errorf("%d streams are counted, want 0", n)
	}
}

func TestRunListStream(t *testing.T) {
	runs := t.TempDir()
	writeTestRun(t, runs, "one")
	_, h := serve(t, Config{Runs: runs})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream := openStream(t, ctx, h.URL+"/api/stream", "")
	if e := nextEvent(t, stream, "runs"); strings.Count(e.data, `"name"`) != 1 {
		t.Errorf("got %s, want one run", e.data)
	}
	writeTestRun(t, runs, "two")
	for deadline := time.Now().Add(10 * time.Second); ; {
		if e := nextEvent(t, stream, "runs"); strings.Count(e.data, `"name":"two","state":"done"`) == 1 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatal("the second run was not reported")
		}
	}
}

func TestTooManyStreams(t *testing.T) {
	runs := t.TempDir()
	writeTestRun(t, runs, "run")
	s, h := serve(t, Config{Runs: runs})
	s.notifier.streams.Add(maxStreams)
	if status, body := get(t, h.URL+"/api/runs/run/stream"); status != http.StatusServiceUnavailable ||
		!strings.Contains(body, "too many open pages") {
		t.Errorf("got %d %s", status, body)
	}
	s.notifier.streams.Add(-maxStreams)
	if n := s.notifier.streams.Load(); n != 0 {
		t.Errorf("%d streams are counted, want 0", n)
	}
}

func TestJobCache(t *testing.T) {
	jobs := &fakeJobs{jobs: []Job{{ID: "job-1", Directory: "run"}}}
	c := newJobCache(jobs, time.Hour)
	for range 5 {
		if _, known, err := c.jobForRun(t.Context(), "run"); !known || err != nil {
			t.Fatalf("got %v, %v", known, err)
		}
	}
	if jobs.listCalls != 1 {
		t.Errorf("got %d requests, want 1", jobs.listCalls)
	}
	c.invalidate()
	if _, _, err := c.jobForRun(t.Context(), "run"); err != nil || jobs.listCalls != 2 {
		t.Errorf("after invalidation: got %d requests, %v", jobs.listCalls, err)
	}
}
