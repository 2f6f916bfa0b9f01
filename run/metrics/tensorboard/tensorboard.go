// Package tensorboard writes a run's events as TensorBoard event files: scalars, images and
// histograms. Training and validation are two TensorBoard runs that share their charts. The package
// defines the tags, and must not depend on TensorFlow or on the training code. Start reading at
// Sink; values.go maps events to summaries, log.go resumes a file after a crash, and event.go and
// record.go implement the file format.
//
// A record is one TFRecord of an event file, and an origin is an event's position in the NATS stream. A time
// series is the records of one kind, such as steps or validations, whose updates increase unless the run rolls
// back. A writer is one Sink, whose name ends its file names.
package tensorboard

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"path/filepath"

	"mp/run/metrics"
)

// Config configures a Sink.
type Config struct {
	Dir  string // TensorBoard's log directory; created on the first event
	Name string // file name suffix, unique among the writers of a run; letters, digits and dashes
}

// Validate returns an error if c is invalid.
func (c Config) Validate() error {
	if c.Dir == "" || c.Name == "" || filepath.Base(c.Name) != c.Name {
		return fmt.Errorf("write TensorBoard events: invalid directory %q or writer name %q", c.Dir, c.Name)
	}
	return nil
}

// Sink is a metrics.Sink that writes TensorBoard event files. Like metrics.JSONL, it writes each
// event without buffering, except for late ones (see Flush), and drops duplicates. If a run rolls back to an
// earlier update, the sink writes a restart marker, which makes TensorBoard discard the later data.
type Sink struct {
	logs    map[string]*eventLog // by TensorBoard run
	goodput metrics.GoodputTracker
	updates metrics.UpdateOffset // keeps TensorBoard's steps increasing when a new batch size renumbers the updates
	start   *metrics.Start       // the latest; may be nil
	err     error                // the first error; nothing is written after it
}

// New returns a Sink that appends to the files in c.Dir, or creates them on the first event. It
// removes a last TFRecord that a crash has truncated. history holds the run's earlier events, which
// count towards goodput, and are written if the files are missing, as after a fetch of a running job. It may be nil.
func New(c Config, history iter.Seq[metrics.Event]) (*Sink, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}

	s := &Sink{logs: map[string]*eventLog{}}
	for _, run := range []string{hparamsRun, trainRun, valRun} {
		l, err := openLog(filepath.Join(c.Dir, run), c.Name)
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
		s.logs[run] = l
	}

	if history == nil {
		return s, nil
	}
	hasCurves := len(s.logs[trainRun].lastUpdate)+len(s.logs[valRun].lastUpdate) > 0
	for e := range history {
		if hasCurves || e.SampleImage != nil { // the logs lack its pixels
			s.track(e)
		} else {
			s.Emit(e)
		}
	}
	return s, nil
}

// track updates the state that the summaries of later events depend on.
func (s *Sink) track(e metrics.Event) {
	s.goodput.Add(e)
	s.updates.Add(e)
	s.start = cmp.Or(e.Start, s.start)
}

// Emit writes the summaries of e, if it has any.
func (s *Sink) Emit(e metrics.Event) {
	if s.err != nil {
		return
	}
	s.track(e)

	entries, err := s.entries(e) // the summary values of e, by TensorBoard run
	for i := 0; err == nil && i < len(entries); i++ {
		entries[i].update = s.updates.Step(entries[i].update) // TensorBoard discards the steps that it sees again
		err = s.logs[entries[i].run].write(e, entries[i])
	}
	if err != nil {
		s.err = fmt.Errorf("write TensorBoard events: %w", err)
	}
}

// Flush writes the events that arrived after newer ones. Call it after a batch of those, because it repeats the
// later records.
func (s *Sink) Flush() {
	for _, l := range s.logs {
		if s.err != nil {
			return
		}
		if err := l.insertLate(); err != nil {
			s.err = fmt.Errorf("write TensorBoard events: %w", err)
		}
	}
}

// Err returns the first error since New. The event that caused it and all later ones may be lost.
func (s *Sink) Err() error { return s.err }

// Close flushes, syncs and closes the files, and returns any error since New.
func (s *Sink) Close() error {
	s.Flush()
	errs := []error{s.err}
	for _, run := range []string{hparamsRun, trainRun, valRun} {
		if l := s.logs[run]; l != nil {
			errs = append(errs, l.close())
		}
	}
	return errors.Join(errs...)
}
