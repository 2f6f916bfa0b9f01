package runfiles

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/bounded"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// copyProbe looks for runs in --checkpoints. The state does not record that one is older than that flag, or that its
// copy was deleted or continued.
type copyProbe struct {
	*Config
	isUnreachable bool
}

// probeTimeout must be below the time that a client waits for the next part of a backup.
const probeTimeout = 3 * time.Second

// MayLackCopy reports whether --checkpoints may lack a part of a job's run. It is false without that flag, and for a
// run without checkpoints.
func (svc *Service) MayLackCopy(ctx context.Context, id, directory string) bool {
	if !checkpoint.HasAny(filepath.Join(svc.cfg.RunsDir, directory)) {
		return false
	}
	var recorded []membership.FileState
	_ = svc.WithJob(id, func(_ *membership.State, j *membership.Job) { recorded = slices.Clone(j.Files) }) // or else only checkpoints count

	probe := copyProbe{Config: &svc.cfg}
	_, mayLack := probe.inspect(ctx, directory, recorded)
	return mayLack
}

// inspect lists the copy of a run; the listing is nil if there is no store. mayLack is set if the copy lacks the latest or best
// checkpoint, or a recorded job file, input, log or result, if it is that of another run, or if it cannot be read.
func (p *copyProbe) inspect(ctx context.Context, directory string, recorded []membership.FileState) (_ checkpoint.CopyListing, mayLack bool) {
	if p.ListCopy == nil || p.isUnreachable {
		return nil, p.isUnreachable
	}

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	listing, err := p.ListCopy(ctx, directory)
	for _, pointer := range []string{checkpoint.LatestFile, checkpoint.BestFile} {
		if err == nil {
			err = p.findCheckpoint(ctx, directory, pointer, listing)
		}
	}
	if err != nil {
		p.isUnreachable = !errors.Is(err, fs.ErrNotExist)
		return nil, true
	}

	isLacking := func(f membership.FileState) bool {
		kind := rundir.KindOf(f.Path)
		if kind == rundir.Log && p.isLongerThanLocal(directory, f, listing[f.Path]) {
			return true
		}
		isNeeded := f.Path == rundir.JobFile || kind == rundir.Input || kind == rundir.Log || kind.IsResult()
		return isNeeded && f.Size > 0 && listing[f.Path] == 0
	}
	return listing, slices.ContainsFunc(recorded, isLacking) || p.mayHaveOtherOwner(ctx, directory)
}

// isLongerThanLocal reports whether a log's copy of this size has other lines, so that it cannot repair the recorded log.
func (p *copyProbe) isLongerThanLocal(directory string, log membership.FileState, size int64) bool {
	info, err := os.Stat(filepath.Join(p.RunsDir, directory, log.Path))
	return err == nil && size > max(info.Size(), int64(log.Size))
}

// findCheckpoint returns an error that matches fs.ErrNotExist unless the store has the run's pointer, and the files of its target.
func (p *copyProbe) findCheckpoint(ctx context.Context, directory, pointer string, listing checkpoint.CopyListing) error {
	folder := path.Join(directory, rundir.CheckpointsFolder)
	want, localErr := bounded.ReadFile(filepath.Join(p.RunsDir, folder, pointer), files.MaxSmallBytes)
	if localErr != nil && pointer == checkpoint.BestFile { // the run has not validated
		return nil
	}

	r, err := p.OpenCopy(ctx, path.Join(folder, pointer))
	if err != nil {
		return err
	}
	defer r.Close()
	got, err := io.ReadAll(io.LimitReader(r, files.MaxSmallBytes))
	if err != nil || localErr != nil {
		return err
	}
	name := strings.TrimSpace(string(want))
	if strings.TrimSpace(string(got)) != name {
		return fs.ErrNotExist
	}

	entries, _ := os.ReadDir(filepath.Join(p.RunsDir, folder, name)) // without them, the run has nothing to lose
	for _, e := range entries {
		if info, err := e.Info(); err == nil && lacksCheckpointFile(listing, path.Join(rundir.CheckpointsFolder, name, e.Name()), info.Size()) {
			return fs.ErrNotExist
		}
	}
	return nil
}

// lacksCheckpointFile reports whether file is one that a checkpoint's copy should have, and is missing or truncated.
func lacksCheckpointFile(listing checkpoint.CopyListing, file string, size int64) bool {
	isCopied := path.Base(file) == checkpoint.ManifestFile || path.Ext(file) == ".safetensors"
	return isCopied && listing[file] < size
}

// mayHaveOtherOwner reports whether a run and its copy name different jobs, or that cannot be ruled out.
func (p *copyProbe) mayHaveOtherOwner(ctx context.Context, directory string) bool {
	local, _ := checkpoint.ReadRunInfo(filepath.Join(p.RunsDir, directory))
	if local.UID == "" {
		return false
	}
	file, err := p.OpenCopy(ctx, path.Join(directory, rundir.RunFile))
	if err != nil {
		return true
	}
	defer file.Close()

	var copied checkpoint.RunInfo
	err = json.NewDecoder(io.LimitReader(file, files.MaxSmallBytes)).Decode(&copied)
	return err != nil || copied.UID != local.UID
}
