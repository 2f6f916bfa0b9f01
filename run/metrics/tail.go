package metrics

import (
	"encoding/json"
	"errors"
	"hash/fnv"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"

	"mp/internal/rundir"
)

// Precedes reports whether e was logged before o. It prefers NATS sequence numbers, which unlike
// clocks never go back.
func (e Event) Precedes(o Event) bool {
	if e.Origin != nil && o.Origin != nil && e.Origin.Stream.Equal(o.Origin.Stream) {
		return e.Origin.Sequence < o.Origin.Sequence
	}
	return e.Time.Before(o.Time)
}

// Interleave yields the events of EventsFile and MetricsFile in the order in which they were logged.
func Interleave(events, metrics iter.Seq[Event]) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		next, stop := iter.Pull(events)
		defer stop()
		e, more := next()
		for m := range metrics {
			for ; more && !m.Precedes(e); e, more = next() {
				if !yield(e) {
					return
				}
			}
			if !yield(m) {
				return
			}
		}
		for more && yield(e) {
			e, more = next()
		}
	}
}

// Identity is a hash that is the same for every copy of an event, whichever NATS server and coordinator it passed through.
func (e Event) Identity() uint64 {
	// Stored copies may lack JobUID and the typed fields below, and a view's members are looked up in transit.
	e.Time = e.Time.UTC()
	e.Origin = nil
	e.JobUID = ""
	if e.View != nil {
		view := *e.View
		view.Members = nil
		view.Waiting = ""
		e.View = &view
	}
	if s := e.Message; s != nil {
		e.Message = &Message{Topic: s.Topic, Text: s.Text, Advice: s.Advice, Warning: s.Warning, Detail: s.Detail}
	}
	if e.SampleImage != nil {
		e.SampleImage = &SampleImage{File: e.SampleImage.File}
	}

	h := fnv.New64a()
	_ = json.NewEncoder(h).Encode(e) // an event that cannot be encoded is not stored either
	return h.Sum64()
}

// LastStart returns the newest start event in a run directory, or nil.
func LastStart(dir string) (last *Start) {
	f, err := os.Open(filepath.Join(dir, rundir.EventsFile))
	if err != nil { // an unreadable log has no start event
		return nil
	}
	defer f.Close()
	for e := range NewLines(f).Events() {
		if e.Start != nil {
			last = e.Start
		}
	}
	return last
}

// Tail reads the logs of a run directory as they grow.
type Tail struct {
	Dir     string
	offsets [2]int64       // bytes read of each of LogFiles
	files   [2]fs.FileInfo // at the last Read
}

// Read calls each with the events that are new since the last call, in the order in which they were logged. It
// skips invalid lines, and stops at the first error from each or from a file. The next call continues with the
// first event that each has not accepted, or starts over in a file that was truncated or replaced.
func (t *Tail) Read(each func(Event) error) error {
	lines := [2]*Lines{{}, {}}
	for i, name := range rundir.LogFiles() {
		f, err := os.Open(filepath.Join(t.Dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		defer f.Close()

		info, err := f.Stat()
		if err != nil {
			return err
		}
		if isReplaced := t.files[i] != nil && !os.SameFile(t.files[i], info); isReplaced || info.Size() < t.offsets[i] {
			t.offsets[i] = 0
		}
		t.files[i] = info
		if info.Size() > t.offsets[i] {
			lines[i] = NewLines(io.NewSectionReader(f, t.offsets[i], info.Size()-t.offsets[i]))
		}
	}

	for e := range Interleave(trackOffset(lines[0], &t.offsets[0]), trackOffset(lines[1], &t.offsets[1])) {
		if lines[0].Err != nil || lines[1].Err != nil {
			break // the unread events of that file may precede e
		}
		if err := each(e); err != nil {
			return err
		}
	}
	return errors.Join(lines[0].Err, lines[1].Err)
}

// Events is Read as an iterator. It ends at a read error.
func (t *Tail) Events() iter.Seq[Event] {
	return func(yield func(Event) bool) {
		_ = t.Read(func(e Event) error {
			if !yield(e) {
				return io.EOF
			}
			return nil
		})
	}
}

// trackOffset yields the events of l, and advances offset past an event only once the next is requested, because
// Interleave reads ahead.
func trackOffset(l *Lines, offset *int64) iter.Seq[Event] {
	return func(yield func(Event) bool) {
		start := *offset
		for e := range l.Events() {
			if !yield(e) {
				return
			}
			*offset = start + l.Offset
		}
		*offset = start + l.Offset
	}
}
