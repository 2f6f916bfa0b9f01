package launch

import (
	"fmt"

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
	return nil
}
