package nats

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"mp/internal/plain"
	"mp/run/metrics"
)

// RecorderConfig configures a Recorder.
type RecorderConfig struct {
	URL         string // one server, or a comma-separated list of the servers of a NATS cluster
	Credentials Credentials
	TLS         *tls.Config   // for mp's embedded server; nil means as the URL specifies, with the system's CAs
	Dial        Dialer        // nil means TCP
	Durable     string        // name of the durable consumer; only one running recorder may use it
	Cluster     func() string // returns the cluster ID, or "" until it is known; nil if the server is not shared
	IdleTimeout time.Duration // a job's sink is closed after this long without events, and recreated on demand
	Logger      *slog.Logger  // nil disables logging
}

// DefaultRecorderConfig returns a configuration that closes idle sinks after ten minutes.
func DefaultRecorderConfig(url, durable string) RecorderConfig {
	return RecorderConfig{URL: url, Durable: durable, IdleTimeout: 10 * time.Minute}
}

// Validate returns an error that matches ErrConfig if c is invalid.
func (c RecorderConfig) Validate() error {
	switch {
	case c.Durable == "":
		return fmt.Errorf("%w: the recorder name is empty", ErrConfig)
	case escape(c.Durable) != c.Durable:
		return fmt.Errorf("%w: invalid recorder name %q: use only letters, digits, - and _", ErrConfig, c.Durable)
	case c.IdleTimeout <= 0:
		return fmt.Errorf("%w: invalid idle timeout %v", ErrConfig, c.IdleTimeout)
	}
	if err := checkURL(c.URL); err != nil {
		return err
	}
	return c.Credentials.Validate()
}

// Recorder reads the stored events in stream order and passes each, with its position (Origin), to the sink of
// its job. It acknowledges an event only after the sink has accepted it, so delivery is at least
// once: after a crash it resumes at the last acknowledgement. A sink such as metrics.JSONL uses the
// Origin to drop duplicates. Progress events are forwarded live, to open sinks only.
type Recorder struct {
	c       RecorderConfig
	log     *slog.Logger
	ackWait time.Duration // the server redelivers events that are not acknowledged within this time
	cluster string        // set by Run; see RecorderConfig.Cluster

	mu       sync.Mutex
	stream   jetstream.Stream // nil until it has been looked up
	refusal  error            // of the last lookup
	recorded uint64           // all events up to this sequence number are recorded
	changed  chan struct{}    // closed and replaced when stream or recorded changes
}

// NewRecorder validates c and returns a Recorder. It does not connect before Run.
func NewRecorder(c RecorderConfig) (*Recorder, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	return &Recorder{c: c, log: loggerOrDiscard(c.Logger), ackWait: 30 * time.Second, changed: make(chan struct{})}, nil
}

// Sync waits until all events that are stored at the time of the call have been recorded. Run must
// be running.
func (r *Recorder) Sync(ctx context.Context) error {
	var target uint64
	for known := false; ; {
		r.mu.Lock()
		stream := r.stream
		done := r.recorded
		changed := r.changed
		r.mu.Unlock()

		if stream != nil && !known {
			info, err := stream.Info(ctx)
			if err == nil {
				known = true
				target = info.State.LastSeq
				if info.State.Msgs == 0 {
					return nil
				}
			}
		}

		if known && done >= target {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait until metrics are recorded: %w", ctx.Err())
		case <-changed:
		}
	}
}

// CheckJetStream returns an error that matches ErrNoJetStream if the server was last found unable to store events.
func (r *Recorder) CheckJetStream() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if errors.Is(r.refusal, ErrNoJetStream) {
		return r.refusal
	}
	return nil
}

// setPosition updates the recorded position and wakes Sync.
func (r *Recorder) setPosition(stream jetstream.Stream, done uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stream == stream && r.recorded == done {
		return
	}
	r.stream = stream
	r.recorded = done
	close(r.changed)
	r.changed = make(chan struct{})
}

