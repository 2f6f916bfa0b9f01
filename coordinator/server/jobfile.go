package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"mp/checkpoint"
	"mp/internal/whole"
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
	return whole.Write(filepath.Join(dir, checkpoint.JobFile), text, 0o644)
}

// jobFile keeps the specification of a cluster's job in its run: as it was handed in and, once the job has started, with what the coordinator
// decided. It is a metrics.Sink.
type jobFile struct {
	dir   string
	about func() (*mppb.Job, error)
	whole bool // the coordinator has decided its part
	sized bool // and no size is auto
}

// Emit looks whether the job has started. Where it cannot be written now, it is with the next event.
func (f *jobFile) Emit(e metrics.Event) {
	if f.whole {
		if !f.sized && (e.Kind == metrics.KindEpoch || e.Kind == metrics.KindValidation || e.Kind == metrics.KindSummary) {
			f.sized = f.resolveSizes() == nil
		}
		return
	}
	if j, err := f.about(); err == nil && j.Started != 0 {
		f.whole = f.write(j) == nil
	}
}

// resolveSizes records the sizes that the workers took from their images, for a job that was submitted without data. It fails until
// there is a checkpoint, which has them.
func (f *jobFile) resolveSizes() error {
	path := filepath.Join(f.dir, checkpoint.JobFile)
	text, err := os.ReadFile(path)
	if err != nil || !bytes.Contains(text, []byte("\nval-size: auto\n")) && !bytes.Contains(text, []byte("\nimage-size: auto\n")) {
		return err
	}
	last, err := checkpoint.Newest(f.dir)
	if err != nil {
		return err
	}
	var resolved job.Spec
	if err := json.Unmarshal(last.Job, &resolved); err != nil {
		return err
	}
	s, err := job.Resolve(job.RunFile(path, text))
	if err != nil {
		return err
	}
	s.ImageSize, s.ValSize, s.Scale, s.Interpolation = resolved.ImageSize, resolved.ValSize, resolved.Scale, resolved.Interpolation
	body, err := s.YAML()
	if err != nil {
		return err
	}
	comment := text[:bytes.Index(text, []byte("\ndata:"))+1]
	return whole.Write(path, append(comment, body...), 0o644)
}

func (f *jobFile) write(j *mppb.Job) error {
	text, err := NewJobInfo(j).Parsed.YAML()
	if err != nil {
		return err
	}
	if j.Decided != "" {
		text = append([]byte("# chosen when the job began: "+j.Decided+"\n"), text...)
	}
	path := filepath.Join(f.dir, checkpoint.JobFile)
	switch old, err := os.ReadFile(path); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case j.Decided == "" || bytes.Equal(old, text): // it is as it was handed in
		return nil
	}
	return whole.Write(path, text, 0o644)
}
