package web

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"
)

// Stream limits and intervals.
const (
	maxStreams        = 256              // concurrent
	maxBatch          = 256 << 10        // bytes buffered before a flush
	keepAliveInterval = 10 * time.Second // on an idle stream
	stateInterval     = 300 * time.Millisecond
	retryAfterMS      = 1000
)

// eventStream writes server-sent events to one browser. It buffers at most one batch; unsent lines
// stay in the log files.
type eventStream struct {
	w            http.ResponseWriter
	control      *http.ResponseController
	writeTimeout time.Duration // a client that reads nothing for this long is disconnected
	buf          bytes.Buffer
	lastWrite    time.Time
	visitor      Visitor
}

// openEventStream starts a stream. The caller must call the returned function when it is done.
func (s *Server) openEventStream(w http.ResponseWriter, r *http.Request) (*eventStream, func(), error) {
	if n := s.notifier.streams.Add(1); n > maxStreams {
		s.notifier.streams.Add(-1)
		w.Header().Set("Retry-After", "10")
		return nil, nil, fmt.Errorf("too many open pages: the limit is %d", maxStreams)
	}

	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no")
	o := &eventStream{w: w, control: http.NewResponseController(w), writeTimeout: s.writeTimeout, visitor: visitorOf(r)}
	fmt.Fprintf(&o.buf, "retry: %d\n\n", retryAfterMS)
	return o, func() { s.notifier.streams.Add(-1) }, nil
}

// addEvent buffers an event. id may be empty; data must be a single line.
func (o *eventStream) addEvent(id, name string, data []byte) {
	if id != "" {
		fmt.Fprintf(&o.buf, "id: %s\n", id)
	}
	fmt.Fprintf(&o.buf, "event: %s\ndata: %s\n\n", name, data)
}

