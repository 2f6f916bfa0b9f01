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

	"mp/metrics"
)

// SinkConfig says where the events of one worker of one job go.
type SinkConfig struct {
	URL         string        // of one server, or of several of a cluster with commas between
	Credentials Credentials   // zero: none
	TLS         *tls.Config   // to a server that is one of ours; nil: what the URL says, with the system's authorities
	Dial        Dialer        // nil: TCP
	Job         string        // identity of the job
	Worker      string        // identity of whoever emits: a worker's number, "coordinator"; one running Sink each
	MaxEvents   int           // waiting while NATS is away
	MaxBytes    int           // of memory for them
	FlushWithin time.Duration // how long Flush and Close wait without an acknowledgement
	Logger      *slog.Logger  // nil: nothing is logged
}

// DefaultSinkConfig waits with up to 200,000 events or 64 MiB, and 3 s at the end.
func DefaultSinkConfig(url, job, worker string) SinkConfig {
	return SinkConfig{URL: url, Job: job, Worker: worker, MaxEvents: 200_000, MaxBytes: 64 << 20, FlushWithin: 3 * time.Second}
}

// Validate reports what is wrong with c, as an ErrConfig.
func (c SinkConfig) Validate() error {
	switch {
	case c.Job == "":
		return fmt.Errorf("%w: the job ID is empty", ErrConfig)
	case c.Worker == "":
		return fmt.Errorf("%w: the worker name is empty", ErrConfig)
	case c.MaxEvents < 1 || c.MaxBytes < 1:
		return fmt.Errorf("%w: invalid buffer size of %d events and %d bytes: both must be at least 1", ErrConfig, c.MaxEvents, c.MaxBytes)
	case c.FlushWithin < 0:
		return fmt.Errorf("%w: invalid flush timeout %v", ErrConfig, c.FlushWithin)
	}
	if err := checkURL(c.URL); err != nil {
		return err
	}
	return c.Credentials.Validate()
}

// Sink is a metrics.Sink that publishes events to NATS. While NATS is away they wait in memory, in order; where there is
// no room the oldest steps are given up, and a story says how many. An event is stored once, however often it is sent.
// Of progress only the newest is published, and only while NATS is there. Safe for concurrent use.
type Sink struct {
	c       SinkConfig
	log     *slog.Logger
	cluster string        // see WithCluster; empty: the server has no other
	session string        // tells this life of the worker from others in identities of messages
	wake    chan struct{} // holds a value when run has something to look at
	stop    context.CancelFunc
	stopped <-chan struct{}
	running sync.WaitGroup

	acknowledged atomic.Uint64

	mu       sync.Mutex
	queue    queue
	sequence uint64 // of the last event
	progress []byte // the newest, not published yet; nil: none
	closed   bool
	inFlight int // taken from queue, and not stored yet
}

// NewSink starts to connect and returns at once, whether NATS is there or not. An error is an ErrConfig.
func NewSink(c SinkConfig) (*Sink, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	var cluster string
	c.URL, cluster = splitCluster(c.URL)
	s := &Sink{
		cluster: cluster, c: c, log: logger(c.Logger).With(keyJob, c.Job), session: nuid.Next(), wake: make(chan struct{}, 1), stop: stop, stopped: ctx.Done(),
		queue: queue{maxEvents: c.MaxEvents, maxBytes: c.MaxBytes},
	}
	s.running.Go(func() { s.run(ctx) })
	return s, nil
}

// Emit queues e; it neither blocks nor keeps anything of e. After Close it does nothing.
func (s *Sink) Emit(e metrics.Event) {
	data, err := json.Marshal(e)
	if err != nil {
		s.log.Warn("dropped an event that cannot be encoded as JSON", keyError, err.Error())
		return
	}
	s.mu.Lock()
	switch {
	case s.closed:
	case e.Kind == metrics.KindProgress:
		s.progress = data
	default:
		s.sequence++
		s.queue.push(entry{sequence: s.sequence, kind: e.Kind, data: data})
	}
	s.mu.Unlock()
	s.signal()
}

// Flush blocks until every event is stored, or none was acknowledged for FlushWithin.
func (s *Sink) Flush() {
	count, since := s.acknowledged.Load(), time.Now()
	for s.waiting() > 0 && time.Since(since) < s.c.FlushWithin {
		select {
		case <-time.After(5 * time.Millisecond):
		case <-s.stopped:
			return
		}
		if n := s.acknowledged.Load(); n != count {
			count, since = n, time.Now()
		}
	}
}

// Close flushes and ends the connection. It always returns nil: a run does not fail with
// its metrics; what could not be sent is logged.
func (s *Sink) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.Flush()
	s.stop()
	s.running.Wait()
	return nil
}

// signal makes run look again.
func (s *Sink) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// retryEvery is the pause after NATS has refused something.
const retryEvery = 500 * time.Millisecond

// run publishes until ctx ends.
func (s *Sink) run(ctx context.Context) {
	p, err := newPublisher(ctx, s)
	if err != nil { // the configuration is checked: this is a kind of it that Validate does not know
		s.log.Error("metrics are not recorded", keyError, err.Error())
		<-ctx.Done()
		return
	}
	defer p.close()
	retry := time.NewTimer(0)
	for said := ""; ; {
		select {
		case <-ctx.Done():
			if n := s.waiting(); n > 0 {
				s.log.Warn("the last events did not reach NATS", keyURL, redact(s.c.URL), keyCount, n)
			}
			return
		case <-s.wake:
		case <-retry.C:
		}
		err := p.publish(ctx)
		switch {
		case ctx.Err() != nil: // said above
		case err != nil:
			if text := err.Error(); text != said {
				s.log.Warn("NATS is not accepting metrics; buffering them", keyURL, redact(s.c.URL), keyError, text)
				said = text
			}
			retry.Reset(retryEvery)
		case p.away(): // wake tells when it is back
		case s.waiting() > 0:
			retry.Reset(retryEvery)
		default:
			said = ""
		}
	}
}

// take moves up to n of the oldest events to the caller.
func (s *Sink) take(n int) []entry {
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
	if s.inFlight += len(taken); len(taken) > 0 { // there is room for it now
		if dropped := s.queue.takeDropped(); dropped > 0 {
			s.sequence++
			s.queue.push(entry{sequence: s.sequence, kind: metrics.KindStory, data: s.reportDropped(dropped)})
		}
	}
	return taken
}

// reportDropped is the story of events that are lost.
func (s *Sink) reportDropped(dropped int) []byte {
	data, err := json.Marshal(metrics.Event{Time: time.Now(), Kind: metrics.KindStory, Story: &metrics.Story{
		Topic: "metrics", Warning: true,
		Text: fmt.Sprintf("%d reported steps of worker %s were dropped: NATS was unreachable for too long, and the buffer is limited to %d events or %d MiB",
			dropped, s.c.Worker, s.c.MaxEvents, s.c.MaxBytes>>20),
	}})
	if err != nil {
		panic("nats: cannot encode an event as JSON: " + err.Error())
	}
	return data
}

// takeProgress is the newest progress, once.
func (s *Sink) takeProgress() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	data := s.progress
	s.progress = nil
	return data
}

func (s *Sink) waiting() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.len() + s.inFlight
}

// flying notes how many events the publisher has that are not stored.
func (s *Sink) flying(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight = n
}
