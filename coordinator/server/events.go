package server

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/run/metrics/nats"
)

// eventPublisher queues the coordinator's events without blocking it, and delivers them to their
// runs and to a callback. Events reach a run like metrics, through the NATS message server if there
// is one, so that its logs have each event once and in a single order.
type eventPublisher struct {
	server  *Server
	onEvent func(*mppb.Event) // may be nil
	token   string            // the cluster's shared token, for calls to the leader
	log     *slog.Logger

	mu    sync.Mutex
	queue []*mppb.Event
	wake  chan struct{} // closed to wake run when an event is queued

	sinks map[string]metrics.Sink // by job; owned by run
}

// maxOpenSinks limits how many jobs' sinks are kept open.
const maxOpenSinks = 32

// add queues an event. It never blocks.
func (p *eventPublisher) add(e *mppb.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = append(p.queue, e)
	if p.wake != nil {
		close(p.wake)
		p.wake = nil
	}
}

// dequeue removes and returns the queued events. If there are none, it returns a channel that is
// closed when one arrives.
func (p *eventPublisher) dequeue() ([]*mppb.Event, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.queue) > 0 {
		events := p.queue
		p.queue = nil
		return events, nil
	}
	if p.wake == nil {
		p.wake = make(chan struct{})
	}
	return nil, p.wake
}

// run publishes events until ctx is done and the queue is empty.
func (p *eventPublisher) run(ctx context.Context) error {
	p.sinks = map[string]metrics.Sink{}
	for {
		events, wait := p.dequeue()
		for _, e := range events {
			if p.onEvent != nil {
				p.onEvent(e)
			}
			if err := p.publishToRun(ctx, e); err != nil {
				return errors.Join(err, p.close())
			}
		}
		if len(events) > 0 {
			continue
		}
		select {
		case <-wait:
		case <-ctx.Done():
			if last, _ := p.dequeue(); len(last) > 0 {
				p.mu.Lock()
				p.queue = append(last, p.queue...)
				p.mu.Unlock()
				continue
			}
			return p.close()
		}
	}
}

// publishToRun emits an event to the sink of its job. It opens the sink on first use, adds the
// members to a view event, and ignores events without a job. It omits those of results, for which it would
// reopen logs that are final.
func (p *eventPublisher) publishToRun(ctx context.Context, e *mppb.Event) error {
	if e.Job == "" || e.Topic == membership.TopicResult {
		return nil
	}
	s, ok := p.sinks[e.Job]
	if !ok {
		if len(p.sinks) >= maxOpenSinks {
			if err := p.close(); err != nil {
				return err
			}
		}
		var err error
		if s, err = p.openSink(e.Job); err != nil || s == nil {
			return err
		}
		p.sinks[e.Job] = s
	}
	out := ToMetricsEvent(e)
	if out.View != nil {
		out.View.Members = p.viewMembers(ctx, e)
	}
	s.Emit(out)
	return nil
}

// openSink returns a sink that publishes a job's events to NATS or, without NATS, writes them to
// its run directory. The sink is nil if the job has no usable run directory.
func (p *eventPublisher) openSink(job string) (metrics.Sink, error) {
	if p.server.NATSURL == "" {
		return p.server.Runs.sink(job)
	}
	return p.server.NATS.Sink(p.server.Coordinator.NATSURL(), job, EventSource, p.log)
}

// close flushes and closes the sinks.
func (p *eventPublisher) close() error {
	var errs []error
	for id, s := range p.sinks {
		if c, ok := s.(io.Closer); ok {
			errs = append(errs, c.Close())
		}
		delete(p.sinks, id)
	}
	return errors.Join(errs...)
}

// viewMembers connects to the leader and calls ViewMembers.
func (p *eventPublisher) viewMembers(ctx context.Context, e *mppb.Event) []metrics.ViewMember {
	leader, err := p.server.Client(p.token)
	if err != nil {
		return nil
	}
	defer leader.Close()
	return ViewMembers(ctx, leader, e)
}

// ViewMembers returns the members of an event's view, or nil if that view is no longer current.
func ViewMembers(ctx context.Context, leader *client.Client, e *mppb.Event) []metrics.ViewMember {
	d, err := client.ShowJob(ctx, leader, e.Job)
	if err != nil || d.GetJob().GetView() != e.View {
		return nil
	}
	all := []metrics.ViewMember{}
	for _, w := range d.Workers {
		if w.View != e.View {
			continue
		}
		m := metrics.ViewMember{Worker: w.Worker, Name: w.Name, Shards: make([]int, len(w.Shards))}
		for i, s := range w.Shards {
			m.Shards[i] = int(s)
		}
		all = append(all, m)
	}
	return all
}

// ToMetricsEvent converts a cluster event to the form used by run logs and the console.
func ToMetricsEvent(e *mppb.Event) metrics.Event {
	out := metrics.Event{Time: time.Unix(0, e.Time)}
	switch e.Topic {
	case "view":
		out.Kind = metrics.KindView
		out.View = &metrics.View{Number: e.View, Reason: e.Text, Advice: e.Advice, Update: int(e.Update), DetectSeconds: e.DetectSeconds,
			RecoverSeconds: e.RecoverSeconds, Warning: e.Warning, Waiting: e.Waiting}
	case "fault", "slow", "quarantine":
		out.Kind = metrics.KindFault
		out.Fault = &metrics.Fault{Worker: e.Worker, Text: e.Text, Advice: e.Advice, View: e.View, DetectSeconds: e.DetectSeconds}
	default:
		out.Kind = metrics.KindMessage
		out.Message = &metrics.Message{
			Topic: e.Topic, Text: e.Text, Advice: e.Advice, Warning: e.Warning, JobState: e.JobState, Waiting: e.Waiting,
		}
	}
	return out
}

// EventSource is the source name of the cluster's own events in NATS subjects.
const EventSource = nats.CoordinatorSource
