package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"mp/data/layout/filetree"
	"mp/internal/badinput"
	"mp/internal/fspath"
	"mp/internal/glob"
	"mp/internal/lists"
	"mp/internal/plain"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/model/hub"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/stored"
)

// DefaultRuns is the default of --runs.
const DefaultRuns = "runs"

// MoveDefaultRuns changes the default of c's --runs to the folder beside the working directory, if other tools would take
// it for a class there. Only training on that directory creates the folder, and other commands then find it.
func MoveDefaultRuns(c *cobra.Command, mayCreate bool) (isMoved bool) {
	f := c.Flags().Lookup("runs")
	beside := filepath.Join("..", DefaultRuns)
	isCoordinator := c.Flags().Lookup("data-dir") != nil // its folder is part of its state
	if f == nil || f.Changed || isCoordinator || fspath.Exists(DefaultRuns) {
		return false
	}
	if !mayCreate && !fspath.Exists(beside) {
		return false
	}
	return filetree.DescribeStrayFolder(DefaultRuns, "") != "" && f.Value.Set(beside) == nil
}

// FindRun returns the run directory that text names: by its path, by its name in the directory
// runs, or by a pattern that no shell has expanded. It returns text itself if that is a file or a model's directory, or
// names no run. option is the flag that has the value, or empty for an argument. FindRun reports a choice by name on
// standard error and, except for --resume, a run that has not finished.
func (e *Env) FindRun(runs, option, text string) (string, error) {
	isResumed := option == "resume"
	path := text
	if !rundir.Is(text) && !isModelPath(text) {
		named := run.Find(runs, text)
		switch matches := expandRunPattern(text); {
		case len(named) > 0:
			path = e.chooseRun(text, named, isResumed)
		case len(matches) > 1:
			return "", newSeveralRunsError(matches)
		case len(matches) == 1:
			path = matches[0]
		}
	}

	if !isResumed && rundir.Is(path) {
		if state := stored.DescribeUnfinished(path); state != "" {
			fmt.Fprintln(e.Stderr, plain.Escape(fmt.Sprintf("warning: %s is unfinished (%s), so its weights are not final", path, state)))
		}
	}
	return path, nil
}

// chooseRun returns one of the runs with a name, and reports which.
func (e *Env) chooseRun(name string, newestFirst []string, takesNewest bool) string {
	chosen := 0
	if !takesNewest {
		chosen = stored.PreferFinished(newestFirst)
	}
	if chosen == 0 {
		e.ReportChoice("run", name, newestFirst[0], len(newestFirst))
		return newestFirst[0]
	}

	skipped := lists.Map(newestFirst[:chosen], func(dir string) string { return dir + " (" + stored.DescribeUnfinished(dir) + ")" })
	note := fmt.Sprintf("run %s: %s, the newest finished one; skipped %s", name, newestFirst[chosen], plain.JoinTruncated(skipped, 4))
	fmt.Fprintln(e.Stderr, plain.Escape(note))
	return newestFirst[chosen]
}

// NewRunFinder returns a function that resolves a value as a flag of RunFlags would. It looks each up once, so that a
// name keeps its meaning while the command creates runs. It is not safe for concurrent use.
func (e *Env) NewRunFinder(runs string) func(option, value string) (string, error) {
	found := map[[2]string]string{}
	return func(option, value string) (path string, err error) {
		key := [2]string{option, value}
		if found[key] == "" {
			found[key], err = e.FindRun(runs, option, value)
		}
		return found[key], err
	}
}

// ReportChoice prints which run or job a name selected, and among how many.
func (e *Env) ReportChoice(kind, name, chosen string, matches int) {
	note := fmt.Sprintf("%s %s: %s", kind, name, chosen)
	if matches > 1 {
		note += fmt.Sprintf(", the newest of %d with this name", matches)
	}
	if !e.Quiet {
		fmt.Fprintln(e.Stderr, plain.Escape(note))
	}
}

// isModelPath reports whether path is a file, a checkpoint directory or a Hugging Face model. Other
// directories do not hide a run of the same name: runs are often named after their dataset.
func isModelPath(path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false
	}
	markers := []string{checkpoint.ManifestFile, rundir.CheckpointsFolder, checkpoint.LatestFile, hub.ConfigFile}
	return !info.IsDir() || slices.ContainsFunc(markers, func(name string) bool { return fspath.Exists(filepath.Join(path, name)) })
}

// expandRunPattern returns the runs that match a shell pattern, unless a file has that name.
func expandRunPattern(pattern string) []string {
	if fspath.Exists(pattern) {
		return nil
	}
	pattern = filepath.Clean(pattern)
	matches, _ := glob.In(filepath.Dir(pattern), filepath.Base(pattern)) // a malformed pattern matches nothing
	return slices.DeleteFunc(matches, func(path string) bool { return !rundir.Is(path) })
}

// newSeveralRunsError returns the error for several runs in the place of one.
func newSeveralRunsError(paths []string) error {
	advice := "pass one of them"
	name := run.Describe(paths[0]).Name
	if !slices.ContainsFunc(paths, func(path string) bool { return run.Describe(path).Name != name }) {
		advice += ", or the name " + shell.Quote(name) + " for the newest"
	}
	return badinput.New(fmt.Sprintf("%d runs match where one is expected: %s; %s", len(paths), plain.JoinTruncated(paths, 4), advice))
}

// RunDataset returns the path of a run's dataset, as recorded in its job file.
func RunDataset(dir string) (string, error) {
	spec, err := run.Spec(dir)
	path := run.LocateDataset(dir, spec.Data)
	if err == nil && !fspath.Exists(path) {
		err = errors.New("not found")
	}
	if err != nil {
		return "", fmt.Errorf("%w: dataset of run %s (its %s has %q): %w; pass its path as another argument",
			job.ErrConfig, dir, rundir.JobFile, spec.Data, err)
	}
	return path, nil
}
