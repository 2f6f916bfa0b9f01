package nats

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/internal/rundir"
	"mp/run/metrics"
	"mp/test/testutil"
)

// A recorder that is killed repeatedly writes the same files as one that is not.
func TestKilledRecorderWritesEachEventOnce(t *testing.T) {
	t.Parallel()
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	dir := t.TempDir()
	sink := newSink(t, testSinkConfig(server.URL(), "j", "1"))
	written := func() int64 {
		info, err := os.Stat(filepath.Join(dir, rundir.MetricsFile))
		if err != nil {
			return 0
		}
		return info.Size()
	}
	next := 0
	for range 3 {
		for range 500 {
			next++
			sink.Emit(stepEvent(next))
			if next%10 == 0 {
				sink.Emit(messageEvent(fmt.Sprint(next)))
			}
		}
		before := written()
		c := startChild(t, "recorder", server.URL(), dir)
		testutil.WaitUntil(t, "the recorder writes events", func() bool { return written() > before+5_000 })
		c.kill()
	}
	startChild(t, "recorder", server.URL(), dir)
	sink.Emit(stepEvent(next + 1))
	testutil.WaitUntil(t, "the last event is recorded", func() bool {
		all := readLines(t, dir, rundir.MetricsFile)
		return strings.Contains(all[len(all)-1], fmt.Sprintf(`"update":%d,`, next+1))
	})
	if got := len(readLines(t, dir, rundir.MetricsFile)); got != next+1 {
		t.Errorf("steps: got %d lines, want %d", got, next+1)
	}
	checkSequence(t, stepUpdates(readJSONL(t, dir, rundir.MetricsFile)), 1, next+1)
	messages := readJSONL(t, dir, rundir.EventsFile)
	if len(messages) != next/10 {
		t.Errorf("log messages: got %d, want %d", len(messages), next/10)
	}
	for i, e := range messages {
		if e.Message.Text != fmt.Sprint(10*(i+1)) {
			t.Fatalf("log message %d: got %s", i, e.Message.Text)
		}
	}
}

// A sink that is slower than the acknowledgement timeout receives each event once and does not
// block Emit.
func TestSlowSink(t *testing.T) {
	t.Parallel()
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	m := &memorySink{hold: make(chan struct{})}
	r, err := NewRecorder(DefaultRecorderConfig(server.URL(), "test"))
	if err != nil {
		t.Fatal(err)
	}
	r.ackWait = 100 * time.Millisecond
	ended := make(chan error, 1)
	sink := newSink(t, testSinkConfig(server.URL(), "j", "1"))
	const n = 1000
	start := time.Now()
	for i := range n {
		sink.Emit(stepEvent(i))
	}
	if took := time.Since(start); took > testTimeout {
		t.Errorf("emitting took %v", took)
	}
	go func() { ended <- r.Run(t.Context(), func(string) (metrics.Sink, error) { return m, nil }) }()
	m.hold <- struct{}{}
	start = time.Now()
	testutil.WaitUntil(t, "the acknowledgement timeout expires", func() bool { return time.Since(start) > 2*r.ackWait })
	close(m.hold)
	testutil.WaitUntil(t, "all events", func() bool { return m.len() >= n })
	if err := r.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	checkSequence(t, stepUpdates(m.all()), 0, n-1)
}

// A restarted recorder resumes where it stopped, even if its sinks do not deduplicate.
func TestRecorderResumesAfterRestart(t *testing.T) {
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	sink := newSink(t, testSinkConfig(server.URL(), "j", "1"))
	m := &memorySink{}
	for round := range 3 {
		for i := range 100 {
			sink.Emit(stepEvent(100*round + i))
		}
		r, stop := startRecorder(t, DefaultRecorderConfig(server.URL(), "test"), func(string) (metrics.Sink, error) { return m, nil })
		testutil.WaitUntil(t, "this round's events", func() bool { return m.len() >= 100*(round+1) })
		if err := r.Sync(t.Context()); err != nil {
			t.Fatal(err)
		}
		stop()
	}
	checkSequence(t, stepUpdates(m.all()), 0, 299)
}

// Events that a sink failed to persist are redelivered, without duplicates for other sinks.
func TestRecorderRedeliversAfterSinkError(t *testing.T) {
	t.Parallel()
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	good, bad, recovered := &memorySink{}, &memorySink{err: syscall.ENOSPC}, &memorySink{}
	attempts := 0
	var log logBuffer
	config := DefaultRecorderConfig(server.URL(), "test")
	config.Logger = log.logger()
	r, _ := startRecorder(t, config, func(job string) (metrics.Sink, error) {
		switch {
		case job == "good":
			return good, nil
		case attempts < 1:
			attempts++
			return bad, nil
		case attempts < 2:
			attempts++
			return nil, errors.New("no such directory")
		}
		return recovered, nil
	})
	a, b := newSink(t, testSinkConfig(server.URL(), "good", "1")), newSink(t, testSinkConfig(server.URL(), "bad", "1"))
	for i := range 50 {
		a.Emit(stepEvent(i))
		b.Emit(stepEvent(i))
	}
	a.Close()
	b.Close()
	if err := r.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	checkSequence(t, stepUpdates(good.all()), 0, 49)
	checkSequence(t, stepUpdates(recovered.all()), 0, 49)
	for _, want := range []string{"no space left on device", "no such directory"} {
		if strings.Count(log.String(), want) != 1 {
			t.Errorf("got %d log lines with %q, want 1", strings.Count(log.String(), want), want)
		}
	}
}

