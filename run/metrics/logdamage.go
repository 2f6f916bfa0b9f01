package metrics

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"unicode/utf8"

	"mp/internal/atomicfile"
	"mp/internal/perm"
	"mp/internal/rundir"
)

// watchedFile is an open log that notices when it is deleted, replaced, truncated or overwritten. Other processes may append to it.
type watchedFile struct {
	*os.File
	known fs.FileInfo // after the last write or check; nil before
}

// check returns an error if the file's earlier content may have changed.
func (f *watchedFile) check() error {
	now, err := os.Stat(f.Name())
	if err != nil {
		return err
	}
	if old := f.known; old != nil {
		isOverwritten := now.Size() == old.Size() && !now.ModTime().Equal(old.ModTime())
		if !os.SameFile(old, now) || now.Size() < old.Size() || isOverwritten {
			return fmt.Errorf("%s has changed on the disk", f.Name())
		}
	}
	f.known = now
	return nil
}

// Replicate prepares j for a caller that merges the events of several replicas, and drops duplicates itself. j then
// accepts events in any order, and fails once a file is damaged, so that the caller reopens and completes it.
func (j *JSONL) Replicate() {
	j.watched = []*watchedFile{{File: j.metrics}, {File: j.events}}
	j.checkFiles()
}

func (j *JSONL) checkFiles() {
	for _, f := range j.watched {
		err := f.check()
		j.err = cmp.Or(j.err, err)
	}
}

// maxRescuedBytes is how much of a log's end ReadUnlinked returns. The replicas have had time to read the rest.
const maxRescuedBytes = 1 << 20

// ReadUnlinked returns the last events in the logs of a replicating j that were deleted or replaced while open.
func (j *JSONL) ReadUnlinked() (events []Event) {
	for _, f := range j.watched {
		open, err := f.Stat()
		if err != nil {
			continue
		}
		if named, err := os.Stat(f.Name()); err == nil && os.SameFile(open, named) {
			continue
		}
		end := io.NewSectionReader(f, max(open.Size()-maxRescuedBytes, 0), maxRescuedBytes)
		events = slices.AppendSeq(events, NewLines(end).Events())
	}
	return events
}

// DropCorruptLines removes the lines that are not JSON from the logs in dir, which must not be open for writing.
func DropCorruptLines(dir string) (dropped int, err error) {
	for _, name := range rundir.LogFiles() {
		path := filepath.Join(dir, name)
		n, err := copyValidLines(io.Discard, path)
		if n > 0 {
			err = atomicfile.Replace(path, perm.File, func(w io.Writer) error {
				_, err := copyValidLines(w, path)
				return err
			})
		}
		dropped += n
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return dropped, err
		}
	}
	return dropped, nil
}

func copyValidLines(w io.Writer, path string) (skipped int, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	for lines := NewLines(f); ; {
		line, err := lines.Next()
		if line == nil {
			return skipped, err
		}
		if !utf8.Valid(line) || !json.Valid(line) {
			skipped++
		} else if _, err := w.Write(append(line, '\n')); err != nil {
			return skipped, err
		}
	}
}
