package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"mp/coordinator/server"
	"mp/internal/fspath"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics/tensorboard"
)

// CopiesHelp is the usage text of --checkpoints.
const CopiesHelp = "also copy checkpoints, inputs and logs to s3://BUCKET/PREFIX or a directory; S3 endpoint and credentials come from the AWS_* variables; default: no copies"

// RestoreResult is the JSON result of `mp checkpoint fetch`.
type RestoreResult struct {
	Directory  string   `json:"directory"`
	Checkpoint string   `json:"checkpoint"`
	Skipped    []string `json:"passed_over"` // the errors of invalid copies that were skipped
}

// copiedRun is a run in a store of copies.
type copiedRun struct {
	copies   *checkpoint.Copies
	name     string
	location string // as the user wrote it
}

// openCopiedRun parses a location of the form COPIES/RUN.
func openCopiedRun(e *Env, location string) (copiedRun, error) {
	slash := strings.LastIndex(strings.TrimRight(location, "/"), "/")
	store := location[:max(slash, 0)]
	run := strings.TrimRight(location[slash+1:], "/")
	if lacksBucket := strings.HasSuffix(store, ":/"); run == "" || lacksBucket {
		return copiedRun{}, fmt.Errorf("%w: invalid location %q: expected s3://BUCKET/PREFIX/RUN or FOLDER/RUN", job.ErrConfig, location)
	}
	if store == "" {
		store = "."
	}

	e.WarnOfMissingProfile(store)
	s, err := server.OpenStore(e.Lookup, store)
	if err != nil {
		return copiedRun{}, err
	}
	return copiedRun{copies: checkpoint.NewCopies(s), name: run, location: location}, nil
}

// RestoreRun restores a run directory from its copies at location. It restores into dir or, if dir
// is empty, into a directory with the run's name under runs.
func RestoreRun(ctx context.Context, e *Env, location, dir, runs string) (RestoreResult, error) {
	run, err := openCopiedRun(e, location)
	if err != nil {
		return RestoreResult{}, err
	}
	return run.restore(ctx, e, cmp.Or(dir, filepath.Join(runs, run.name)))
}

// restoreResumedRun returns the directory under runs for --resume location. It reuses the download of an earlier
// attempt, so that a rejected command can be corrected and repeated.
func (e *Env) restoreResumedRun(ctx context.Context, location, runs string) (string, error) {
	run, err := openCopiedRun(e, location)
	if err != nil {
		return "", err
	}
	dir := filepath.Join(runs, run.name)
	if fspath.Exists(dir) && run.copies.IsRestored(ctx, run.name, dir) {
		fmt.Fprintf(e.Human(), "%s already has the latest checkpoint of %s\n", dir, location)
		return dir, nil
	}
	_, err = run.restore(ctx, e, dir)
	return dir, err
}

// restore creates the run directory dir, and reports the copies that it skips.
func (r copiedRun) restore(ctx context.Context, e *Env, dir string) (RestoreResult, error) {
	name, broken, err := r.copies.Restore(ctx, r.name, dir)
	if err != nil {
		return RestoreResult{}, err
	}

	f := RestoreResult{Directory: dir, Checkpoint: name, Skipped: []string{}}
	for _, b := range broken {
		f.Skipped = append(f.Skipped, b.Error())
		if errors.Is(b, checkpoint.ErrDamagedCopy) {
			fmt.Fprintln(e.Stderr, "warning:", b)
		} else {
			fmt.Fprintln(e.Stderr, "skipped invalid checkpoint:", b)
		}
	}
	if err := tensorboard.ShowResults(dir); err != nil { // the run is complete without this view
		fmt.Fprintln(e.Stderr, "warning:", err)
	}
	fmt.Fprintf(e.Human(), "restored %s from %s to %s\n", name, r.location, dir)
	return f, nil
}
