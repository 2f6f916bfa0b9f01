package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"unicode/utf8"

	"mp/coordinator/membership"
	"mp/internal/atomicfile"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run"
	"mp/run/job"
	"mp/run/metrics"
)

// WriteJob atomically writes a run's job file, job.yaml.
func WriteJob(dir string, s job.Spec) error {
	text, err := s.YAML()
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, rundir.JobFile), text, perm.File)
}

// jobFile is a metrics.Sink that maintains the job file (job.yaml) of a cluster job. The file holds
// the submitted specification and, once the job has started, the options that the coordinator
// chose.
type jobFile struct {
	dir       string
	lookupJob func() (*mppb.Job, error)
	final     bool // the file will not change again
	isDerived bool // only coordinators write the file, unlike in mp train

	autoSize bool     // the job was submitted without data, so its workers choose the image sizes
	resolved job.Spec // the specification that the workers report
}

// Emit rewrites the file once the job has started. A failed write is retried at the next event. If
// the workers choose the image sizes, it takes them from their start event.
func (f *jobFile) Emit(e metrics.Event) {
	if e.View != nil || e.Message != nil {
		defer f.updateShardChanges()
	}
	if e.Start != nil && f.autoSize && json.Unmarshal(e.Start.Job, &f.resolved) == nil {
		f.final = false
	}
	if f.final {
		return
	}
	if j, err := f.lookupJob(); err == nil && j.Started != 0 {
		f.final = f.write(j) == nil
	}
}

// updateShardChanges copies the changes of --reshard-after to the file, and keeps its other options. Every change is
// followed by a view and by messages, so a failure is retried.
func (f *jobFile) updateShardChanges() {
	j, err := f.lookupJob()
	if err != nil || !bytes.Contains(j.Spec, []byte(membership.ShardChangesOption)) {
		return
	}
	s := NewJobInfo(j).Parsed
	stored, err := run.Spec(f.dir)
	// After a resume with other options, the file is that of another job at first.
	isSameJob := err == nil && stored.Shards == s.Shards && stored.SameBatches(s)
	if !isSameJob || s.ShardChanges == stored.ShardChanges {
		return
	}
	path := filepath.Join(f.dir, rundir.JobFile)
	if text, err := os.ReadFile(path); err == nil {
		line := regexp.MustCompile(`(?m)^` + membership.ShardChangesOption + `:.*\n`)
		text = fmt.Appendf(line.ReplaceAll(text, nil), "%s: %q\n", membership.ShardChangesOption, s.ShardChanges)
		_ = atomicfile.Write(path, text, perm.File)
	}
}

// write writes the job file for j, unless the existing one is up to date.
func (f *jobFile) write(j *mppb.Job) error {
	if j.Kind != "" { // an attack has no job file
		return nil
	}
	path := filepath.Join(f.dir, rundir.JobFile)
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s := NewJobInfo(j).Parsed
	f.autoSize = s.HasAutoSize()
	if f.autoSize {
		if f.resolved.ImageSize == "" && old != nil { // this coordinator was restarted
			f.resolved, _ = run.Spec(f.dir)
		}
		if r := f.resolved; r.ImageSize != "" {
			s.ImageSize = r.ImageSize
			s.ValSize = r.ValSize
			s.Scale = r.Scale
			s.Interpolation = r.Interpolation
		}
	}
	text, err := s.YAML()
	if err != nil {
		return err
	}
	if j.Decided != "" { // it describes the options that the coordinator chose
		text = append([]byte("# chosen when the job started: "+j.Decided+"\n"), text...)
	}
	looksDamaged := bytes.HasPrefix(text, old) || !utf8.Valid(old) || len(old) == len(text)
	isDamaged := f.isDerived && looksDamaged
	asSubmitted := old != nil && !isDamaged && j.Decided == "" && !f.autoSize
	if asSubmitted || bytes.Equal(old, text) {
		return nil
	}
	return atomicfile.Write(path, text, perm.File)
}
