// Package watch follows a job from any machine. It merges the coordinators' event log with the workers' metrics from NATS, and reconnects
// when a coordinator restarts or the leader changes. Start reading at Open.
package watch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"mp/app/localcluster"
	"mp/coordinator/server"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/metrics"
)

// Options select a job and the events to show.
type Options struct {
	Cluster   client.Target // the coordinators' addresses, the credentials (Trust) and a timeout (Wait)
	Job       string        // empty: the running job, else the first in the queue
	Key       string        // if set, selects the job by its idempotency key instead
	NATSCreds string        // credentials file for an external NATS server; may be empty
	History   int           // past events to show first, of each kind
	Detailed  bool          // also emit worker and goodput events
	Logger    *slog.Logger

	WaitForCopy bool // keep following a job in the state "copying", instead of failing
}

// Watcher follows one job.
type Watcher struct {
	opts         Options
	clientConfig client.ClientConfig
	client       *client.Client
	nats         server.NATSAccess
	log          *slog.Logger
	nodeTimeout  time.Duration // for connecting to one coordinator; longer if finding the job was slow, as through a relay
	id           string        // the job's name, such as job-1; the protocol calls it Id

	initial *mppb.Job // its state when Open returned
	// stops renewing the client certificate
	stopRenewal func()

	events     chan receivedEvent // from all sources, which are not ordered relative to each other
	jobChanged chan struct{}      // the job's state may have changed
	out        metrics.Sink

	// A backlog is the stored events that one follower (NATS subscriber) has yet to deliver. The search for the leader's server counts as one too.
	backlogs int
	past     []metrics.Event // received for the history, and not emitted yet

	uid        string                          // the job's unique ID
	seen       map[uint64]bool                 // hashes of the events from NATS so far (Event.Identity)
	members    map[uint64][]metrics.ViewMember // by view number
	timeline   []metrics.Event                 // for the goodput, in order of arrival
	throughput localcluster.ConsoleFilter      // used only to measure images per second

	// collects, for the summary, the validations and any warning of catastrophic overfitting
	findings metrics.Findings
	coverage metrics.Coverage // of the workers' events
}

// receivedEvent is an event from a coordinator or from NATS, or a change of Watcher.backlogs. They share a queue to keep their order.
type receivedEvent struct {
	metrics.Event
	stored        bool // published before the subscription started
	backlogChange int  // if not zero, there is no Event
}

// Open connects to the cluster and finds the job. Close the result.
func Open(ctx context.Context, o Options) (*Watcher, error) {
	identity, err := o.Cluster.Identity(ctx, trust.Client, trust.Viewer)
	if err != nil {
		return nil, err
	}

	w := newWatcher(o)
	w.nats = server.NATSAccess{File: o.NATSCreds, Trust: identity}
	if w.clientConfig, err = o.Cluster.ConfigOf(identity); err != nil {
		return nil, err
	}
	if w.client, err = client.NewClient(w.clientConfig); err != nil {
		return nil, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	w.stopRenewal = client.StartRenewal(identity, w.log)

	start := time.Now()
	if w.initial, err = w.findJob(ctx); err != nil {
		w.Close()
		return nil, err
	}
	w.nodeTimeout = min(max(time.Second, 2*time.Since(start)), searchInterval)
	return w, nil
}

func newWatcher(o Options) *Watcher {
	return &Watcher{
		opts: o, id: o.Job, log: o.Logger, backlogs: 1,
		events: make(chan receivedEvent, 256), jobChanged: make(chan struct{}, 1),
		seen: map[uint64]bool{}, members: map[uint64][]metrics.ViewMember{},
		throughput: localcluster.ConsoleFilter{Sink: metrics.Tee(nil)},
	}
}

// Close disconnects from the cluster.
func (w *Watcher) Close() {
	w.client.Close()
	w.stopRenewal()
}

// Job returns the name of the watched job, such as job-1.
func (w *Watcher) Job() string { return w.id }

// Run emits the job's recent history, its events and finally its summary. It returns an error unless the job succeeds before ctx ends.
func (w *Watcher) Run(ctx context.Context, out metrics.Sink) error {
	w.out = out
	last, err := w.emitUntilFinished(ctx, w.initial)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		return err
	case last.State != mppb.Job_DONE:
		return fmt.Errorf("%s is %s: %s", w.id, last.State.Name(), last.Reason)
	}

	w.warnOfMissingEpochs(last)
	w.out.Emit(w.summaryEvent(last))

	if last.Uncopied {
		return fmt.Errorf("%s is trained: %s", w.id, last.Reason)
	}
	return nil
}

// findJob looks up the job that w.id or the key names. Otherwise it chooses one with pickJob and sets
// w.id. It gives up after Cluster.Wait.
func (w *Watcher) findJob(ctx context.Context) (*mppb.Job, error) {
	ctx, cancel := context.WithTimeout(ctx, w.opts.Cluster.Wait)
	defer cancel()
	if w.opts.Key != "" {
		return w.awaitKey(ctx)
	}
	if w.id != "" {
		var d *mppb.JobDetail
		err := client.CallLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) (err error) {
			d, err = c.Show(ctx, &mppb.JobName{Id: w.id})
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("watch %s: %w", w.id, err)
		}
		return d.Job, nil
	}

	jobs, err := w.listJobs(ctx)
	if err != nil {
		return nil, err
	}
	j := pickJob(jobs)
	if j == nil {
		return nil, fmt.Errorf("%w: no running or queued job; `mp jobs` lists all jobs, and `mp submit` submits one", client.ErrRefused)
	}
	w.id = j.Id
	return j, nil
}

