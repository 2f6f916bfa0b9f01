// Package web serves the web page on which users monitor and control runs. It owns the embedded files under static/, the JSON
// API and the event streams. It reads runs from their log files and reaches the cluster only through Jobs, and models and
// datasets only through Evaluator; it must not import raft, workers or tensor operations. No page loads anything from another host.
//
// Routes:
//
//	GET  /                                overview; /runs/NAME one run; /compare?run=A&run=B compares several; /table averages seeds
//	GET  /api/runs                        {"runs": [Run]}, the newest first
//	GET  /api/runs/NAME                   Snapshot: the state of a run, and the cursor at which its stream starts
//	GET  /api/runs/NAME/stream?from=C     server-sent events, below
//	GET  /api/runs/NAME/pictures/FILE     a PNG of the run's pictures/
//	GET  /api/runs/NAME/results/SPLIT     the evaluation of val, train or test: progress, then metrics; ?refresh checks for changes
//	GET  .../SPLIT/images?version=V       a page of misclassified images; filters: label, predicted, correct, offset
//	GET  .../SPLIT/images/ID?version=V    a JPEG of one of the split's images
//	GET  .../SPLIT/attacked?version=V     a page of clean and attacked images
//	GET  /api/table?run=NAME              the table and curves over seeds; attack, weights, columns and format as in `mp runs table`
//	GET  /api/table?view=runs             the same for each run; view=differences adds all options that differ
//	GET  /api/stream                      server-sent events: "runs", the response of /api/runs, on each change
//	POST /api/jobs/ID/pause               and resume, drain, cancel: controls a job; same-origin requests only
//	POST /api/login                       form field token: starts a session; Authorization: Bearer and ?token= also work
//	POST /api/logout                      ends it
//	GET  /api/me                          {"name", "control", "session"}: the visitor and their permissions
//
// Local connections from this process's user or root need no token; all others do.
//
// A run's stream sends each complete line of metrics.jsonl and events.jsonl as a "line" event. Its id is the cursor after the
// line: METRICS.EVENTS, in bytes. A client that reconnects with Last-Event-ID receives each later line exactly once, even after
// a server restart. Other events have no id: "state" (a State, on each change), "progress" (never stored), "reset" (the cursor
// belongs to other files: request the snapshot again) and "end" (the server is stopping). A client may append lines to a
// snapshot only while the state's "revision" equals the snapshot's; otherwise it must request the snapshot again. Errors are
// {"error": TEXT} with an HTTP error status.
//
// Start reading at Server, then at stream.go. runview.go builds the page's data from log lines.
//
// A session is a browser's login, which a cookie identifies.
package web

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"
)

// ErrConfig is wrapped by the errors of Validate.
var ErrConfig = errors.New("invalid web page configuration")

// Config configures a Server.
type Config struct {
	// Runs is the parent of the run directories. It need not exist yet.
	Runs string
	// Selected lists run directories to show instead of those in Runs.
	Selected []string
	// Evaluator computes the Results tab. If nil, the tab refers to `mp ui`.
	Evaluator Evaluator
	// Jobs is the cluster whose jobs are shown and controlled. If nil, only the log files are used.
	Jobs Jobs
	// Visitor verifies a token and returns its user and permissions. If nil, all tokens are rejected.
	Visitor func(token string) (Visitor, error)
	// AcceptsRoleTokens tells visitors that Visitor accepts the tokens of `mp token`.
	AcceptsRoleTokens bool
	// Hosts lists the allowed host names other than loopback, such as a proxy's. Each includes its
	// port unless that is the default.
	Hosts []string
	// LoginLimiter limits invalid tokens per address. If nil, there is no limit.
	LoginLimiter LoginLimiter
	// Version is the program version to display.
	Version string
	// PollInterval is the interval for polling the log files and the cluster. Zero means one second.
	PollInterval time.Duration
	// Logger receives warnings. If nil, nothing is logged.
	Logger *slog.Logger
}

// Validate returns an error that wraps ErrConfig if the configuration is invalid.
func (c Config) Validate() error {
	if c.Runs == "" && len(c.Selected) == 0 {
		return fmt.Errorf("%w: no runs directory", ErrConfig)
	}
	if c.PollInterval < 0 {
		return fmt.Errorf("%w: poll interval %v", ErrConfig, c.PollInterval)
	}
	return nil
}

// Server is the http.Handler of the page. It is safe for concurrent use.
type Server struct {
	cfg         Config
	log         *slog.Logger
	handler     http.Handler
	runs        *runIndex                 // lists the run directories and caches their logs
	jobs        *jobCache                 // caches the cluster's responses
	evaluations *evaluations              // computes and caches the results of runs
	tableRuns   tableRunCache             // caches the runs of the table over seeds
	notifier    *notifier                 // wakes the event streams when a run's logs grow
	login       *sessionStore             // verifies tokens and holds the browsers' logins
	checkLocal  func(*http.Request) error // accepts only direct requests from this process's user or root on this machine

	writeTimeout time.Duration // a client that reads nothing for this long is disconnected; it can resume from its cursor

	closing   chan struct{}
	closeOnce sync.Once
}

// New validates the configuration and returns a Server. It opens no files.
func New(c Config) (*Server, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	c.PollInterval = cmp.Or(c.PollInterval, time.Second)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}

	s := &Server{
		cfg: c, log: c.Logger, runs: newRunIndex(newRunDirs(c)), jobs: newJobCache(c.Jobs, c.PollInterval),
		notifier: newNotifier(), login: newSessionStore(c), checkLocal: checkLocalUser,
		writeTimeout: 20 * time.Second, closing: make(chan struct{}),
	}
	s.evaluations = newEvaluations(c.Evaluator, s.closing)

	mux := http.NewServeMux()
	for _, r := range Routes() {
		mux.Handle(r.Pattern, s.authorize(r))
	}
	s.handler = s.withSecurity(mux)
	return s, nil
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) { s.handler.ServeHTTP(w, r) }

// RefreshJobs refreshes the cached jobs. Call it before the cluster stops, so that open pages show the
// final state.
func (s *Server) RefreshJobs(ctx context.Context) { s.jobs.refresh(ctx) }

// Close makes current and future streams send their remaining lines and end, and stops querying the
// cluster. It does not wait; http.Server.Shutdown does.
func (s *Server) Close() {
	s.closeOnce.Do(func() {
		s.jobs.freeze()
		close(s.closing)
	})
}

// Wait closes the server, and blocks until its Evaluator has stopped. Call it at most once.
func (s *Server) Wait() {
	s.Close()
	s.evaluations.wait()
}

// writeJSON responds with value as JSON.
func writeJSON(w http.ResponseWriter, value any) {
	text, err := json.Marshal(value)
	if err != nil {
		writeError(w, http.StatusInternalServerError, "encode the response as JSON: %v", err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_, _ = w.Write(text) // fails only if the client has disconnected
}

// writeError responds with a JSON error message.
func writeError(w http.ResponseWriter, status int, format string, args ...any) {
	text, _ := json.Marshal(map[string]string{"error": fmt.Sprintf(format, args...)}) // strings always encode
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = w.Write(text)
}
