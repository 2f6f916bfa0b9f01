package web

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"mp/metrics"
)

// cursor is a place in a run's two files: everything before has been read.
type cursor struct {
	metrics, events int64
}

func (c cursor) String() string { return fmt.Sprintf("%d.%d", c.metrics, c.events) }

// parseCursor reads what String writes; the empty word is the begin.
func parseCursor(word string) (cursor, error) {
	if word == "" {
		return cursor{}, nil
	}
	m, e, ok := strings.Cut(word, ".")
	a, err := strconv.ParseInt(m, 10, 63)
	b, err2 := strconv.ParseInt(e, 10, 63)
	if !ok || err != nil || err2 != nil || a < 0 || b < 0 {
		return cursor{}, fmt.Errorf("invalid cursor %q: expected two byte offsets separated by a dot", word)
	}
	return cursor{a, b}, nil
}

// tail reads complete lines of a file from an offset on.
type tail struct {
	*metrics.Lines
	file *os.File // nil: there is none yet
}

// openTail opens a file of a run at an offset. A file that is missing has no lines. short is true when the file ends before
// the offset: it is not the one that the offset was of.
func openTail(dir *os.Root, name string, at int64) (t *tail, short bool, err error) {
	f, err := dir.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return newTail(strings.NewReader(""), nil, at), at > 0, nil
	}
	if err != nil {
		return nil, false, err
	}
	info, err := f.Stat()
	switch {
	case err == nil && !info.Mode().IsRegular():
		err = fmt.Errorf("%s is not a regular file", name)
	case err == nil && info.Size() < at:
		f.Close()
		return nil, true, nil
	case err == nil:
		_, err = f.Seek(at, io.SeekStart)
	}
	if err != nil {
		f.Close()
		return nil, false, err
	}
	return newTail(f, f, at), false, nil
}

func newTail(r io.Reader, file *os.File, at int64) *tail {
	t := &tail{metrics.NewLines(r), file}
	t.Offset = at
	return t
}

func (t *tail) close() {
	if t != nil && t.file != nil {
		t.file.Close()
	}
}

// pair is a run's two files, read together.
type pair struct {
	metrics, events *tail
}

// openPair opens both at a cursor; moved says that they are not the files that the cursor was of.
func openPair(dir *os.Root, at cursor) (p pair, moved bool, err error) {
	var a, b bool
	if p.metrics, a, err = openTail(dir, metrics.MetricsFile, at.metrics); err != nil {
		return pair{}, false, fmt.Errorf("read metrics: %w", err)
	}
	if p.events, b, err = openTail(dir, metrics.EventsFile, at.events); err != nil {
		p.close()
		return pair{}, false, fmt.Errorf("read events: %w", err)
	}
	if a || b {
		p.close()
		return pair{}, true, nil
	}
	return p, false, nil
}

func (p pair) cursor() cursor { return cursor{p.metrics.Offset, p.events.Offset} }

func (p pair) close() {
	p.metrics.close()
	p.events.close()
}
