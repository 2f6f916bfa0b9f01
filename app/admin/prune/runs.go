package prune

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"mp/coordinator/files"
	"mp/internal/fspath"
	"mp/internal/jobstate"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/experiment"
	"mp/run/job"
	"mp/run/stored"
)

// RunOptions select runs in a local directory.
type RunOptions struct {
	Dir       string
	Names     []string      // runs to remove; only the last element of a path counts
	OlderThan time.Duration // also remove the runs that were not modified for this long; 0: none
	Slim      []string      // runs to slim, or Finished
	Delete    bool          // false: a dry run

	OnNotARun      func(path string)                 // reports an entry of Dir that is not a run
	OnIncompatible func(path string, err error)      // reports a run that this version cannot read, or may not remove
	OnUserFiles    func(path string, files []string) // reports what stays of a selected run, before anything is deleted
	OnRemove       func(path string)                 // called before a run is deleted; may be nil
}

// Run is a run directory.
type Run struct {
	Name      string    `json:"name"`
	State     string    `json:"state"` // see stored.Run
	Model     string    `json:"model,omitempty"`
	Epochs    int       `json:"epochs"` // completed, according to the newest checkpoint
	BestTop1  float64   `json:"best_top1"`
	Bytes     int64     `json:"bytes"`
	Modified  time.Time `json:"changed"`
	InUse     bool      `json:"in_use"` // training, or stopped very recently
	IsSlimmed bool      `json:"slimmed,omitempty"`
	UserFiles []string  `json:"user_files,omitempty"` // of a removed run: the entries that are kept

	experiment.Summary
}

// RunList lists the runs of a directory, newest first.
type RunList struct {
	Dir     string `json:"dir"`
	Runs    []Run  `json:"runs"`    // kept
	Removed []Run  `json:"removed"` // in a dry run, those that would be

	Slimmed []Slimming `json:"slimmed,omitempty"` // of Runs; in a dry run, those that would be
}

// Runs lists the runs of a directory and, if o.Delete is set, removes or slims the selected ones. It fails
// if a named run is unknown, active or not provably mp's.
func Runs(o RunOptions) (RunList, error) {
	all, err := o.listRuns()
	if err != nil {
		return RunList{}, err
	}

	slimmedNames := slices.DeleteFunc(slices.Clone(o.Slim), func(name string) bool { return name == Finished })
	for _, name := range slices.Concat(o.Names, slimmedNames) {
		if !slices.ContainsFunc(all, func(r Run) bool { return r.Name == filepath.Base(name) }) {
			return RunList{}, o.newUnlistedError(name)
		}
	}

	result := RunList{Dir: o.Dir, Runs: []Run{}, Removed: []Run{}}
	for _, r := range all {
		path := filepath.Join(o.Dir, r.Name)
		named := slices.ContainsFunc(o.Names, func(name string) bool { return filepath.Base(name) == r.Name })
		expired := o.OlderThan > 0 && !r.InUse && time.Since(r.Modified) > o.OlderThan && !run.IsLink(path)
		if !named && !expired {
			result.Runs = append(result.Runs, r)
			continue
		}

		err := run.CheckOrigin(path)
		mayRemove := run.IsLink(path) || perm.CanRemoveAll(path)
		switch {
		case named && !mayRemove:
			return RunList{}, fmt.Errorf("%w: run %s was not removed: you may not change all its files", job.ErrConfig, r.Name)
		case !mayRemove:
			o.OnIncompatible(path, fs.ErrPermission)
			result.Runs = append(result.Runs, r)
		case !named && isKeptByCoordinator(path):
			o.OnIncompatible(path, errors.New("a coordinator keeps it; use `mp jobs remove`, or --remove if that cluster is gone"))
			result.Runs = append(result.Runs, r)
		case named && r.InUse:
			return RunList{}, fmt.Errorf("%w: run %s is still active; stop it first", job.ErrConfig, r.Name)
		case named && err != nil:
			return RunList{}, fmt.Errorf("%s was not removed: %w; check it and delete it yourself", path, err)
		case err != nil:
			o.OnIncompatible(path, err)
			result.Runs = append(result.Runs, r)
		default:
			if r.UserFiles, err = run.UserFiles(path); err != nil {
				return RunList{}, fmt.Errorf("read run %s: %w", r.Name, err)
			}
			o.OnUserFiles(path, r.UserFiles)
			result.Removed = append(result.Removed, r)
		}
	}

	if result.Slimmed, err = o.planSlimming(result.Runs); err != nil {
		return RunList{}, err
	}
	if !o.Delete {
		return result, nil
	}

	for _, r := range result.Removed {
		path := filepath.Join(o.Dir, r.Name)
		if o.OnRemove != nil {
			o.OnRemove(path)
		}
		if err := run.Remove(path); err != nil {
			return RunList{}, fmt.Errorf("remove run %s: %w", r.Name, err)
		}
	}

	err = o.slimRuns(&result)
	return result, err
}

