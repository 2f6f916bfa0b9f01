package cmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/data"
	"mp/job"
	"mp/model/optim"
)

// resumeAuto is the word of --resume for the newest unfinished run of the same job.
const resumeAuto = "auto"

// earlier is the run that goes on, as its job.yaml has it.
type earlier struct {
	spec job.Spec
	from job.Spec // what it began from: --init or --resume, with files that came with the job where they lie now
}

// readEarlier reads the job of a run's directory and returns, for jobFlags.resolve, what goes on of it: all but its beginning. Other
// epochs than it has stretch its schedule.
func (j *jobFlags) readEarlier(dir string) (earlier, []job.Layer, error) {
	path := filepath.Join(dir, checkpoint.JobFile)
	content, err := readJobFile(path)
	if err != nil {
		return earlier{}, nil, err
	}
	file := job.RunFile(path, content)
	if len(bytes.Trim(content, "\x00\n")) == 0 { // the power failed
		if file, err = jobOfCheckpoint(dir); err != nil {
			return earlier{}, nil, fmt.Errorf("%w: %s is empty, and no checkpoint says what the job was (%w): copy the job.yaml of another run of the same job", job.ErrConfig, path, err)
		}
	}
	var e earlier
	if e.spec, err = job.Resolve(file); err != nil {
		return earlier{}, nil, err
	}
	if samePath(e.spec.Resume, dir) { // as versions before this one wrote it
		e.spec.Resume = ""
	}
	e.from = e.spec
	if err := inputsBeside(path)(&e.from); err != nil {
		return earlier{}, nil, err
	}
	said, err := j.said()
	if err != nil {
		return earlier{}, nil, err
	}
	if job.Exported(e.spec.Model) && e.spec.Graph == "" { // it was too long for a cluster's job
		var last job.Spec
		known, err := jobOfCheckpoint(dir)
		if err == nil {
			err = known(&last)
		}
		if err != nil {
			return earlier{}, nil, fmt.Errorf("%w: the run's network %s is in its checkpoints, and none can be read: %w", job.ErrConfig, e.spec.Model, err)
		}
		e.spec.Graph, e.from.Graph = last.Graph, last.Graph
	}
	goesOn := func(s *job.Spec) error {
		s.Graph = e.spec.Graph
		s.Init, s.InitPartial, s.Resume = "", false, ""
		if said.Epochs == 0 {
			return nil
		}
		longer, err := s.Stretched(said.Epochs)
		*s = longer
		return err
	}
	return e, []job.Layer{file, goesOn}, nil
}

// jobOfCheckpoint is the job as the run's newest checkpoint knows it.
func jobOfCheckpoint(dir string) (job.Layer, error) {
	last, err := checkpoint.Newest(dir)
	if err != nil {
		return nil, err
	}
	var s job.Spec
	if err := json.Unmarshal(last.Job, &s); err != nil {
		return nil, err
	}
	return func(to *job.Spec) error { *to = s; return nil }, nil
}

// startOf makes a job begin as another one did.
func startOf(s *job.Spec, other job.Spec) {
	s.Init, s.InitPartial, s.Resume = other.Init, other.InitPartial, other.Resume
}

// unfinished finds, in a folder of runs, the one that was begun or resumed last of those that compute the job that the flags describe and have
// not come to its end; empty: there is none.
func (j *jobFlags) unfinished(dataDir, runs string) (string, error) {
	wanted, err := j.resolve(dataDir)
	if err != nil {
		return "", err
	}
	said, err := j.said()
	if err != nil {
		return "", err
	}
	entries, err := os.ReadDir(runs)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("look for a run to resume: %w", err)
	}
	newest, at := "", time.Time{}
	for _, e := range entries {
		dir := filepath.Join(runs, e.Name())
		info, err := os.Stat(filepath.Join(dir, checkpoint.JobFile))
		if err != nil || info.ModTime().Before(at) {
			continue // no run, or not the newest
		}
		content, err := readJobFile(filepath.Join(dir, checkpoint.JobFile))
		if err != nil {
			continue
		}
		if was, err := job.Resolve(job.RunFile(dir, content)); err == nil && sameJob(was, wanted, said) && !isOver(dir, was) {
			newest, at = dir, info.ModTime()
		}
	}
	return newest, nil
}

// sameJob says whether a run computes what is wanted. What the command line leaves to the machine is the run's own matter: it may go on on
// another one.
func sameJob(was, wanted, said job.Spec) bool {
	machine := []string{"device", "precision", "channels-last", "layers", "shards", "threads", "adv-watch-images"} // the last follows from the images
	for _, o := range job.Options() {
		a, b := o.Value(was), o.Value(wanted)
		switch {
		case slices.Contains(machine, o.Name) && o.Value(said) == o.Value(job.Spec{}):
		case o.Name == "resume", o.Name == "init" && was.Resume != "": // a run that was resumed by an earlier version does not know how it began
		case o.Name == "data", o.Name == "init":
			if !samePath(a, b) {
				return false
			}
		case a != b:
			return false
		}
	}
	return true
}

// samePath says whether two paths, which may be empty, name one place.
func samePath(a, b string) bool {
	if a == "" || b == "" {
		return a == b
	}
	here, err := filepath.Abs(a)
	there, err2 := filepath.Abs(b)
	return err == nil && err2 == nil && here == there
}

// isOver says whether a run has come to its end.
func isOver(dir string, s job.Spec) bool {
	last, err := checkpoint.Newest(dir)
	return err == nil && (last.Epoch >= s.Epochs || s.EarlyStop > 0 && last.BestEpoch > 0 && last.Epoch-last.BestEpoch >= s.EarlyStop)
}

// stretches says what other epochs than it had mean for a run that goes on.
func stretches(dir string, before, now job.Spec, train *data.Pack) (string, error) {
	last, err := checkpoint.Newest(dir)
	if err != nil || before.Epochs == now.Epochs {
		return "", nil // it begins once more, or nothing changes
	}
	sampler, err := samplerOf(now, train)
	if err != nil {
		return "", err
	}
	after, err := optim.NewSchedule(now.Schedule, now.LR, now.Warmup, now.Epochs, sampler.Steps()*now.Replays())
	if err != nil || last.Step >= now.Epochs*sampler.Steps() {
		return "", err // resuming it says why it cannot
	}
	text := fmt.Sprintf("%d epochs instead of %d: the learning rate goes on at %.3g, after %.3g in the last update", now.Epochs, before.Epochs, after.Rate(last.Step*now.Replays()), last.LR)
	if before.ImageSize != now.ImageSize {
		text += fmt.Sprintf("; the sizes of images by epoch are %s instead of %s", now.ImageSize, before.ImageSize)
	}
	return text, nil
}

// samplerOf draws a job's batches.
func samplerOf(s job.Spec, train *data.Pack) (*data.Sampler, error) {
	held, err := cli.HeldOut(s, train)
	if err != nil {
		return nil, err
	}
	return data.NewSamplerWithout(held, s.Seed, train.Len(), s.BatchSize, false)
}
