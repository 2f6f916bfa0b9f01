package nats

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nuid"

	"mp/internal/userinfo"
	"mp/run/metrics"
)

// CoordinatorSource is the SinkConfig.Worker of the cluster's own events.
const CoordinatorSource = "coordinator"

// SinkConfig configures the Sink for one worker of one job.
type SinkConfig struct {
	URL          string        // one server, or a comma-separated list of the servers of a NATS cluster
	Credentials  Credentials   // may be zero
	TLS          *tls.Config   // for mp's embedded server; nil means as the URL specifies, with the system's CAs
	Dial         Dialer        // nil means TCP
	Job          string        // job ID
	Worker       string        // a worker's number or CoordinatorSource; only one running Sink may use it
	MaxEvents    int           // events buffered during an outage
	MaxBytes     int           // memory for the buffered events
	FlushTimeout time.Duration // how long Flush and Close wait without an acknowledgement
	Logger       *slog.Logger  // nil disables logging
}

// DefaultSinkConfig returns a configuration that buffers up to 200,000 events or 64 MiB, with a
// flush timeout of 3 s.
func DefaultSinkConfig(url, job, worker string) SinkConfig {
	return SinkConfig{URL: url, Job: job, Worker: worker, MaxEvents: 200_000, MaxBytes: 64 << 20, FlushTimeout: 3 * time.Second}
}

// Validate returns an error that matches ErrConfig if c is invalid.
func (c SinkConfig) Validate() error {
	switch {
	case c.Job == "":
		return fmt.Errorf("%w: the job ID is empty", ErrConfig)
	case c.Worker == "":
		return fmt.Errorf("%w: the worker name is empty", ErrConfig)
	case c.MaxEvents < 1 || c.MaxBytes < 1:
		return fmt.Errorf("%w: invalid buffer size of %d events and %d bytes: both must be at least 1", ErrConfig, c.MaxEvents, c.MaxBytes)
	case c.FlushTimeout < 0:
		return fmt.Errorf("%w: invalid flush timeout %v", ErrConfig, c.FlushTimeout)
	}
	if err := checkURL(c.URL); err != nil {
		return err
	}
	return c.Credentials.Validate()
}

// Sink is a metrics.Sink that publishes events to NATS. During an outage it buffers them in order.
// If the buffer is full, it drops the oldest step events first and reports their number in a log
// message. Resent events are stored only once. Progress events are not buffered: only the latest is
// published, and only while connected. Sink is safe for concurrent use.
type Sink struct {
	c       SinkConfig
	log     *slog.Logger
	cluster string        // ID of the mp cluster; empty unless several clusters share the server
	session string        // a random ID that makes message IDs unique across restarts of the worker
	wake    chan struct{} // signals run that there is work
	stop    context.CancelFunc
	stopped <-chan struct{}
	running sync.WaitGroup

	acknowledged atomic.Uint64

	mu       sync.Mutex
	queue    queue
	sequence uint64 // of the last event
	progress []byte // the latest unpublished progress event, or nil
	closed   bool
	inFlight int // events taken from queue but not yet acknowledged
}

// NewSink returns a Sink that connects in the background, so NATS need not be reachable yet. Errors
// match ErrConfig.
func NewSink(c SinkConfig) (*Sink, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}

	ctx, stop := context.WithCancel(context.Background())
	var cluster string
	c.URL, cluster = splitCluster(c.URL)
	s := &Sink{
		cluster: cluster, c: c, log: loggerOrDiscard(c.Logger).With(keyJob, c.Job), session: nuid.Next(),
		wake: make(chan struct{}, 1), stop: stop, stopped: ctx.Done(),
		queue: queue{maxEvents: c.MaxEvents, maxBytes: c.MaxBytes},
	}
	s.running.Go(func() { s.run(ctx) })
	return s, nil
}

// Emit encodes and enqueues e. It does not block or retain e. After Close it does nothing.
func (s *Sink) Emit(e metrics.Event) {
	data, err := json.Marshal(e)
	if err != nil {
		s.log.Warn("dropped an event that cannot be encoded as JSON", keyError, err.Error())
		return
	}

	s.mu.Lock()
	if !s.closed {
		if e.Kind == metrics.KindProgress {
			s.progress = data
		} else {
			s.sequence++
			s.queue.push(entry{sequence: s.sequence, kind: e.Kind, data: data})
		}
	}
	s.mu.Unlock()
	s.signal()
}

