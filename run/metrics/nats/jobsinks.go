package nats

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"time"

	client "github.com/nats-io/nats.go"

	"mp/internal/diskfull"
	"mp/internal/plain"
	"mp/run/metrics"
)

// SinkFactory creates the sink for a job. If it returns a nil Sink, the job's events are dropped. It is
// called again after IdleTimeout without events. The recorder calls the sink from a single goroutine,
// and closes it if it is an io.Closer.
//
// An error from SinkFactory, or from the sink's optional method Err() error (see metrics.JSONL), means
// that events were not persisted. They are redelivered to a new sink, and the events of all jobs
// wait meanwhile: indefinitely while a disk is full, and otherwise for a minute. After that, the
// job's events are dropped for a minute and the loss is logged, so that one broken run does not
// block the others.
type SinkFactory func(job string) (metrics.Sink, error)

// sinkFailureTimeout is how long a job with a failing sink blocks the others, and how long its
// events are dropped afterwards.
const sinkFailureTimeout = time.Minute

// jobSink is the sink of one job and its delivery state.
type jobSink struct {
	sink      metrics.Sink   // nil means that events are dropped
	created   bool           // SinkFactory has returned sink
	uid       string         // unique job ID of the event for which SinkFactory was called
	dirty     bool           // the sink has received events since the last checkSinks
	last      metrics.Origin // of the last event passed to sink
	lastEvent time.Time
	hasWorker bool // an event came from another source than CoordinatorSource

	failingSince time.Time // zero if the sink is healthy
	dropUntil    time.Time // events are dropped until this time
	dropped      int       // number of dropped events that have not been logged yet
}

// jobSinks routes events to the sinks of their jobs. It is not safe for concurrent use.
type jobSinks struct {
	newSink SinkFactory
	log     *slog.Logger
	open    map[string]*jobSink
}

// emit passes e to the sink of its job, which it creates if needed. It drops duplicates, and the events of a job
// whose sink has failed for too long. After an error, e must be redelivered.
func (s *jobSinks) emit(job string, e metrics.Event, now time.Time) error {
	j := s.open[job]
	if j == nil {
		j = &jobSink{}
		s.open[job] = j
	}
	j.lastEvent = now
	j.hasWorker = j.hasWorker || e.Origin.Worker != CoordinatorSource
	if now.Before(j.dropUntil) {
		j.dropped++
		return nil
	}

	isReused := j.sink == nil && e.JobUID != j.uid // a new job may reuse the name of a job that has no sink
	if !j.created || isReused {
		sink, err := s.newSink(job)
		if err != nil {
			return s.handleSinkError(job, j, err, now)
		}
		j.sink = sink
		j.created = true
		j.uid = e.JobUID
	}

	if j.sink == nil {
		return nil
	}
	if duplicate := j.last.Stream.Equal(e.Origin.Stream) && e.Origin.Sequence <= j.last.Sequence; duplicate {
		return nil
	}
	j.last = *e.Origin
	j.dirty = true
	j.sink.Emit(e)
	return nil
}

// checkSinks verifies that every sink has persisted the events that it received since the last call. After an
// error, all these events must be redelivered; emit filters out the duplicates for the healthy sinks. A failed
// sink is closed.
func (s *jobSinks) checkSinks(now time.Time) error {
	for job, j := range s.open {
		if !j.dirty {
			continue
		}
		j.dirty = false
		if sink, ok := j.sink.(interface{ Err() error }); ok {
			if err := sink.Err(); err != nil {
				s.close(job, j)
				if err := s.handleSinkError(job, j, err, now); err != nil {
					return err
				}
				continue
			}
		}
		j.failingSince = time.Time{}
		if j.dropped > 0 {
			s.log.Warn("some events of a job were dropped; recording has resumed", keyJob, job, keyCount, j.dropped)
			j.dropped = 0
		}
	}
	return nil
}

// handleSinkError returns err with the job's name. If the sink has been failing for too long and the disk is not full, it
// starts dropping the job's events and returns nil.
func (s *jobSinks) handleSinkError(job string, j *jobSink, err error, now time.Time) error {
	err = fmt.Errorf("record events of job %s: %w", job, err)
	if j.failingSince.IsZero() {
		j.failingSince = now
	}

	full := diskfull.Is(err)
	if full || now.Sub(j.failingSince) < sinkFailureTimeout {
		return err
	}
	s.log.Error("cannot record a job's events; dropping them for a minute", keyJob, job, keyError, err.Error())
	j.failingSince = time.Time{}
	j.dropUntil = now.Add(sinkFailureTimeout)
	j.dropped++
	return nil
}

// emitProgress passes a progress message to the sink of its job, if that is open.
func (s *jobSinks) emitProgress(msg *client.Msg) {
	job, _, err := parseSubject(msg.Subject)
	if err != nil {
		return
	}
	j := s.open[job]
	if j == nil || j.sink == nil {
		return
	}
	var e metrics.Event
	if json.Unmarshal(plain.SanitizeJSON(msg.Data), &e) == nil && e.Kind == metrics.KindProgress {
		j.sink.Emit(e)
	}
}

// closeIdle closes the sinks of jobs that have had no events for at least idle. Each holds files, so if many are
// open, as for a long queue, it also closes those of jobs without a worker's event.
func (s *jobSinks) closeIdle(now time.Time, idle time.Duration) {
	const maxOpen = 100
	for job, j := range s.open {
		isSurplus := len(s.open) > maxOpen && j.created && !j.hasWorker
		if now.Sub(j.lastEvent) >= idle || isSurplus {
			s.close(job, j)
			delete(s.open, job)
		}
	}
}

func (s *jobSinks) closeAll() {
	for job, j := range s.open {
		s.close(job, j)
	}
}

// close closes the sink of a job. The job's next event creates a new one.
func (s *jobSinks) close(job string, j *jobSink) {
	if c, ok := j.sink.(io.Closer); ok {
		if err := c.Close(); err != nil {
			s.log.Warn("error while recording a job's events", keyJob, job, keyError, err.Error())
		}
	}
	j.sink = nil
	j.created = false
	j.last = metrics.Origin{}
}