// Run records events until ctx is done and then returns nil. It waits while NATS is unreachable or
// a sink fails. The last events may not be recorded until the next start; call Sync first if that
// matters. Run must be called only once.
func (r *Recorder) Run(ctx context.Context, newSink SinkFactory) error {
	sinks := &jobSinks{newSink: newSink, log: r.log, open: map[string]*jobSink{}}

	if r.c.Cluster != nil {
		tick := time.NewTicker(50 * time.Millisecond)
		defer tick.Stop()
		for r.cluster = r.c.Cluster(); r.cluster == ""; r.cluster = r.c.Cluster() {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return nil
			}
		}
		r.c.Durable += "-" + r.cluster // other clusters use the same recorder name
	}
	defer sinks.closeAll()
	c := connConfig{
		url: r.c.URL, credentials: r.c.Credentials, tls: r.c.TLS, dial: r.c.Dial,
		name: "mp recorder " + r.c.Durable, log: r.log,
	}
	return c.runSessions(ctx, "metrics recording was interrupted; resuming", func(js jetstream.JetStream) error {
		return r.runSession(ctx, js, sinks)
	})
}

// Limits of one fetch from a consumer.
const (
	batchSize    = 256
	batchMaxWait = time.Second
)

// errGap is returned if the consumer's sequence numbers show that a delivered event did not arrive.
var errGap = errors.New("events were delivered elsewhere; check whether another recorder uses the same name")

// runSession records events until ctx is done or an error occurs.
func (r *Recorder) runSession(ctx context.Context, js jetstream.JetStream, sinks *jobSinks) error {
	s, err := r.openSession(ctx, js)
	if err != nil {
		return err
	}

	lost := js.Conn().StatusChanged(client.RECONNECTING, client.CLOSED)
	defer js.Conn().RemoveStatusListener(lost)
	live := make(chan *client.Msg, batchSize)
	sub, err := js.Conn().ChanSubscribe(liveSubjects, live)
	if err != nil {
		return fmt.Errorf("subscribe to progress: %w", err)
	}
	defer sub.Unsubscribe()

	for ctx.Err() == nil {
		r.setPosition(s.stream, s.acked)
		batch, err := s.consumer.Fetch(batchSize, jetstream.FetchMaxWait(batchMaxWait))
		if err != nil {
			return fmt.Errorf("request events: %w", err)
		}
		for open := true; open; {
			select {
			case <-ctx.Done():
				return s.acknowledge(sinks)
			case <-lost: // messages in flight are lost
				return client.ErrDisconnected
			case msg := <-live:
				if !isFromOtherCluster(msg.Header, r.cluster) {
					sinks.emitProgress(msg)
				}
			case msg, ok := <-batch.Messages():
				if !ok {
					open = false
					break
				}
				if err := s.deliver(msg, sinks); err != nil {
					return errors.Join(err, s.acknowledge(sinks))
				}
				if len(batch.Messages()) > 0 && s.unacked < batchSize {
					break
				}
				if err := s.acknowledge(sinks); err != nil {
					return err
				}
				r.setPosition(s.stream, s.acked)
			}
		}
		if err := batch.Error(); err != nil && !errors.Is(err, client.ErrTimeout) {
			return fmt.Errorf("read events: %w", err)
		}
		sinks.closeIdle(time.Now(), r.c.IdleTimeout)
	}
	return nil
}

// recorderSession is the state of one consumer, from its opening until an error.
type recorderSession struct {
	cluster  string
	stream   jetstream.Stream
	created  time.Time // creation time of the stream, which identifies it
	consumer jetstream.Consumer

	delivered uint64        // consumer sequence number of the last delivery
	last      uint64        // stream sequence number of the last event passed to a sink
	acked     uint64        // stream sequence number of the last acknowledged event
	unacked   int           // number of events between acked and last
	msg       jetstream.Msg // the last message; acknowledging it acknowledges all earlier ones
	log       *slog.Logger
}

