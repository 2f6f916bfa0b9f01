package coordinator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"

	"mp/checkpoint"
	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/metrics"
)

// A state that was restored from a backup is usually older than the run directories. A new leader records their checkpoints before it
// schedules anything, so that jobs continue from them instead of overwriting them.

// progressOf is how far a job's recorded checkpoints have come.
func progressOf(j *membership.Job) (p checkpoint.Progress) {
	for _, saved := range j.Checkpoints {
		p.Add(int(saved.Update), saved.Best)
	}
	return p
}

// isAhead reports whether this node's directory of an unfinished job has newer checkpoints than the state records.
func (c *Coordinator) isAhead(job string) bool {
	directory, recorded := "", checkpoint.Progress{}
	c.fsm.read(func(s *membership.State) {
		if j := s.Job(job); j != nil && !j.State.Ended() {
			directory, recorded = j.Directory, progressOf(j)
		}
	})
	if c.cfg.Embedded || directory == "" {
		return false
	}
	return checkpoint.ReadProgress(filepath.Join(c.cfg.RunsDir, directory)).AheadOf(recorded) && c.guardRun(directory, false) == nil
}

// adoptRuns records the checkpoints of every run directory that is ahead of the state.
func (r *leaderLoop) adoptRuns(ctx context.Context) {
	for _, j := range r.c.Jobs() {
		if !r.c.isAhead(j.Id) {
			continue
		}
		adopt, err := r.c.describeRun(j.Id, j.Directory, j.Open)
		if err == nil {
			var result membership.Result
			result, err = r.propose(ctx, membership.Command{Adopt: adopt})
			err = errors.Join(err, result.Err)
		}
		if err != nil {
			r.c.log.Warn("cannot use the newer checkpoints in a run directory; the job resumes from its recorded ones", "job", j.Id, "error", err)
		}
	}
}

// describeRun lists the valid checkpoints in a run directory, and the choices with which they were computed.
func (c *Coordinator) describeRun(job, directory string, open []string) (*membership.Adopt, error) {
	dir := filepath.Join(c.cfg.RunsDir, directory)
	valid, err := checkpoint.ListValid(dir)
	if err != nil {
		return nil, err
	}
	if len(valid) == 0 {
		return nil, fmt.Errorf("%s has no valid checkpoint", dir)
	}
	adopt := &membership.Adopt{Job: job, Node: c.cfg.ID}
	var paths []string
	for _, one := range valid {
		saved := membership.Saved{Name: one.Name, Update: uint64(one.Meta.Step), Time: one.Time.UnixNano(), Best: !one.Resumable}
		for _, name := range one.Files {
			saved.Files = append(saved.Files, path.Join(checkpoint.CheckpointsFolder, one.Name, name))
		}
		adopt.Checkpoints, paths = append(adopt.Checkpoints, saved), append(paths, saved.Files...)
	}
	for _, p := range append(paths, files.LatestPointer, files.BestPointer) {
		size, sum, err := c.files.Digest(directory, p)
		if err == nil {
			adopt.Files = append(adopt.Files, membership.FileState{Path: p, Size: uint64(size), SHA256: sum})
		} else if !isPointer(p) {
			return nil, err
		}
	}
	var options map[string]json.RawMessage
	if err := json.Unmarshal(valid[0].Meta.Job, &options); err != nil {
		return nil, fmt.Errorf("read the options of checkpoint %s: %w", valid[0].Name, err)
	}
	adopt.Options = map[string]json.RawMessage{}
	for name, value := range options {
		if slices.Contains(open, name) {
			adopt.Options[name] = value
		}
	}
	if err := json.Unmarshal(options["shards"], &adopt.Shards); err != nil {
		return nil, fmt.Errorf("read the shards of checkpoint %s: %w", valid[0].Name, err)
	}
	if start := metrics.LastStart(dir); start != nil {
		adopt.Data = membership.Dataset{TrainSHA256: start.TrainSHA256, ValSHA256: start.ValSHA256}
		adopt.Binding = membership.Binding{Arithmetic: start.Arithmetic, Versions: start.Versions}
	}
	return adopt, nil
}