// flush sends the buffered events, or a keep-alive comment if one is due.
func (o *eventStream) flush() error {
	if !o.visitor.isValid() {
		return errors.New("the login has expired or was revoked")
	}
	if o.buf.Len() == 0 {
		if time.Since(o.lastWrite) < keepAliveInterval {
			return nil
		}
		o.buf.WriteString(": still here\n\n")
	}

	if err := o.control.SetWriteDeadline(time.Now().Add(o.writeTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	_, err := o.w.Write(o.buf.Bytes())
	o.buf.Reset()
	o.lastWrite = time.Now()
	return errors.Join(err, o.control.Flush())
}

// changeSender sends a value only if it differs from the previous one.
type changeSender struct {
	last      []byte
	checkedAt time.Time
}

// sendIfChanged buffers value as an event with the given name, unless its JSON is the same as last
// time.
func (c *changeSender) sendIfChanged(o *eventStream, name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode %s as JSON: %w", name, err)
	}
	c.checkedAt = time.Now()
	if !bytes.Equal(text, c.last) {
		c.last = text
		o.addEvent("", name, text)
	}
	return nil
}

// serveRunStream streams a run's log lines from the requested cursor, an offset in each log file,
// and its state and progress. See the package comment for the protocol.
func (s *Server) serveRunStream(w http.ResponseWriter, r runRequest) {
	at, err := parseCursor(cmp.Or(r.Header.Get("Last-Event-ID"), r.URL.Query().Get("from")))
	if err != nil {
		writeError(w, http.StatusBadRequest, "%v", err)
		return
	}

	o, done, err := s.openEventStream(w, r.Request)
	if err != nil {
		writeError(w, http.StatusServiceUnavailable, "%v", err)
		return
	}
	defer done()

	watcher, unwatch := s.notifier.watch(r.name)
	defer unwatch()
	f := follower{server: s, name: r.name, dir: r.dir, pos: at, out: o}
	f.run(r.Context(), watcher)
}

// follower streams one run to one browser.
type follower struct {
	server          *Server
	name            string
	dir             *os.Root
	pos             cursor
	out             *eventStream
	state, progress changeSender
}

// run streams until the browser disconnects or the server closes.
func (f *follower) run(ctx context.Context, w *watcher) {
	tick := time.NewTicker(f.server.cfg.PollInterval)
	defer tick.Stop()
	throttle := time.NewTimer(0) // fires when a throttled state may be sent
	defer throttle.Stop()

	for last := false; ; {
		more, err := f.sendBatch(ctx, last)
		isComplete := last && !more
		if err != nil || isComplete {
			return // the browser reconnects with its cursor
		}
		if more {
			continue
		}
		select {
		case <-w.woken:
			if wait := stateInterval - time.Since(f.state.checkedAt); wait > 0 {
				throttle.Reset(wait)
			}
		case <-tick.C:
		case <-throttle.C:
		case <-ctx.Done():
			return
		case <-f.server.closing:
			last = true
		}
	}
}

// sendBatch sends one batch of new log lines and advances the cursor. more reports that lines remain. Otherwise it
// also sends the state and the progress if they have changed, and an "end" event if last is set. If the log files
// were replaced, it sends "reset" and returns an error.
func (f *follower) sendBatch(ctx context.Context, last bool) (more bool, err error) {
	p, replaced, err := openRunLogs(f.dir, f.pos)
	if err != nil {
		return false, f.sendError(err)
	}
	if replaced {
		f.out.addEvent("0.0", "reset", []byte("{}"))
		f.pos = cursor{}
		return false, errors.Join(f.out.flush(), errors.New("the log files were replaced"))
	}
	defer p.close()

	for _, t := range []*logReader{p.events, p.metrics} {
		for f.out.buf.Len() < maxBatch {
			line, err := t.Next()
			if err != nil {
				return false, f.sendError(err)
			}
			if line == nil {
				break
			}
			f.pos = p.cursor()
			if json.Valid(line) {
				f.out.addEvent(f.pos.String(), "line", line)
			}
		}
	}

	if f.out.buf.Len() >= maxBatch {
		return true, f.out.flush()
	}

	if time.Since(f.state.checkedAt) >= stateInterval || last {
		b, err := f.server.runs.loadRun(f.name, f.dir)
		if err != nil {
			return false, f.sendError(err)
		}
		state := b.currentState(f.server.queryCluster(ctx, f.name), f.server.runs.path(f.name))
		if err := f.state.sendIfChanged(f.out, "state", state); err != nil {
			return false, err
		}
	}

	if progress, ok := f.server.notifier.latestProgress(f.name); ok {
		if err := f.progress.sendIfChanged(f.out, "progress", progress); err != nil {
			return false, err
		}
	}

	if last {
		f.out.addEvent("", "end", []byte("{}"))
	}
	return false, f.out.flush()
}

// sendError sends err to the browser as a "trouble" event and returns it.
func (f *follower) sendError(err error) error {
	text, _ := json.Marshal(map[string]string{"error": err.Error()}) // strings always encode
	f.out.addEvent("", "trouble", text)
	return errors.Join(err, f.out.flush())
}

// serveStream sends the list of runs whenever it changes.
func (s *Server) serveStream(w http.ResponseWriter, r *http.Request) {
	o, done, err := s.openEventStream(w, r)
	if err != nil {
		writeError(w, http.StatusServiceUnavailable, "%v", err)
		return
	}
	defer done()

	tick := time.NewTicker(s.cfg.PollInterval)
	defer tick.Stop()
	var runs changeSender

	for last := false; ; {
		l, err := s.listRuns(r.Context())
		if err == nil {
			err = runs.sendIfChanged(o, "runs", l)
		}
		if last {
			o.addEvent("", "end", []byte("{}"))
		}
		flushErr := o.flush()
		if err != nil || flushErr != nil || last {
			return
		}

		select {
		case <-tick.C:
		case <-r.Context().Done():
			return
		case <-s.closing:
			last = true
		}
	}
}
