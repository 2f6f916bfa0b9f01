// Package fetch downloads a job's run directory from the coordinators, even while the job is
// running. It never overwrites another run: see guard.go.
package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mp/coordinator/files"
	"mp/coordinator/runfiles"
	"mp/coordinator/server"
	"mp/internal/badinput"
	"mp/internal/owned"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/run/metrics/tensorboard"
)

// Options select a job and its destination.
type Options struct {
	Cluster  client.Target // the coordinators' addresses, the credentials and a timeout (Wait)
	Job      string
	Out      string // empty: the run's name below runs/
	Progress func(title string, bytes int64) *metrics.Progress
	// OnNoLeader is called when a coordinator without a leader lists the files, which may be outdated.
	// If it is nil, only the leader may list them.
	OnNoLeader func()
}

// Result describes the downloaded run directory.
type Result struct {
	Job       string `json:"job"`
	Directory string `json:"directory"`
	Files     int    `json:"files"`
	Bytes     uint64 `json:"bytes"`
}

// Run downloads a job's run directory. It skips files that are up to date and resumes interrupted downloads.
func Run(ctx context.Context, o Options) (Result, error) {
	leader, err := o.Cluster.Client(ctx)
	if err != nil {
		return Result{}, err
	}
	defer leader.Close()

	d := download{o, leader}
	list, err := d.listFiles(ctx)
	if err != nil {
		return Result{}, err
	}

	for range fetchAttempts {
		result, err := d.fetchListed(ctx, list)
		failed, ok := errors.AsType[*fileError](err)
		if !ok {
			return result, err
		}

		// A running job may have replaced the file since it was listed.
		current, listErr := d.listFiles(ctx)
		if listErr != nil || isListed(current, failed.file) {
			return Result{}, err
		}
		if err := removeAbandonedCheckpoints(result.Directory, list, current); err != nil {
			return Result{}, err
		}
		list = current
	}
	return Result{}, fmt.Errorf("the job replaces its checkpoints faster than they are downloaded: pause it first with `%s`",
		shell.Command("mp jobs pause {}", o.Job))
}

// fetchAttempts limits how often Run starts over with a new file list.
const fetchAttempts = 20

// download holds the state of one call to Run.
type download struct {
	Options
	leader *client.Client
}

// fileError is the failure to download a listed file.
type fileError struct {
	file *mppb.FileState
	err  error
}

func (e *fileError) Error() string { return e.file.Path + ": " + e.err.Error() }

func (e *fileError) Unwrap() error { return e.err }

func isListed(list *mppb.FileList, file *mppb.FileState) bool {
	return slices.ContainsFunc(list.Files, func(f *mppb.FileState) bool { return f.Path == file.Path && f.Sha256 == file.Sha256 })
}

// removeAbandonedCheckpoints deletes from dir the incomplete downloads of checkpoints that are in
// the earlier file list, but not in the current one.
func removeAbandonedCheckpoints(dir string, earlier, current *mppb.FileList) error {
	for _, f := range earlier.Files {
		if !files.IsManifest(f.Path) || isListed(current, f) {
			continue
		}
		if _, err := os.Stat(filepath.Join(dir, f.Path)); err == nil { // the checkpoint is complete
			continue
		}
		if err := owned.Match(rundir.CheckpointFilePattern).Remove(filepath.Join(dir, filepath.Dir(f.Path))); err != nil {
			return err
		}
	}
	return nil
}

// fetchListed locks the destination, downloads the listed files, and merges the event logs of the
// individual coordinators into one. It does nothing if the destination is already up to date. With
// a fileError, the result still names the directory.
func (d download) fetchListed(ctx context.Context, list *mppb.FileList) (Result, error) {
	detail := list.Job
	out := cmp.Or(d.Out, filepath.Join("runs", detail.Job.Directory))
	result := Result{Job: d.Job, Directory: out}
	var paths []string
	for _, file := range list.Files {
		if !filepath.IsLocal(filepath.FromSlash(file.Path)) {
			return Result{}, fmt.Errorf("the coordinator listed the file %q, which is outside %s", file.Path, out)
		}
		result.Files++
		result.Bytes += file.Size
	}

	lock, err := claimOutput(ctx, out, detail, list.Files)
	if errors.As(err, new(*badinput.Error)) {
		return Result{}, fmt.Errorf("%w; nothing was changed: choose another --out", err)
	}
	if err != nil || lock == nil {
		return result, err
	}
	defer lock.Close()

	bar := d.Progress("fetch", int64(result.Bytes))
	defer bar.Finish()
	// Download pointer files last, so that they refer to complete checkpoints even after an
	// interruption.
	slices.SortStableFunc(list.Files, func(a, b *mppb.FileState) int { return runfiles.CompareUploadOrder(a.Path, b.Path) })
	var lost lostFiles
	for _, file := range list.Files {
		if files.IsManifest(file.Path) && lost.affects(files.CheckpointOf(file.Path)) { // it would make the checkpoint look complete
			continue
		}
		// The client fails over to another coordinator. The idle timeout covers one that responds
		// but sends no data.
		err := d.fetchFile(ctx, file, filepath.Join(out, filepath.FromSlash(file.Path)), bar)
		if client.IsLost(err) {
			lost = append(lost, &fileError{file, client.TranslateError(err)})
		} else if err != nil {
			return result, &fileError{file, client.TranslateError(err)}
		} else {
			paths = append(paths, file.Path)
		}
	}

	if err := server.MergeLogParts(out, paths); err != nil {
		return result, err
	}
	if len(lost) == 0 {
		return result, tensorboard.ShowResults(out)
	}
	return result, lost.salvage(out, detail.Checkpoints)
}

// fetchFile downloads want to path unless path is up to date, resuming an earlier attempt. It fails
// if no data arrives for Cluster.Wait.
func (d download) fetchFile(ctx context.Context, want *mppb.FileState, path string, bar *metrics.Progress) error {
	if _, sum, err := transfer.SumFile(ctx, path); err == nil && sum == want.Sha256 {
		bar.Add(int64(want.Size))
		return nil
	}

	if err := os.MkdirAll(filepath.Dir(path), perm.Dir); err != nil {
		return err
	}
	partial, err := transfer.Open(path)
	if err != nil {
		return err
	}
	defer partial.Close()
	if uint64(partial.Offset()) > want.Size {
		if err := partial.Reset(); err != nil {
			return err
		}
	}

	bar.Add(partial.Offset())
	if _, err := partial.Sum(ctx); err != nil { // hashing a large resumed file must not count as idle time
		return err
	}

	ctx, cancel := transfer.WithIdleTimeout(ctx, d.Cluster.Wait)
	defer cancel()
	_, err = d.leader.Receive(ctx, want, partial, func(n int) { bar.Add(int64(n)) })
	if errors.Is(err, transfer.ErrChecksum) {
		partial.Discard()
		return fmt.Errorf("%w: run the command again", err)
	}
	if client.IsLost(err) {
		partial.Discard()
	}
	if err != nil {
		return err
	}
	return partial.Commit()
}
