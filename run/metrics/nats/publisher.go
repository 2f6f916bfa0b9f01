package nats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	client "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"mp/run/metrics"
)

// A publisher sends a window of events and waits for all their acknowledgements before it sends the
// next.
const (
	windowSize     = 256
	ackTimeout     = 5 * time.Second
	requestTimeout = 2 * time.Second  // for JetStream API requests, which a failing server may never complete
	resendWindow   = 10 * time.Second // age of the events that a lost server may not have replicated yet
)

// pendingEvent is an event in the publisher's current window.
type pendingEvent struct {
	entry              // the encoded event, its kind and its sequence number in the Sink
	sent     time.Time // time of the first attempt; zero if there was none
	rejected bool      // the server rejected the last attempt
	// acknowledged, or dropped for good
	stored bool
}

// publisher sends the events of one Sink. It is not safe for concurrent use.
type publisher struct {
	sink     *Sink
	nc       *client.Conn
	js       jetstream.JetStream
	lost     chan client.Status // signals a disconnect
	acks     chan *client.Msg
	inbox    string // acknowledgements arrive on inbox.SEQUENCE
	idPrefix string // prefix of this publisher's message IDs
	pending  []pendingEvent
	serverID string         // ID of the last connected server
	recent   []pendingEvent // recently acknowledged events, resent if the Sink's Dial reaches another server

	stream jetstream.Stream // nil until it has been looked up
}

// newPublisher starts connecting to NATS and subscribes to the acknowledgements.
func newPublisher(ctx context.Context, s *Sink) (*publisher, error) {
	nc, err := connConfig{
		url: s.c.URL, credentials: s.c.Credentials, tls: s.c.TLS, dial: s.c.Dial,
		name: "mp " + s.c.Job + " " + s.c.Worker, publishes: true, log: s.log, changed: s.wake,
	}.connect(ctx)
	if err != nil {
		return nil, err
	}

	p := &publisher{sink: s, nc: nc, acks: make(chan *client.Msg, 4*windowSize), inbox: nc.NewInbox()}
	p.idPrefix = messageID(s.c.Job, s.c.Worker, s.session, 0) // session is random for each Sink
	p.idPrefix = p.idPrefix[:len(p.idPrefix)-1]
	p.lost = nc.StatusChanged(client.RECONNECTING, client.CLOSED)
	if p.js, err = jetstream.New(nc); err == nil {
		_, err = nc.ChanSubscribe(p.inbox+".*", p.acks)
	}
	if err != nil {
		nc.Close()
		return nil, fmt.Errorf("subscribe to NATS acknowledgements: %w", err)
	}
	return p, nil
}

func (p *publisher) close() {
	p.nc.RemoveStatusListener(p.lost)
	p.nc.Close()
}

func (p *publisher) isDisconnected() bool { return !p.nc.IsConnected() }

// publish sends events until the queue is empty, the connection is lost or the server rejects an event. A lost
// connection is not an error. It first sends the latest progress event, which is not stored or acknowledged.
func (p *publisher) publish(ctx context.Context) error {
	progress := p.sink.takeProgress()
	if p.isDisconnected() {
		return nil
	}
	if progress != nil {
		if err := p.nc.PublishMsg(p.newMessage("progress", progress)); err != nil {
			return p.ignoreIfDisconnected(fmt.Errorf("publish progress: %w", err))
		}
	}

	for {
		if id := p.nc.ConnectedServerId(); id != p.serverID && id != "" {
			p.serverID = id
			p.pending = append(p.recent, p.pending...)
			p.recent = nil
			p.sink.setInFlight(len(p.pending))
		}
		for _, e := range p.sink.dequeue(windowSize - len(p.pending)) {
			p.pending = append(p.pending, pendingEvent{entry: e})
		}

		if len(p.pending) == 0 {
			return nil
		}
		if p.stream == nil {
			requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
			stream, err := getOrCreateStream(requestCtx, p.js, p.sink.log)
			cancel()
			if err != nil {
				return p.ignoreIfDisconnected(err)
			}
			p.stream = stream
		}

		p.skipAlreadyStored(ctx)
		if len(p.pending) == 0 {
			continue
		}
		err := p.sendWindow(ctx)
		p.removeStored()
		if err != nil {
			return p.ignoreIfDisconnected(err)
		}
	}
}

// newMessage returns the NATS message for an encoded event.
func (p *publisher) newMessage(kind metrics.Kind, data []byte) *client.Msg {
	msg := client.NewMsg(eventSubject(p.sink.c.Job, p.sink.c.Worker, kind))
	msg.Data = data
	if p.sink.cluster != "" {
		msg.Header.Set(clusterHeader, p.sink.cluster)
	}
	return msg
}

// ignoreIfDisconnected returns nil if the connection is lost, and otherwise err. The connection
// logs its own state and signals the reconnect.
func (p *publisher) ignoreIfDisconnected(err error) error {
	if p.isDisconnected() || errors.Is(err, client.ErrDisconnected) {
		return nil
	}
	return err
}

