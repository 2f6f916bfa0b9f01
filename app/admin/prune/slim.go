package prune

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"mp/internal/diskfull"
	"mp/internal/jobstate"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/stored"
)

// Finished is the name that selects all finished runs of this user for slimming.
const Finished = "finished"

// Slimming is what slimming removes from a run, in addition to the optimizer state of its last checkpoint.
type Slimming struct {
	Name        string   `json:"name"`
	Bytes       int64    `json:"freed_bytes"`
	Checkpoints []string `json:"removed_checkpoints"`
}

// planSlimming returns the runs that o.Slim selects and that have something to remove. It fails if a named one cannot be slimmed.
func (o RunOptions) planSlimming(runs []Run) (all []Slimming, err error) {
	selectsFinished := slices.Contains(o.Slim, Finished)
	for _, r := range runs {
		path := filepath.Join(o.Dir, r.Name)
		isNamed := slices.ContainsFunc(o.Slim, func(name string) bool { return name != Finished && filepath.Base(name) == r.Name })
		isSelected := selectsFinished && perm.IsOwn(path) && !run.IsLink(path)
		if !isNamed && !isSelected {
			continue
		}

		plan, err := PlanSlim(path)
		switch {
		case err != nil && isNamed:
			return nil, fmt.Errorf("%w: run %s cannot be slimmed: %w", job.ErrConfig, r.Name, err)
		case err == nil && plan.Bytes > 0:
			all = append(all, Slimming{Name: r.Name, Bytes: plan.Bytes, Checkpoints: append([]string{}, plan.Earlier...)})
		}
	}
	return all, nil
}

// PlanSlim returns what slimming removes from the run in dir, or why it must not be slimmed.
func PlanSlim(dir string) (checkpoint.SlimPlan, error) {
	if isActive(dir) {
		return checkpoint.SlimPlan{}, errors.New("it is still active")
	}
	if err := checkSlimmable(dir); err != nil {
		return checkpoint.SlimPlan{}, err
	}
	return checkpoint.PlanSlim(dir)
}

func checkSlimmable(dir string) error {
	if err := run.CheckOrigin(dir); err != nil {
		return err
	}
	checkpoints := filepath.Join(dir, rundir.CheckpointsFolder)
	switch {
	case isKeptByCoordinator(dir):
		return errors.New("a coordinator keeps it, and would report it as damaged; slim a copy from `mp jobs fetch`")
	case stored.ReadLoggedState(dir).State != jobstate.Done:
		return errors.New("it has not finished; resume or remove it")
	case !perm.CanWrite(checkpoints):
		return errors.New("you may not change " + checkpoints)
	}
	return nil
}

// slimRuns slims list.Slimmed, and updates the sizes in list. A run that fails does not stop the others.
func (o RunOptions) slimRuns(list *RunList) (failures error) {
	errs := make([]error, len(list.Slimmed))
	for i, s := range list.Slimmed {
		errs[i] = slimRun(filepath.Join(o.Dir, s.Name))
	}

	var slimmed []Slimming
	for i, s := range list.Slimmed {
		path := filepath.Join(o.Dir, s.Name)
		err := errs[i]
		if errors.Is(err, checkpoint.ErrNoRoomForEMA) || diskfull.Is(err) { // the other runs may have made room
			err = slimRun(path)
		}
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("slim run %s: %w", s.Name, err))
			continue
		}

		r := &list.Runs[slices.IndexFunc(list.Runs, func(r Run) bool { return r.Name == s.Name })]
		if after, err := measureRun(path); err == nil {
			s.Bytes = r.Bytes - after.Bytes
			r.Bytes = after.Bytes
		}
		r.IsSlimmed = true
		slimmed = append(slimmed, s)
	}
	list.Slimmed = slimmed
	return failures
}

// slimRun slims a run, unless it was resumed since it was selected.
func slimRun(dir string) error {
	lock, err := checkpoint.Lock(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := checkSlimmable(dir); err != nil {
		return err
	}
	return checkpoint.Slim(dir)
}