// pickJob returns the oldest running training job, or else the oldest waiting one. It returns nil if
// all have finished.
func pickJob(jobs []*mppb.Job) *mppb.Job {
	var waiting *mppb.Job
	for _, j := range jobs {
		isTraining := j.Kind == ""
		if !isTraining || !client.IsActive(j.State) {
			continue
		}
		if j.State == mppb.Job_RUNNING {
			return j
		}
		if waiting == nil {
			waiting = j
		}
	}
	return waiting
}

const (
	historyTimeout = 5 * time.Second // without a stored event from NATS, after which live events are shown first
	pollInterval   = time.Second     // between requests for the job's state

	// After the job has finished, its last events may still be in transit. The watcher keeps
	// reading until only progress events, or none, have arrived for drainIdleTime, and for at most
	// drainTimeout after the last stored event. It waits that long for a backlog. This is unrelated to draining a worker.
	drainIdleTime = 2 * time.Second
	drainTimeout  = 15 * time.Second
)

// emitUntilFinished emits past events and then live ones until the job finishes. It returns the job's final state.
func (w *Watcher) emitUntilFinished(ctx context.Context, initial *mppb.Job) (*mppb.Job, error) {
	w.uid = initial.Uid
	logged, next, err := w.readEventLog(ctx)
	if err != nil {
		return nil, fmt.Errorf("watch %s: %w", w.id, err)
	}

	var sources sync.WaitGroup
	defer sources.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	jobs := make(chan *mppb.Job)
	sources.Go(func() { w.followNATS(ctx) })
	sources.Go(func() { cancel(w.followEventLog(ctx, next)) })
	sources.Go(func() { w.pollJob(ctx, jobs, cancel) })

	w.past = logged
	return w.emitReceived(ctx, initial, jobs)
}

// emitReceived emits the history and then the queued events, and returns the job's final state. last is the job's current state,
// and jobs delivers the later ones.
func (w *Watcher) emitReceived(ctx context.Context, last *mppb.Job, jobs <-chan *mppb.Job) (*mppb.Job, error) {
	if err := w.collectHistory(ctx); err != nil {
		return nil, err
	}
	w.flushHistory()

	var idleTimer, drainTimer *time.Timer
	var idle, deadline <-chan time.Time // nil until the job has finished
	for {
		awaitsCopy := w.opts.WaitForCopy && last.Uncopied
		if deadline == nil && !client.IsActive(last.State) && !awaitsCopy {
			idleTimer = time.NewTimer(drainIdleTime)
			drainTimer = time.NewTimer(drainTimeout)
			idle = idleTimer.C
			deadline = drainTimer.C
		}

		select {
		case e := <-w.events:
			w.handleEvent(e)
			if idleTimer == nil || e.Kind == metrics.KindProgress {
				continue
			}
			idleTimer.Reset(drainIdleTime)
			if e.stored {
				drainTimer.Reset(drainTimeout)
			}
		case last = <-jobs:
		case <-idle:
			if w.backlogs == 0 {
				return last, nil
			}
		case <-deadline:
			w.flushHistory()
			if w.backlogs > 0 {
				w.log.Warn("NATS did not deliver all metrics, so the output is incomplete; watch the job again when NATS is reachable")
			}
			return last, nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// handleEvent emits a live event at once, and stored ones as a history once their backlog has ended.
func (w *Watcher) handleEvent(e receivedEvent) {
	switch {
	case e.backlogChange != 0:
		w.backlogs += e.backlogChange
		if e.backlogChange < 0 {
			w.flushHistory()
		}
	case e.stored:
		w.past = append(w.past, e.Event)
	case w.recordEvent(e.Event):
		w.out.Emit(e.Event)
	}
}

// pollJob sends the job's state to states until ctx is done. It retries while the coordinators are
// unavailable, and calls cancel if they no longer have the job.
func (w *Watcher) pollJob(ctx context.Context, states chan<- *mppb.Job, cancel context.CancelCauseFunc) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-w.jobChanged: // poll now: the coordinator of mp train exits soon after its job
		case <-ctx.Done():
			return
		}
		d, err := client.ShowJob(ctx, w.client, w.id)
		if errors.Is(err, client.ErrRefused) {
			cancel(fmt.Errorf("watch %s: %w", w.id, err))
			return
		}
		if err != nil {
			continue
		}

		if d.Job.Uid != w.uid {
			cancel(fmt.Errorf("watch %s: the coordinators have lost it, and another job has its name now", w.id))
			return
		}

		select {
		case states <- d.Job:
		case <-ctx.Done():
			return
		}
	}
}

// recordEvent adds an event to the statistics and reports whether to emit it. Only events from NATS
// have an Origin, which names their emitter. The coordinators' events arrive twice: directly, and
// through NATS with the emitter server.EventSource. The NATS copy is not emitted, but provides the
// members of each view.
func (w *Watcher) recordEvent(e metrics.Event) bool {
	if e.Origin == nil {
		return true
	}
	id := e.Identity()
	// Duplicates come from the same stream at another address, or from a worker that resends to a new leader.
	if w.seen[id] || !e.BelongsTo(w.uid) {
		return false
	}
	w.seen[id] = true

	if e.Origin.Worker != server.EventSource { // from a worker, not a coordinator
		w.addToTimeline(e)
		w.throughput.Emit(e)
		w.findings.Add(e)
		w.coverage.Add(e)
		return true
	}
	if e.View != nil {
		w.members[e.View.Number] = e.View.Members
		w.addToTimeline(e)
	}
	return false
}