// sendWindow publishes the pending events and waits for their acknowledgements. It marks each event as stored or
// rejected, and returns the last rejection.
func (p *publisher) sendWindow(ctx context.Context) error {
	for len(p.lost) > 0 {
		<-p.lost
	}

	outstanding := 0
	indexBySequence := map[uint64]int{}
	for i := range p.pending {
		f := &p.pending[i]
		indexBySequence[f.sequence] = i
		msg := p.newMessage(f.kind, f.data)
		msg.Reply = p.inbox + "." + strconv.FormatUint(f.sequence, 10)
		msg.Header.Set(jetstream.MsgIDHeader, p.idPrefix+strconv.FormatUint(f.sequence, 10))
		switch err := p.nc.PublishMsg(msg); {
		case errors.Is(err, client.ErrMaxPayload):
			p.dropOversized(f)
			continue
		case err != nil:
			return fmt.Errorf("publish events starting at %d: %w", p.pending[0].sequence, err)
		}

		outstanding++
		f.rejected = false
		if f.sent.IsZero() {
			f.sent = time.Now()
		}
	}

	timeout := time.NewTimer(ackTimeout)
	defer timeout.Stop()
	var rejection error
	for outstanding > 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-p.lost:
			return client.ErrDisconnected
		case <-timeout.C:
			return fmt.Errorf("timeout: %d of %d events were not acknowledged within %v", outstanding, len(p.pending), ackTimeout)
		case msg := <-p.acks:
			sequence, ok := parseSequence(msg.Subject, p.inbox+".")
			i, ours := indexBySequence[sequence]
			if !ok || !ours {
				continue // not an event of this window
			}
			if p.pending[i].stored || p.pending[i].rejected {
				continue // a duplicate reply, caused by an earlier attempt
			}

			outstanding--
			timeout.Reset(ackTimeout)
			switch err := p.checkAck(msg); {
			case isTooLarge(err):
				p.dropOversized(&p.pending[i])
			case err != nil:
				p.pending[i].rejected = true
				rejection = err
			default:
				p.pending[i].stored = true
				p.sink.acknowledged.Add(1)
			}
		}
	}
	return rejection
}

// checkAck returns nil if msg confirms that the event is stored, by this attempt or an earlier one. An empty reply
// makes the publisher look up the stream again.
func (p *publisher) checkAck(msg *client.Msg) error {
	if len(msg.Data) == 0 {
		p.stream = nil // the stream was deleted, or JetStream is disabled
		return errors.New("no stream stores events: JetStream is disabled, or stream " + streamName + " was deleted")
	}
	var reply struct {
		Stream string
		Error  *jetstream.APIError
	}
	switch err := json.Unmarshal(msg.Data, &reply); {
	case err != nil:
		return fmt.Errorf("read the NATS acknowledgement: %w", err)
	case reply.Error != nil:
		return fmt.Errorf("store event: %w", reply.Error)
	case reply.Stream == "":
		return fmt.Errorf("the NATS acknowledgement names no stream: %q", msg.Data)
	}
	return nil
}

// isTooLarge reports whether the stream rejected an event because of its size.
func isTooLarge(err error) bool {
	const exceedsMaximum = 10054
	apiErr, ok := errors.AsType[*jetstream.APIError](err)
	return ok && apiErr.ErrorCode == exceedsMaximum
}

// dropOversized drops an event that the server will never accept.
func (p *publisher) dropOversized(f *pendingEvent) {
	p.sink.log.Warn("dropped an event that exceeds the NATS payload limit",
		keyError, fmt.Sprintf("%d bytes of kind %s", len(f.data), f.kind))
	f.stored = true
}

// removeStored removes the stored events from the window, and remembers the most recent ones for a
// resend to another server.
func (p *publisher) removeStored() {
	remaining := p.pending[:0]
	for _, f := range p.pending {
		if !f.stored {
			remaining = append(remaining, f)
			continue
		}
		if p.sink.c.Dial != nil {
			f.stored = false
			p.recent = append(p.recent, f)
		}
	}

	for n := len(p.recent); n > 0; n-- {
		isTooOld := p.recent[n-1].sent.Sub(p.recent[0].sent) > resendWindow
		if n <= windowSize && !isTooOld {
			break
		}
		p.recent = p.recent[1:]
	}

	p.sink.setInFlight(len(remaining))
	clear(p.pending[len(remaining):])
	p.pending = remaining
}

// skipAlreadyStored removes events from the window that were stored although their acknowledgements
// were lost. The server deduplicates only within its duplicates window and would store older events
// twice. Events are stored in the order in which they were sent, so the last stored event
// identifies all of them.
func (p *publisher) skipAlreadyStored(ctx context.Context) {
	minAge := p.stream.CachedInfo().Config.Duplicates / 2
	if first := p.pending[0]; first.sent.IsZero() || time.Since(first.sent) < minAge {
		return
	}

	requestCtx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	last, err := p.stream.GetLastMsgForSubject(requestCtx, "mp."+escape(p.sink.c.Job)+"."+escape(p.sink.c.Worker)+".*")
	if err != nil {
		return // there is no such message, or the request is not permitted
	}

	newest, ok := parseSequence(last.Header.Get(jetstream.MsgIDHeader), p.idPrefix)
	for i := range p.pending {
		f := &p.pending[i]
		mayBeStored := !f.sent.IsZero() && !f.rejected
		if ok && mayBeStored && f.sequence <= newest {
			f.stored = true
		}
	}
	p.removeStored()
}
