package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mp/internal/badinput"
	"mp/internal/fspath"
	"mp/internal/glob"
	"mp/internal/plain"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/model/hub"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
)

// DefaultRuns is the default of --runs.
const DefaultRuns = "runs"

// FindRun returns the run directory that text names: by its path, by its name in the directory
// runs, or by a pattern that no shell has expanded. It reports a choice by name on standard error.
// It returns text itself if that is a file or a model's directory, or names no run.
func (e *Env) FindRun(runs, text string) (string, error) {
	if rundir.Is(text) || isModelPath(text) {
		return text, nil
	}
	if named := run.Find(runs, text); len(named) > 0 {
		e.ReportChoice("run", text, named[0], len(named))
		return named[0], nil
	}
	switch matches := expandRunPattern(text); len(matches) {
	case 0:
		return text, nil
	case 1:
		return matches[0], nil
	default:
		return "", newSeveralRunsError(matches)
	}
}

// NewRunFinder returns a function that resolves a value as a flag of RunFlags would. It looks each up once, so that a
// name keeps its meaning while the command creates runs. It is not safe for concurrent use.
func (e *Env) NewRunFinder(runs string) func(value string) (string, error) {
	found := map[string]string{}
	return func(value string) (path string, err error) {
		if found[value] == "" {
			found[value], err = e.FindRun(runs, value)
		}
		return found[value], err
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
	if err == nil && !fspath.Exists(spec.Data) {
		err = errors.New("not found")
	}
	if err != nil {
		return "", fmt.Errorf("%w: dataset of run %s (its %s has %q): %w; pass its path as another argument",
			job.ErrConfig, dir, rundir.JobFile, spec.Data, err)
	}
	return spec.Data, nil
}
