package launch

import (
	"fmt"

	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
)

// locateNamedRuns is the layer that replaces the names of runs in job files by their paths, as commands do for flags.
func (r resolver) locateNamedRuns(s *job.Spec) (err error) {
	if r.findRun == nil || len(r.jobFiles) == 0 {
		return nil
	}
	for _, option := range []struct {
		name  string
		value *string
	}{{"init", &s.Init}, {"resume", &s.Resume}, {"teacher", &s.Teacher}} {
		if *option.value == "" || r.flags.Set[option.name] {
			continue
		}
		if *option.value, err = r.findRun(option.name, *option.value); err != nil {
			return fmt.Errorf("%s in the job file: %w", option.name, err)
		}
	}

	if !r.flags.Set["init"] && !r.isGrid && !r.hasRunFile() {
		s.Init, err = SelectInit(s.Init)
	}
	return err
}

// SelectInit returns the best checkpoint if path is a run, and otherwise path. A run that stays in a job, as in
// those of grids and of earlier releases, stands for its last checkpoint.
func SelectInit(path string) (string, error) {
	if path == "" || !rundir.Is(path) {
		return path, nil
	}
	selected, err := checkpoint.Select(path, "", checkpoint.WeightsBest)
	if err != nil {
		return "", fmt.Errorf("--init: %w", err)
	}
	return selected.Path, nil
}
