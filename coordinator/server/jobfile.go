package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"mp/checkpoint"
	"mp/internal/atomicfile"
	"mp/job"
	"mp/metrics"
	"mp/protocol/mppb"
)

// WriteJob writes the run's specification, all of it or none.
func WriteJob(dir string, s job.Spec) error {
	text, err := s.YAML()
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, checkpoint.JobFile), text, 0o644)
}

// jobFile keeps the specification of a cluster's job in its run: as it was handed in and, once the job has started, with what the coordinator
// decided. It is a metrics.Sink.
type jobFile struct {
	dir   string
	about func() (*mppb.Job, error)
	whole bool // nothing in it changes any more

	open     bool     // the job was submitted without data, and leaves sizes to its workers
	resolved job.Spec // as they report it
}

// Emit looks whether the job has started. Where it cannot be written now, it is with the next event.
func (f *jobFile) Emit(e metrics.Event) {
	if e.Start != nil && f.open && json.Unmarshal(e.Start.Job, &f.resolved) == nil {
		f.whole = false
	}
	if f.whole {
		return
	}
	if j, err := f.about(); err == nil && j.Started != 0 {
		f.whole = f.write(j) == nil
	}
}

func (f *jobFile) write(j *mppb.Job) error {
	if j.Kind != "" { // an attack has no job file
		return nil
	}
	path := filepath.Join(f.dir, checkpoint.JobFile)
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s := NewJobInfo(j).Parsed
	if f.open = s.Unsized(); f.open {
		if f.resolved.ImageSize == "" && old != nil { // this coordinator was restarted
			f.resolved, _ = job.Resolve(job.RunFile(path, old))
		}
		if r := f.resolved; r.ImageSize != "" {
			s.ImageSize, s.ValSize, s.Scale, s.Interpolation = r.ImageSize, r.ValSize, r.Scale, r.Interpolation
		}
	}
	text, err := s.YAML()
	if err != nil {
		return err
	}
	if j.Decided != "" {
		text = append([]byte("# chosen when the job started: "+j.Decided+"\n"), text...)
	}
	if old != nil && j.Decided == "" && !f.open || bytes.Equal(old, text) { // it is as it was submitted
		return nil
	}
	return atomicfile.Write(path, text, 0o644)
}