// Flush blocks until every event is stored, or none was acknowledged for FlushTimeout.
func (s *Sink) Flush() {
	count := s.acknowledged.Load()
	since := time.Now()
	for s.numPending() > 0 && time.Since(since) < s.c.FlushTimeout {
		select {
		case <-time.After(5 * time.Millisecond):
		case <-s.stopped:
			return
		}
		if n := s.acknowledged.Load(); n != count {
			count = n
			since = time.Now()
		}
	}
}

// Close flushes the events and closes the connection. It logs the number of unsent events but
// always returns nil, because metrics must not fail a run.
func (s *Sink) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.Flush()
	s.stop()
	s.running.Wait()
	return nil
}

// signal wakes run without blocking.
func (s *Sink) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// retryInterval is the delay before a retry after an error from NATS.
const retryInterval = 500 * time.Millisecond

// run publishes events until ctx is done.
func (s *Sink) run(ctx context.Context) {
	p, err := newPublisher(ctx, s)
	if err != nil { // a configuration error that Validate does not detect
		s.log.Error("metrics are not recorded", keyError, err.Error())
		<-ctx.Done()
		return
	}
	defer p.close()

	retry := time.NewTimer(0)
	for lastLogged := ""; ; {
		select {
		case <-ctx.Done():
			if n := s.numPending(); n > 0 {
				s.log.Warn("the last events did not reach NATS", keyURL, userinfo.RemoveFromList(s.c.URL), keyCount, n)
			}
			return
		case <-s.wake:
		case <-retry.C:
		}

		err := p.publish(ctx)
		if ctx.Err() != nil {
			continue // the select above logs the unsent events and returns
		}
		if err != nil {
			if text := err.Error(); text != lastLogged {
				s.log.Warn("NATS is not accepting metrics; buffering them", keyURL, userinfo.RemoveFromList(s.c.URL), keyError, text)
				lastLogged = text
			}
			retry.Reset(retryInterval)
			continue
		}

		if p.isDisconnected() {
			continue // a reconnect signals wake
		}
		if s.numPending() > 0 {
			retry.Reset(retryInterval)
		} else {
			lastLogged = ""
		}
	}
}

// dequeue removes and returns up to n of the oldest events, and counts them as in flight. If the queue has dropped
// events, it also enqueues a warning about them.
func (s *Sink) dequeue(n int) []entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	var taken []entry
	for len(taken) < n {
		e, ok := s.queue.pop()
		if !ok {
			break
		}
		taken = append(taken, e)
	}

	s.inFlight += len(taken)
	if len(taken) > 0 { // the queue now has room for a report of dropped events
		if dropped := s.queue.takeDropped(); dropped > 0 {
			s.sequence++
			s.queue.push(entry{sequence: s.sequence, kind: metrics.KindMessage, data: s.encodeDropWarning(dropped)})
		}
	}
	return taken
}

// encodeDropWarning returns an encoded log message that reports dropped events.
func (s *Sink) encodeDropWarning(dropped int) []byte {
	data, err := json.Marshal(metrics.Event{Time: time.Now(), Kind: metrics.KindMessage, Message: &metrics.Message{
		Topic: "metrics", Warning: true,
		Text: fmt.Sprintf("%d reported steps of worker %s were dropped: "+
			"NATS was unreachable for too long, and the buffer is limited to %d events or %d MiB",
			dropped, s.c.Worker, s.c.MaxEvents, s.c.MaxBytes>>20),
	}})
	if err != nil {
		panic("nats: cannot encode an event as JSON: " + err.Error())
	}
	return data
}

// takeProgress returns and clears the latest progress event.
func (s *Sink) takeProgress() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	data := s.progress
	s.progress = nil
	return data
}

func (s *Sink) numPending() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.len() + s.inFlight
}

// setInFlight records the number of the publisher's unacknowledged events.
func (s *Sink) setInFlight(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight = n
}
