package tensorboard

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"mp/internal/glob"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/run/metrics"
)

// eventLog is one writer's event files in one TensorBoard run. TensorBoard reads all files of a
// directory in name order, and follows them as they grow.
type eventLog struct {
	dir, writer string
	file        *os.File                 // nil until the first write
	last        metrics.Origin           // of the newest record that has an origin
	lastUpdate  map[string]int           // update of the newest record, by time series
	newest      map[string]metrics.Event // time and origin of that record
	late        []record                 // see insertLate
}

// formatSource encodes an event's origin and time series. The result is stored as the record's source
// (tfEvent.writer), so that the event file itself has all the state needed for deduplication.
func formatSource(o *metrics.Origin, series string) string {
	if o == nil {
		o = &metrics.Origin{}
	}
	return strings.Join([]string{"mp", strconv.FormatInt(o.Stream.UnixNano(), 10), strconv.FormatUint(o.Sequence, 10), series}, " ")
}

// parseSource is the inverse of formatSource. ok is false for records of other programs.
func parseSource(text string) (o metrics.Origin, series string, ok bool) {
	parts := strings.SplitN(text, " ", 4)
	if len(parts) != 4 || parts[0] != "mp" {
		return o, "", false
	}
	nano, err := strconv.ParseInt(parts[1], 10, 64)
	if err != nil {
		return o, "", false
	}
	o.Stream = time.Unix(0, nano)
	o.Sequence, err = strconv.ParseUint(parts[2], 10, 64)
	return o, parts[3], err == nil
}

// fileName returns the path of the event file that starts at a Unix time. These names sort
// chronologically.
func (l *eventLog) fileName(second int64) string {
	return filepath.Join(l.dir, fmt.Sprintf("events.out.tfevents.%010d.%s", second, l.writer))
}

// listFiles returns the writer's files, oldest first.
func (l *eventLog) listFiles() ([]string, error) {
	files, err := glob.In(l.dir, "events.out.tfevents.*."+glob.Quote(l.writer))
	if err != nil {
		return nil, fmt.Errorf("find TensorBoard event files: %w", err)
	}
	slices.Sort(files)
	return files, nil
}

// openLog reads the writer's existing files and opens the newest one for appending. It truncates
// an incomplete last record. If the file is otherwise corrupt, it is left unchanged, and the next
// write starts a new file.
func openLog(dir, writer string) (*eventLog, error) {
	l := &eventLog{dir: dir, writer: writer, lastUpdate: map[string]int{}, newest: map[string]metrics.Event{}}
	files, err := l.listFiles()
	if err != nil {
		return nil, err
	}

	for i, path := range files {
		f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
		if err != nil {
			return nil, fmt.Errorf("open a TensorBoard event file: %w", err)
		}
		validBytes, err := readRecords(f, l.loadRecord)
		if err == nil && i == len(files)-1 {
			if err = f.Truncate(validBytes); err == nil {
				l.file = f
				break
			}
		}
		err = errors.Join(err, f.Close())
		if err != nil && !errors.Is(err, errCorrupt) {
			return nil, fmt.Errorf("append to %s: %w", path, err)
		}
	}
	return l, nil
}

// loadRecord updates the deduplication state from an existing record.
func (l *eventLog) loadRecord(record []byte) error {
	m, err := decodeEvent(record)
	if err != nil {
		return fmt.Errorf("%w: %w", errCorrupt, err)
	}
	if m.restart {
		l.rollBack(m.step)
	}
	if origin, series, ok := parseSource(m.writer); ok {
		if origin.Sequence > 0 && !l.hasPassed(&origin) {
			l.last = origin
		}
		l.lastUpdate[series] = m.step
		l.newest[series] = metrics.Event{Time: m.time, Origin: &origin}
	}
	return nil
}

// hasPassed reports whether a record at or after o in the same stream has been written.
func (l *eventLog) hasPassed(o *metrics.Origin) bool {
	return o != nil && o.Stream.Equal(l.last.Stream) && o.Sequence <= l.last.Sequence
}

// rollBack forgets the records at update and later, so that they can be written again.
func (l *eventLog) rollBack(update int) {
	for series, last := range l.lastUpdate {
		l.lastUpdate[series] = min(last, update-1)
	}
}

// write appends the values of e in item, unless they are duplicates. After a rollback it first writes a restart
// marker, which makes TensorBoard discard the data from that update on.
func (l *eventLog) write(e metrics.Event, item entry) error {
	if len(item.values) == 0 {
		return nil
	}
	encoded := tfEvent{time: e.Time, step: item.update, writer: formatSource(e.Origin, item.timeSeries), values: item.values}.encode()
	last, hasSeries := l.lastUpdate[item.timeSeries]
	goesBack := hasSeries && item.timeSeries != "" && item.update <= last
	isLate := goesBack && e.Precedes(l.newest[item.timeSeries])
	if isLate || l.hasPassed(e.Origin) {
		if item.timeSeries != "" {
			l.late = append(l.late, record{position{item.timeSeries, item.update}, encoded})
		}
		return nil
	}

	if goesBack {
		// Only a repeated step or validation marks a rollback.
		if !item.signalsRollback() { // a recomputed update is bit-identical; see worker/DESIGN.md
			return nil
		}
		if err := l.append(tfEvent{time: e.Time, step: item.update, restart: true}.encode()); err != nil {
			return err
		}
		l.rollBack(item.update)
	}

	if err := l.append(encoded); err != nil {
		return err
	}
	l.newest[item.timeSeries] = metrics.Event{Time: e.Time, Origin: e.Origin}
	l.lastUpdate[item.timeSeries] = item.update
	if e.Origin != nil {
		l.last = *e.Origin
	}
	return nil
}

// append writes one record with a single system call.
func (l *eventLog) append(encoded []byte) error {
	if l.file == nil {
		m, _ := decodeEvent(encoded) // it was encoded or validated before
		if err := l.create(m.time); err != nil {
			return err
		}
	}
	_, err := l.file.Write(encodeRecord(encoded))
	return err
}

// create starts a new file that is named after the Unix time of its first event, or the next unused
// second.
func (l *eventLog) create(at time.Time) error {
	if err := rundir.MkdirAll(l.dir); err != nil {
		return err
	}
	for second := at.Unix(); ; second++ {
		f, err := os.OpenFile(l.fileName(second), os.O_WRONLY|os.O_APPEND|os.O_CREATE|os.O_EXCL, perm.File)
		if errors.Is(err, os.ErrExist) {
			continue
		}
		if err != nil {
			return err
		}
		l.file = f
		_, err = f.Write(encodeRecord(tfEvent{time: at}.encode()))
		return err
	}
}

func (l *eventLog) close() error {
	if l.file == nil {
		return nil
	}
	return errors.Join(l.file.Sync(), l.file.Close())
}
