package web

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"mp/run/metrics"
)

// ErrRefused is wrapped by a Jobs error when the cluster rejects a request. Retrying does not help.
var ErrRefused = errors.New("refused")

// JobAction is an action on a job.
type JobAction string

// Job actions.
const (
	Pause  JobAction = "pause"  // workers idle and keep their state
	Resume JobAction = "resume" // continues a paused or drained job
	Drain  JobAction = "drain"  // saves a checkpoint and releases the workers
	Cancel JobAction = "cancel" // stops the job permanently
)

// Jobs is the page's interface to a cluster. Its methods are safe for concurrent use, block until
// the cluster responds or ctx is cancelled, and may be retried after any error.
type Jobs interface {
	// List returns all jobs, oldest first.
	List(ctx context.Context) ([]Job, error)
	// Show returns a job with its workers, ledger and checkpoints.
	Show(ctx context.Context, id string) (Detail, error)
	// ControlJob applies an action to a job. by names the requester in the log.
	ControlJob(ctx context.Context, id string, v JobAction, by string) (Job, error)
}

// Job is a job of a cluster.
type Job struct {
	ID        string `json:"id"`
	State     string `json:"state"` // one of jobstate.All
	Reason    string `json:"reason,omitempty"`
	Directory string `json:"directory"` // name of the run directory
	Update    uint64 `json:"update"`
	Updates   uint64 `json:"updates"` // total; 0 if not known yet
	SHA256    string `json:"sha256,omitempty"`

	Kind     string   `json:"kind,omitempty"` // "attack" for an attack job, which has no run directory; empty: training
	Priority int32    `json:"priority"`
	Workers  []string `json:"workers,omitempty"` // their names
	Waiting  string   `json:"waiting,omitempty"` // why it has no workers

	Undelivered []string `json:"undelivered,omitempty"` // describes each failing delivery of its run
}

// Job details.
type (
	// Detail is a job with its workers, ledger and checkpoints.
	Detail struct {
		Job         Job
		Workers     []Member
		Ledger      []Ledger
		Checkpoints []Checkpoint
	}
	// Member is the cluster's description of one of a job's workers, which may be on standby.
	Member struct {
		Worker  uint64
		Name    string
		Host    string
		Device  string
		State   string // description for display
		Phase   string // one word
		Standby string // why the job runs without it
		Status  MemberStatus
	}
	// MemberStatus has the fields of Worker that a heartbeat reports.
	MemberStatus struct {
		Update                                     int
		ShardSeconds, ImagesPerSecond, ArrivalSkew float64
		MemoryBytes                                int64
		StepTime                                   *metrics.StepTime
	}
	// Ledger records which samples one epoch used.
	Ledger struct {
		Epoch          uint32 `json:"epoch"` // from 1
		Images         uint64 `json:"images"`
		ExpectedImages uint64 `json:"expected_images"`
		Missing        uint64 `json:"missing"`
		Repeated       uint64 `json:"repeated"`
		Hash           string `json:"hash"`          // order-independent hash of the samples used
		ExpectedHash   string `json:"expected_hash"` // empty while the epoch is under way
		HeldOut        uint64 `json:"held_out"`      // excluded from training and from Images
		LeftOut        uint64 `json:"left_out"`      // unreadable, and excluded from Images
		Complete       bool   `json:"whole"`
		Proven         bool   `json:"proven"` // the epoch used exactly the expected samples: complete, none missing or repeated, hashes equal
	}
	// Checkpoint is a saved state.
	Checkpoint struct {
		Name     string    `json:"name"`
		Update   uint64    `json:"update"`
		Time     time.Time `json:"time"`
		Best     bool      `json:"best"`
		Bytes    uint64    `json:"bytes"`
		Complete bool      `json:"whole"`
	}
)

// clusterTimeout bounds a request to the cluster. Without a leader, the page falls back to the log
// files.
const clusterTimeout = 2 * time.Second

// jobCache caches the cluster's responses, so that its load does not depend on the number of
// visitors.
type jobCache struct {
	jobs Jobs // nil: no cluster
	ttl  time.Duration

	mu      sync.Mutex // held during a request, so that concurrent callers share the response
	list    cached[[]Job]
	details map[string]cached[Detail]
	frozen  bool // the cluster has stopped; serve only cached responses
}

