package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"mp/internal/badinput"
	"mp/internal/checkpoint"
	"mp/internal/glob"
	"mp/internal/job"
	"mp/internal/launch"
	"mp/internal/plain"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/model/hub"
)

// DefaultRuns is the default of --runs.
const DefaultRuns = "runs"

// runDirectoryPattern splits the name of a run directory into its start time and the rest.
var runDirectoryPattern = regexp.MustCompile(`^(\d{8}-\d{6})-(.+)$`)

// Run is a run directory.
type Run struct {
	Dir     string
	Name    string // its --name; by default the model
	started time.Time
}

// IsRun reports whether path is a run directory. A job file alone does not make it one, because
// users keep those next to their images.
func IsRun(path string) bool {
	has := func(name string) bool { return Exists(filepath.Join(path, name)) }
	return has(rundir.JobFile) && (has(rundir.CheckpointsFolder) || has(rundir.RunFile) || has(rundir.EventsFile))
}

// ListRuns returns the runs in dir, the most recently started first.
func ListRuns(dir string) []Run {
	entries, _ := os.ReadDir(dir) // a missing directory has no runs
	var runs []Run
	for _, entry := range entries {
		if path := filepath.Join(dir, entry.Name()); IsRun(path) {
			runs = append(runs, readRun(path))
		}
	}
	// Runs that started in the same second have the suffixes -2, -3, ..., -10.
	slices.SortFunc(runs, func(a, b Run) int {
		return cmp.Or(b.started.Compare(a.started), cmp.Compare(len(b.Dir), len(a.Dir)), cmp.Compare(b.Dir, a.Dir))
	})
	return runs
}

// readRun takes a run's name from its job file and its start time from the directory's name. Each
// source stands in for the other, since a job file may be damaged and a directory renamed.
func readRun(dir string) Run {
	r := Run{Dir: dir, Name: filepath.Base(dir)}
	if parts := runDirectoryPattern.FindStringSubmatch(r.Name); parts != nil {
		r.started, _ = time.Parse("20060102-150405", parts[1])
		r.Name = parts[2]
	} else if info, err := os.Stat(filepath.Join(dir, rundir.JobFile)); err == nil {
		r.started = info.ModTime()
	}
	if spec, err := readRunJob(dir); err == nil {
		if job.FindModel(spec.Model).Origin != job.OriginOwn {
			r.Name = spec.Model
		}
		r.Name = cmp.Or(spec.Name, r.Name)
	}
	return r
}

func readRunJob(dir string) (job.Spec, error) {
	path := filepath.Join(dir, rundir.JobFile)
	content, err := launch.ReadJobFile(path)
	if err != nil {
		return job.Spec{}, err
	}
	return job.Resolve(job.RunFile(path, content))
}

// RunsNamed returns the runs in dir that name refers to, newest first: the one with that directory
// name, or else those with that --name.
func RunsNamed(dir, name string) []string {
	if name == "" || strings.ContainsRune(name, filepath.Separator) || !filepath.IsLocal(name) {
		return nil
	}
	if path := filepath.Join(dir, name); IsRun(path) {
		return []string{path}
	}
	var paths []string
	for _, r := range ListRuns(dir) {
		if r.Name == name {
			paths = append(paths, r.Dir)
		}
	}
	return paths
}

// findRun returns the run directory that text names: by its path, by its name in the directory
// runs, or by a pattern that no shell has expanded. It reports a choice by name on standard error.
// It returns text itself if that is a file or a model's directory, or names no run.
func (e *Env) findRun(runs, text string) (string, error) {
	if IsRun(text) || isModelPath(text) {
		return text, nil
	}
	if named := RunsNamed(runs, text); len(named) > 0 {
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
	return !info.IsDir() || slices.ContainsFunc(markers, func(name string) bool { return Exists(filepath.Join(path, name)) })
}

// expandRunPattern returns the runs that match a shell pattern, unless a file has that name.
func expandRunPattern(pattern string) []string {
	if Exists(pattern) {
		return nil
	}
	pattern = filepath.Clean(pattern)
	matches, _ := glob.In(filepath.Dir(pattern), filepath.Base(pattern)) // a malformed pattern matches nothing
	return slices.DeleteFunc(matches, func(path string) bool { return !IsRun(path) })
}

// newSeveralRunsError returns the error for several runs in the place of one.
func newSeveralRunsError(paths []string) error {
	advice := "pass one of them"
	name := readRun(paths[0]).Name
	if !slices.ContainsFunc(paths, func(path string) bool { return readRun(path).Name != name }) {
		advice += ", or the name " + shell.Quote(name) + " for the newest"
	}
	return badinput.New(fmt.Sprintf("%d runs match where one is expected: %s; %s", len(paths), plain.JoinTruncated(paths, 4), advice))
}

// RunDataset returns the path of a run's dataset, as recorded in its job file.
func RunDataset(run string) (string, error) {
	spec, err := readRunJob(run)
	if err == nil && !Exists(spec.Data) {
		err = errors.New("not found")
	}
	if err != nil {
		return "", fmt.Errorf("%w: dataset of run %s (its %s has %q): %w; pass its path as another argument",
			job.ErrConfig, run, rundir.JobFile, spec.Data, err)
	}
	return spec.Data, nil
}
