// Package mlflow streams a run's parameters and metrics to an MLflow tracking server through its
// REST API.
//
// The package defines the metrics' names. Training never waits for the server: during an outage, metrics are
// buffered up to a limit and sent later. Start reading at Sink; client.go has the API calls.
package mlflow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mp/run/metrics"
)

// Config configures a Sink.
type Config struct {
	URL        string       // HTTP or HTTPS URL of the server; may contain a user and password
	Experiment string       // created if it does not exist
	Run        string       // name of the run, by which another process resumes it
	Client     *http.Client // nil means a client with a 30 s timeout
	Logger     *slog.Logger
	Auth       Auth
	Warn       func(text string) // also receives the warnings, for a terminal; may be nil
	// FinalStatus is polled, and returns the run's final status: FINISHED, FAILED or KILLED. If
	// it is nil or returns "", the run remains RUNNING.
	FinalStatus func() string

	closeTimeout time.Duration // zero means defaultCloseTimeout
}

// Auth holds the credentials from MLFLOW_TRACKING_*. As in MLflow's client, a user name with a
// password takes precedence over a token.
type Auth struct{ Username, Password, Token string }

// ParseURL parses and validates a server's URL.
func ParseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https")
	if !isHTTP || u.Host == "" {
		return nil, fmt.Errorf("invalid MLflow server URL %q: expected one such as http://127.0.0.1:5000", withoutPassword(text))
	}
	return u, nil
}

// withoutPassword removes the user information from a URL that may not parse.
func withoutPassword(text string) string {
	if i := strings.LastIndexByte(text, '@'); i >= 0 {
		return "..." + text[i:]
	}
	return text
}

// Limits of the buffer, and of one request according to MLflow's documentation.
const (
	maxBuffered   = 200_000 // metrics buffered during an outage
	maxPerRequest = 1000    // metrics, parameters and tags of a request together
	maxParams     = 100
	maxParamLen   = 500 // of a parameter's value; newer servers allow more
)

// Intervals and timeouts of a Sink.
const (
	sendInterval        = 2 * time.Second
	minBackoff          = time.Second // doubles after each failure
	maxBackoff          = time.Minute
	defaultCloseTimeout = 5 * time.Second // for sending the buffered metrics on Close
)

// Sink is a metrics.Sink that sends events to MLflow in the background.
type Sink struct {
	c      Config
	server *client
	cancel context.CancelFunc
	done   chan struct{}

	isFinishing atomic.Bool   // Finish was called
	sentStatus  string        // the last one that the server accepted; owned by run
	statusSent  chan struct{} // closed once there is one

	mu      sync.Mutex           // guards the fields below
	pending batch                // parameters and metrics that have not been sent
	updates metrics.UpdateOffset // keeps MLflow's steps increasing when a new batch size renumbers the updates
	dropped int
	wake    chan struct{}
	closing bool
}