// cached is the last successful response to a request, and the error of the last attempt.
type cached[T any] struct {
	at    time.Time // of that attempt
	value T
	err   error
}

// renew repeats the request if the response is outdated. c.mu must be held.
func (last cached[T]) renew(ctx context.Context, c *jobCache, request func(context.Context) (T, error)) cached[T] {
	if c.frozen {
		return cached[T]{value: last.value}
	}
	if time.Since(last.at) < c.ttl {
		return last
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), clusterTimeout) // other callers share the response
	defer cancel()
	value, err := request(ctx)
	if err != nil {
		value = last.value
	}
	return cached[T]{at: time.Now(), value: value, err: err}
}

func newJobCache(jobs Jobs, every time.Duration) *jobCache {
	return &jobCache{jobs: jobs, ttl: every, details: map[string]cached[Detail]{}}
}

// listJobs returns the cluster's jobs. On error, it also returns the last successful response.
func (c *jobCache) listJobs(ctx context.Context) ([]Job, error) {
	if c.jobs == nil {
		return nil, nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.list = c.list.renew(ctx, c, c.jobs.List)
	return c.list.value, c.list.err
}

// jobForRun returns the latest job of a run directory, and whether there is one. On error, it searches the last
// successful response.
func (c *jobCache) jobForRun(ctx context.Context, run string) (Job, bool, error) {
	list, err := c.listJobs(ctx)
	for _, j := range slices.Backward(list) {
		if j.Directory == run {
			return j, true, err
		}
	}
	return Job{}, false, err
}

// jobDetail returns a job's details. On error, it also returns the last successful response.
func (c *jobCache) jobDetail(ctx context.Context, id string) (Detail, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.details[id].renew(ctx, c, func(ctx context.Context) (Detail, error) { return c.jobs.Show(ctx, id) })
	if _, isKnown := c.details[id]; !isKnown && len(c.details) > maxLoadedRuns && !c.frozen {
		clear(c.details)
	}
	c.details[id] = d
	return d.value, d.err
}

// refresh fetches all cached jobs again.
func (c *jobCache) refresh(ctx context.Context) {
	c.mu.Lock()
	ids := slices.Collect(maps.Keys(c.details))
	c.mu.Unlock()

	if len(ids) == 0 {
		return
	}

	c.invalidate()
	if _, err := c.listJobs(ctx); err != nil {
		return
	}
	for _, id := range ids {
		if _, err := c.jobDetail(ctx, id); err != nil {
			return
		}
	}
}

// freeze stops all queries; later calls return the cached responses.
func (c *jobCache) freeze() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.frozen = true
}

// invalidate makes the next calls query the cluster.
func (c *jobCache) invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.list.at = time.Time{}
	for id, s := range c.details {
		s.at = time.Time{}
		c.details[id] = s
	}
}

// serveJobAction pauses, resumes, drains or cancels a job.
func (s *Server) serveJobAction(w http.ResponseWriter, r *http.Request) {
	id := r.PathValue("id")
	verb := JobAction(r.PathValue("verb"))
	if !slices.Contains([]JobAction{Pause, Resume, Drain, Cancel}, verb) {
		writeError(w, http.StatusNotFound, "unknown job action %q: expected pause, resume, drain or cancel", verb)
		return
	}

	if s.cfg.Jobs == nil {
		writeError(w, http.StatusConflict, "%s %s: this page is not connected to a cluster", verb, id)
		return
	}

	j, err := s.cfg.Jobs.ControlJob(r.Context(), id, verb, fmt.Sprintf("%s on the web page, from %s", visitorOf(r).Name, requestSource(r)))
	s.jobs.invalidate()
	switch {
	case errors.Is(err, ErrRefused):
		writeError(w, http.StatusConflict, "%v", fmt.Errorf("%s %s: %w", verb, id, err))
	case err != nil:
		s.log.Warn("job action from the web page failed", "verb", string(verb), "job", id, "error", err)
		writeError(w, http.StatusServiceUnavailable, "%v; retry after a leader is elected", fmt.Errorf("%s %s: %w", verb, id, err))
	default:
		s.notifier.wake(j.Directory) // updates the run's open pages
		writeJSON(w, j)
	}
}
