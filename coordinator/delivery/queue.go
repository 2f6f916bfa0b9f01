package delivery

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"mp/coordinator/membership"
	"mp/coordinator/runfiles"
)

// Node is the part of runfiles.Node that a Queue needs.
type Node interface {
	ReadState(func(*membership.State))
	Propose(context.Context, membership.Command) (membership.Result, error)
	Status() runfiles.NodeStatus
}

// Sender transfers runs to one target. Its methods are called from one goroutine at a time.
type Sender interface {
	// Send blocks until the target has what it lacked of a run. It reports progress with transfer.ReportProgress.
	// It is polled, so it must be cheap if nothing has changed.
	Send(context.Context, Attempt) error
	// Forget drops what the Sender has cached about a job.
	Forget(job string)
}

// Attempt describes one call of Sender.Send.
type Attempt struct {
	Job        string
	IsPending  bool // the replicated queue has the delivery; otherwise this is a poll
	IsRetry    bool // the last attempt failed
	IsAwaited  bool // the job is about to be done
	IsStopping bool // the coordinator is about to exit
}

// Config configures a Queue.
type Config struct {
	Node        Node
	NodeID      string
	Target      membership.Target
	Destination func() string    // returns the target's name for users, or "" if there is none
	Content     string           // what the target gets, for messages
	Sender      Sender           // nil if the target is not configured
	IsPermanent func(error) bool // reports whether a failure needs a person, so that waiting for a retry is useless
	Log         *slog.Logger

	// IsPassive is set if the target fetches runs by itself, and Sender only checks that it has.
	IsPassive bool
	// IsEmbedded is set within `mp train`, which always delivers its one run, and records nothing.
	IsEmbedded bool
}

const (
	pollInterval = time.Second
	maxBackoff   = time.Minute
	// idleTimeout ends an attempt that transfers nothing. It doubles each time, because the progress of hashing or of a
	// buffered upload cannot be observed.
	idleTimeout    = time.Minute
	maxIdleTimeout = 16 * time.Minute
	// lingerTime is how long a run is polled after its delivery, which itself adds events to its log.
	lingerTime = time.Minute
	// passivePatience is how long a passive target may lack a run before that counts as a failure.
	passivePatience = 10 * time.Second
)

// Queue delivers runs to one target, one at a time. Run and Flush must not overlap. The other methods are safe for
// concurrent use.
type Queue struct {
	cfg  Config
	wake chan struct{}

	// Owned by Run and Flush.
	isResponsible bool             // this node is the leader, or was the last one that it knows of
	tasks         map[string]*task // by job

	mu           sync.Mutex
	requests     map[string][]chan<- error // for the result of the next attempt, by job
	failing      map[string]bool           // the jobs whose last attempt failed
	failures     uint64                    // failed attempts since startup
	lastProgress time.Time
}

// New returns a Queue, which does nothing until Run.
func New(c Config) *Queue {
	return &Queue{
		cfg:      c,
		wake:     make(chan struct{}, 1),
		tasks:    map[string]*task{},
		requests: map[string][]chan<- error{},
		failing:  map[string]bool{},
	}
}

// Wake signals that there may be something to deliver. It never blocks.
func (q *Queue) Wake() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// Run delivers runs whenever this node is the leader, until ctx is done.
func (q *Queue) Run(ctx context.Context) {
	for tick := time.Tick(pollInterval); ctx.Err() == nil; {
		q.recordDestination(ctx)
		q.attemptDueTasks(ctx)
		select {
		case <-q.wake:
		case <-tick:
		case <-ctx.Done():
		}
	}
}

// attemptDueTasks makes one round of attempts. It ends the round early if a job starts to wait, which holds its workers.
func (q *Queue) attemptDueTasks(ctx context.Context) {
	tasks := q.listTasks()
	for _, t := range tasks {
		if requests := q.takeRequests(t.job); len(requests) > 0 {
			err := q.attempt(ctx, t, Attempt{IsAwaited: true})
			for _, result := range requests {
				result <- err
			}
		}
	}

	for _, t := range tasks {
		if ctx.Err() != nil || !q.updateResponsibility() {
			return
		}
		if !t.isDue() {
			continue
		}
		_ = q.attempt(ctx, t, Attempt{}) // it records a failure
		if q.hasRequests() {
			return
		}
	}
}

// updateResponsibility reports whether this node must deliver. A leader that loses its quorum continues until it learns
// of a successor.
func (q *Queue) updateResponsibility() bool {
	status := q.cfg.Node.Status()
	hasSuccessor := status.Leader.ID != "" && status.Leader.ID != q.cfg.NodeID
	if status.IsLeader || hasSuccessor {
		q.isResponsible = !hasSuccessor
	}
	return q.isResponsible
}

// recordDestination updates the replicated state if this leader has another destination than the last one.
func (q *Queue) recordDestination(ctx context.Context) {
	if q.cfg.IsEmbedded || !q.cfg.Node.Status().IsLeader {
		return
	}
	destination := q.cfg.Destination()
	isRecorded := false
	previous := ""
	q.cfg.Node.ReadState(func(s *membership.State) {
		isRecorded = s.HasDestination(q.cfg.Target, destination)
		previous = s.Destinations[q.cfg.Target]
	})
	if isRecorded {
		return
	}

	change := &membership.SetTarget{Target: q.cfg.Target, Destination: destination}
	if q.propose(ctx, membership.Command{SetTarget: change}) && q.cfg.Sender == nil {
		q.addNote(ctx, membership.Note{
			Warning: true,
			Text:    q.cfg.Content + " are no longer copied to " + previous,
			Advice:  "if that is not intended, start coordinator " + q.cfg.NodeID + " with --" + string(q.cfg.Target),
		})
	}
}

// propose reports whether a command was applied. If not, the state still shows the need for it.
func (q *Queue) propose(ctx context.Context, c membership.Command) bool {
	result, err := q.cfg.Node.Propose(ctx, c)
	return err == nil && result.Err == nil
}

// addNote adds an event or, failing that, logs it.
func (q *Queue) addNote(ctx context.Context, note membership.Note) {
	note.Topic = membership.TopicCopy
	if !q.propose(ctx, membership.Command{Note: &note}) {
		q.cfg.Log.Warn(note.Text, "job", note.Job)
	}
}

// CountFailures returns the number of runs whose delivery is failing, and of all failed attempts.
func (q *Queue) CountFailures() (runs int, attempts uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.failing), q.failures
}