// newUnlistedError explains why a name is not among the runs.
func (o RunOptions) newUnlistedError(name string) error {
	path := filepath.Join(o.Dir, filepath.Base(name))
	if !fspath.Exists(path) {
		return fmt.Errorf("%w: run %s not found in %s", job.ErrConfig, name, o.Dir)
	}
	if err := checkpoint.CheckRunVersion(path); err != nil {
		return err
	}
	return fmt.Errorf("%w: %s is not a training run, so it is left unchanged; for the folder of a cluster's job, such as an attack, use `mp jobs remove`",
		job.ErrConfig, path)
}

// listRuns returns the readable runs in o.Dir, newest first.
func (o RunOptions) listRuns() ([]Run, error) {
	entries, err := os.ReadDir(o.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%w: list runs: %w", job.ErrConfig, err)
	}

	var all []Run
	for _, entry := range entries {
		path := filepath.Join(o.Dir, entry.Name())
		isHidden := strings.HasPrefix(entry.Name(), ".") // a coordinator keeps datasets in a hidden folder
		if _, err := os.Stat(filepath.Join(path, rundir.JobFile)); errors.Is(err, fs.ErrPermission) && !isHidden {
			o.OnIncompatible(path, fs.ErrPermission)
			continue
		}
		if !run.Exists(path) {
			if !isHidden {
				o.OnNotARun(path)
			}
			continue
		}
		if err := checkpoint.CheckRunVersion(path); err != nil {
			o.OnIncompatible(path, err)
			continue
		}

		r, err := measureRun(path)
		if err != nil {
			return nil, fmt.Errorf("read run %s: %w", entry.Name(), err)
		}
		all = append(all, r)
	}

	slices.SortFunc(all, func(a, b Run) int { return cmp.Or(b.Modified.Compare(a.Modified), strings.Compare(a.Name, b.Name)) })
	o.addSummaries(all)
	return all, nil
}

func (o RunOptions) addSummaries(all []Run) {
	runs := make([]*stored.Run, len(all))
	var readers errgroup.Group
	readers.SetLimit(runtime.GOMAXPROCS(0))
	for i, r := range all {
		readers.Go(func() error {
			runs[i] = stored.Read(stored.Source{Name: r.Name, Dir: filepath.Join(o.Dir, r.Name)})
			return nil
		})
	}
	_ = readers.Wait() // none fails

	summaries := experiment.Summarize(runs)
	for i, r := range all {
		all[i].Summary = summaries[r.Name]
		all[i].State = runs[i].State

		last, _ := runs[i].Results.Checkpoint(checkpoint.WeightsLast) // it may have none yet
		all[i].Model = last.Meta.Arch
		all[i].Epochs = last.Meta.Epoch
		all[i].BestTop1 = last.Meta.BestTop1
		all[i].IsSlimmed = last.IsSlimmed
	}
}

// measureRun returns a run's size and last modification time.
func measureRun(dir string) (Run, error) {
	r := Run{Name: filepath.Base(dir)}
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) { // an active run has replaced it
			return nil
		}
		if errors.Is(err, fs.ErrPermission) { // a colleague's
			return nil
		}
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		if info, err := d.Info(); err == nil {
			r.Bytes += info.Size()
			if info.ModTime().After(r.Modified) {
				r.Modified = info.ModTime()
			}
		}
		return nil
	})
	r.InUse = isActive(dir)
	return r, err
}

// isKeptByCoordinator reports whether dir is a cluster's run in a coordinator's --runs.
func isKeptByCoordinator(dir string) bool {
	return !run.IsLocal(dir) && fspath.Exists(files.SharedDir(filepath.Dir(dir)))
}

// isActive is run.InUse, except for the fetched copy of a finished job, whose log is merely new.
func isActive(dir string) bool {
	if !run.InUse(dir) {
		return false
	}
	return checkpoint.IsLocked(dir) || isKeptByCoordinator(dir) || stored.ReadLoggedState(dir).State != jobstate.Done
}