func TestQueuedJobsKeepFewSinksOpen(t *testing.T) {
	d := &jobSinks{newSink: func(string) (metrics.Sink, error) { return &memorySink{}, nil }, open: map[string]*jobSink{}}
	now := time.Unix(100, 0)
	for i := range 400 {
		e := stepEvent(i)
		e.Origin = &metrics.Origin{Worker: CoordinatorSource, Sequence: uint64(1 + i)}
		if i < 20 {
			e.Origin.Worker = "7"
		}
		if err := d.emit(fmt.Sprint(i), e, now); err != nil {
			t.Fatal(err)
		}
	}

	d.closeIdle(now, time.Minute)
	if len(d.open) != 100 {
		t.Errorf("got %d open sinks, want 100", len(d.open))
	}
	for i := range 20 {
		if d.open[fmt.Sprint(i)] == nil {
			t.Errorf("the sink of the running job %d was closed", i)
		}
	}
}

// A job whose sink keeps failing blocks the others for a minute, after which its events are
// dropped.
func TestFailingJobIsDroppedAfterAMinute(t *testing.T) {
	broken := errors.New("directory is gone")
	err := broken
	m := &memorySink{}
	var log logBuffer
	d := &jobSinks{newSink: func(string) (metrics.Sink, error) { return m, err }, log: log.logger(), open: map[string]*jobSink{}}
	sequence := uint64(0)
	emit := func(at time.Duration) error {
		sequence++
		e := stepEvent(int(sequence))
		e.Origin = &metrics.Origin{Sequence: sequence, Stream: time.Unix(5, 0)}
		return errors.Join(d.emit("j", e, time.Unix(100, 0).Add(at)), d.checkSinks(time.Unix(100, 0).Add(at)))
	}
	for _, at := range []time.Duration{0, 30 * time.Second, 59 * time.Second} {
		if got := emit(at); !errors.Is(got, broken) || !strings.Contains(got.Error(), "job j") {
			t.Errorf("after %v: got %v, want the sink's error with the job's name", at, got)
		}
	}
	if got := emit(60 * time.Second); got != nil {
		t.Errorf("after a minute: got %v, want the event dropped", got)
	}
	err = nil
	if got := emit(100 * time.Second); got != nil || m.len() != 0 {
		t.Errorf("within the next minute: got %v and %d events, want it dropped", got, m.len())
	}
	if got := emit(121 * time.Second); got != nil || m.len() != 1 {
		t.Errorf("two minutes later: got %v and %d events, want it recorded", got, m.len())
	}
	if text := log.String(); !strings.Contains(text, "dropping them for a minute") || !strings.Contains(text, "events=2") {
		t.Errorf("the log does not report the dropped events:\n%s", text)
	}
	err = syscall.ENOSPC
	d.closeIdle(time.Unix(1000, 0), time.Minute)
	for at := 1000 * time.Second; at < 3000*time.Second; at += 100 * time.Second {
		if got := emit(at); !errors.Is(got, syscall.ENOSPC) {
			t.Fatalf("full disk: got %v, want ENOSPC indefinitely", got)
		}
	}
}

// A recreated stream restarts its sequence at 1. Its events must not be mistaken for duplicates.
func TestRecreatedStreamIsRecordedFromStart(t *testing.T) {
	dir := t.TempDir()
	for round := range 2 {
		server, stop := startServer(t, DefaultServerConfig(t.TempDir()))
		sink := newSink(t, testSinkConfig(server.URL(), "j", "1"))
		newJSONL := func(string) (metrics.Sink, error) { return metrics.NewJSONL(dir) }
		r, stopRecorder := startRecorder(t, DefaultRecorderConfig(server.URL(), "test"), newJSONL)
		for i := range 10 {
			sink.Emit(stepEvent(10*round + i))
		}
		sink.Close()
		if err := r.Sync(t.Context()); err != nil {
			t.Fatal(err)
		}
		stopRecorder()
		stop()
	}
	checkSequence(t, stepUpdates(readJSONL(t, dir, rundir.MetricsFile)), 0, 19)
}

// Sample images of the maximum size are stored until a recorder starts, and arrive unchanged.
func TestLargestSampleImagesAreRecorded(t *testing.T) {
	t.Parallel()
	server, _ := startServer(t, DefaultServerConfig(t.TempDir()))
	sink := newSink(t, testSinkConfig(server.URL(), "j", "1"))
	png := make([]byte, metrics.MaxSampleImageBytes)
	for i := range png {
		png[i] = byte(i * i)
	}
	const pictures = 24
	for i := range pictures {
		picture := &metrics.SampleImage{Tag: metrics.TagSaliency, Update: i, File: metrics.SampleImagePath(i, metrics.TagSaliency), PNG: png}
		sink.Emit(metrics.Event{Kind: metrics.KindSampleImage, SampleImage: picture})
		testutil.WaitUntil(t, "the image is stored", func() bool { return streamState(t, server.URL()).Msgs == uint64(i+1) })
	}
	m := &memorySink{}
	startRecorder(t, DefaultRecorderConfig(server.URL(), "test"), func(string) (metrics.Sink, error) { return m, nil })
	testutil.WaitUntil(t, "all are recorded", func() bool { return m.len() == pictures })
	for i, e := range m.all() {
		if e.SampleImage == nil || e.SampleImage.Update != i || !bytes.Equal(e.SampleImage.PNG, png) {
			t.Fatalf("image %d differs from the one that was sent", i)
		}
	}
}