// openSession opens the durable consumer. If it has unacknowledged events, the server would
// redeliver them out of order, so the consumer is recreated at the last acknowledgement.
func (r *Recorder) openSession(ctx context.Context, js jetstream.JetStream) (*recorderSession, error) {
	requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stream, err := getOrCreateStream(requestCtx, js, r.log)
	r.mu.Lock()
	r.refusal = err
	r.mu.Unlock()
	if err != nil {
		return nil, err
	}

	config := jetstream.ConsumerConfig{
		Durable: r.c.Durable, Description: "recorder of mp", AckPolicy: jetstream.AckAllPolicy, AckWait: r.ackWait,
		DeliverPolicy: jetstream.DeliverAllPolicy, MaxAckPending: 4 * batchSize,
	}

	consumer, err := stream.Consumer(requestCtx, r.c.Durable)
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		consumer, err = stream.CreateConsumer(requestCtx, config)
	}
	if err != nil {
		return nil, fmt.Errorf("find recorder %s in NATS: %w", r.c.Durable, err)
	}

	info := consumer.CachedInfo()
	if info.NumAckPending > 0 {
		config.DeliverPolicy = jetstream.DeliverByStartSequencePolicy
		config.OptStartSeq = info.AckFloor.Stream + 1
		if err := stream.DeleteConsumer(requestCtx, r.c.Durable); err != nil {
			return nil, fmt.Errorf("rewind recorder %s to %d: %w", r.c.Durable, info.AckFloor.Stream, err)
		}
		if consumer, err = stream.CreateConsumer(requestCtx, config); err != nil {
			return nil, fmt.Errorf("rewind recorder %s to %d: %w", r.c.Durable, info.AckFloor.Stream, err)
		}
	}

	floor := info.AckFloor.Stream
	return &recorderSession{
		cluster: r.cluster, stream: stream, created: stream.CachedInfo().Created, consumer: consumer, log: r.log,
		delivered: consumer.CachedInfo().Delivered.Consumer, last: floor, acked: floor,
	}, nil
}

// deliver decodes msg and passes it to the sink of its job. It skips duplicates, malformed messages and the events
// of other clusters, and returns errGap if an earlier delivery did not arrive.
func (s *recorderSession) deliver(msg jetstream.Msg, sinks *jobSinks) error {
	meta, err := msg.Metadata()
	if err != nil {
		return fmt.Errorf("read event: %w", err)
	}

	if meta.Sequence.Consumer != s.delivered+1 {
		return errGap
	}
	s.delivered++
	if meta.Sequence.Stream <= s.last { // redelivered because a sink was slow
		return nil
	}
	if expired := meta.Sequence.Stream - s.last - 1; expired > 0 && s.last > 0 {
		s.log.Warn("events exceeded the retention limits before they were recorded", keyCount, expired)
	}

	if !isFromOtherCluster(msg.Headers(), s.cluster) {
		job, worker, err := parseSubject(msg.Subject())
		var e metrics.Event
		if err == nil {
			err = json.Unmarshal(plain.SanitizeJSON(msg.Data()), &e)
		}
		if err != nil {
			s.log.Warn("skipped a message that is not an mp event", keyError, err.Error())
		} else {
			e.Origin = &metrics.Origin{Worker: worker, Stream: s.created, Sequence: meta.Sequence.Stream}
			if err := sinks.emit(job, e, time.Now()); err != nil {
				return err
			}
		}
	}

	s.last = meta.Sequence.Stream
	s.unacked++
	s.msg = msg
	return nil
}

// acknowledge acknowledges all delivered events, provided that every sink has persisted them.
func (s *recorderSession) acknowledge(sinks *jobSinks) error {
	if s.unacked == 0 {
		return nil
	}
	if err := sinks.checkSinks(time.Now()); err != nil {
		return err
	}
	if err := s.msg.Ack(); err != nil {
		return fmt.Errorf("acknowledge events: %w", err)
	}
	s.acked = s.last
	s.unacked = 0
	return nil
}