// New returns a Sink and starts sending. history holds the run's earlier events; those that the
// server lacks are sent first. It may be nil.
func New(c Config, history iter.Seq[metrics.Event]) (*Sink, error) {
	u, err := ParseURL(c.URL)
	if err != nil {
		return nil, err
	}
	if c.Client == nil {
		c.Client = &http.Client{Timeout: 30 * time.Second}
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &Sink{c: c, server: newClient(c, u), cancel: cancel, done: make(chan struct{}), statusSent: make(chan struct{}), wake: make(chan struct{}, 1)}
	if history != nil {
		for e := range history { // without the limit, which would drop the newest: those that the server lacks
			s.updates.Add(e)
			s.pending.add(e, &s.updates)
		}
		s.pending.historyLen = len(s.pending.metrics)
	}
	go func() {
		defer close(s.done)
		s.run(ctx)
	}()
	return s, nil
}

// Emit buffers an event, or drops it if the buffer is full. It never waits for the server.
func (s *Sink) Emit(e metrics.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.updates.Add(e)
	if len(s.pending.metrics)-s.pending.historyLen < maxBuffered {
		s.pending.add(e, &s.updates)
	} else {
		s.dropped++
	}
}

// Finish sends the buffered metrics and FINISHED ahead of Config.FinalStatus, which may still correct
// it. It reports whether they arrived within a short timeout.
func (s *Sink) Finish() bool {
	s.isFinishing.Store(true)
	select {
	case s.wake <- struct{}{}:
	default:
	}
	select {
	case <-s.statusSent:
		return true
	case <-s.done:
		return s.sentStatus != ""
	case <-time.After(cmp.Or(s.c.closeTimeout, defaultCloseTimeout)):
		return false
	}
}

// Close sends the buffered metrics and the run's final status, and gives up after a short timeout.
func (s *Sink) Close() error {
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default:
	}
	select {
	case <-s.done:
	case <-time.After(cmp.Or(s.c.closeTimeout, defaultCloseTimeout)):
		s.cancel()
		<-s.done
	}
	s.cancel()
	s.mu.Lock()
	dropped := s.dropped
	s.mu.Unlock()
	if dropped > 0 {
		s.warn("some metrics were not logged to the MLflow server", fmt.Errorf("%d events were dropped while the buffer was full", dropped))
	}
	return nil // an MLflow failure must not fail the run
}

// takePending returns and clears the buffered batch, and reports whether the sink is closing.
func (s *Sink) takePending() (batch, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.pending
	s.pending = batch{}
	return b, s.closing
}

// run sends the buffered batch periodically until the sink is closed or an error is permanent. It also sends the
// run's final status, as soon as there is one.
func (s *Sink) run(ctx context.Context) {
	ticker := time.NewTicker(sendInterval)
	defer ticker.Stop()
	for isFinished := false; ; {
		b, closing := s.takePending()
		if !s.retry(ctx, func() error { return s.server.send(ctx, b) }) {
			return
		}
		isFinished = isFinished || s.sendFinalStatus(ctx)
		if closing {
			return
		}
		select {
		case <-ticker.C:
		case <-s.wake:
		case <-ctx.Done():
			return
		}
	}
}

// sendFinalStatus reports whether the run has ended. If so, or after Finish, it sends the remaining metrics and the status.
func (s *Sink) sendFinalStatus(ctx context.Context) (hasEnded bool) {
	status := ""
	if s.c.FinalStatus != nil {
		status = s.c.FinalStatus()
	}
	if hasEnded = status != ""; !hasEnded && s.isFinishing.Swap(false) {
		status = "FINISHED"
	}
	if status == "" || status == s.sentStatus {
		return hasEnded
	}
	rest, _ := s.takePending()
	if s.retry(ctx, func() error { return s.server.send(ctx, rest) }) && s.retry(ctx, func() error { return s.server.finishRun(ctx, status) }) {
		if s.sentStatus == "" {
			close(s.statusSent)
		}
		s.sentStatus = status
	}
	return hasEnded
}

// warn logs a problem with the server, and passes it to Config.Warn.
func (s *Sink) warn(what string, err error) {
	text := fmt.Sprintf("%s %s: %v", what, s.server.name, err)
	s.c.Logger.Warn(text, "run", s.c.Run)
	if s.c.Warn != nil {
		s.c.Warn(text)
	}
}

// retry calls f with exponential backoff until it succeeds. It returns false if the error is
// permanent or ctx is done.
func (s *Sink) retry(ctx context.Context, f func() error) bool {
	warned := false
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		err := f()
		switch {
		case err == nil:
			if warned {
				s.c.Logger.Info("reconnected to the MLflow server", "server", s.server.name)
			}
			return true
		case ctx.Err() != nil:
			s.warn("the end of the run was not logged to the MLflow server", err)
			return false
		case errors.Is(err, errPermanent):
			s.warn("cannot log this run to the MLflow server", err)
			return false
		case !warned:
			s.warn("training continues and metrics will be sent later: cannot reach the MLflow server", err)
			warned = true
		}
		select {
		case <-time.After(backoff):
		case <-ctx.Done():
		}
	}
}
