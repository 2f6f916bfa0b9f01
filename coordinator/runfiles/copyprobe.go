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
	"strings"
	"time"

	"mp/coordinator/files"
	"mp/internal/bounded"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// copyProbe looks for runs in --checkpoints. The state does not record that one is older than that flag, or that its
// copy was deleted or continued.
type copyProbe struct {
	runsDir       string
	open          func(ctx context.Context, key string) (io.ReadCloser, error) // nil: there are no copies
	isUnreachable bool
}

// probeTimeout must be below the time that a client waits for the next part of a backup.
const probeTimeout = 3 * time.Second

// MayLackCopy reports whether --checkpoints may lack the final weights of the run in directory. It is false without
// that flag, and for a run without checkpoints.
func (svc *Service) MayLackCopy(ctx context.Context, directory string) bool {
	probe := copyProbe{runsDir: svc.cfg.RunsDir, open: svc.cfg.OpenCopy}
	return checkpoint.HasAny(filepath.Join(svc.cfg.RunsDir, directory)) && probe.mayLack(ctx, directory)
}

// mayLack reports whether the store lacks the latest or best checkpoint of a run, has another run in its place, or
// cannot be read. It does not verify checksums.
func (p *copyProbe) mayLack(ctx context.Context, directory string) bool {
	if p.open == nil || p.isUnreachable {
		return p.isUnreachable
	}

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, pointer := range []string{checkpoint.LatestFile, checkpoint.BestFile} {
		if err := p.findCheckpoint(ctx, directory, pointer); err != nil {
			p.isUnreachable = !errors.Is(err, fs.ErrNotExist)
			return true
		}
	}
	return p.mayHaveOtherOwner(ctx, directory)
}

// mayLackCheckpoint reports whether there is a store, and it does not return the manifest of the named checkpoint.
func (p *copyProbe) mayLackCheckpoint(ctx context.Context, directory, name string) bool {
	if p.open == nil || p.isUnreachable {
		return p.isUnreachable
	}

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	manifest, err := p.open(ctx, path.Join(directory, rundir.CheckpointsFolder, name, checkpoint.ManifestFile))
	if err != nil {
		p.isUnreachable = !errors.Is(err, fs.ErrNotExist)
		return true
	}
	manifest.Close()
	return false
}

// findCheckpoint returns an error that matches fs.ErrNotExist unless the store has the run's pointer, and the files of its target.
func (p *copyProbe) findCheckpoint(ctx context.Context, directory, pointer string) error {
	folder := path.Join(directory, rundir.CheckpointsFolder)
	want, localErr := bounded.ReadFile(filepath.Join(p.runsDir, folder, pointer), files.MaxSmallBytes)
	if localErr != nil && pointer == checkpoint.BestFile { // the run has not validated
		return nil
	}

	r, err := p.open(ctx, path.Join(folder, pointer))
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

	entries, _ := os.ReadDir(filepath.Join(p.runsDir, folder, name)) // without them, the run has nothing to lose
	for _, e := range entries {
		if isCopied := e.Name() == checkpoint.ManifestFile || path.Ext(e.Name()) == ".safetensors"; !isCopied {
			continue
		}
		file, err := p.open(ctx, path.Join(folder, name, e.Name()))
		if err != nil {
			return err
		}
		file.Close()
	}
	return nil
}

// mayHaveOtherOwner reports whether a run and its copy name different jobs, or that cannot be ruled out.
func (p *copyProbe) mayHaveOtherOwner(ctx context.Context, directory string) bool {
	local, _ := checkpoint.ReadRunInfo(filepath.Join(p.runsDir, directory))
	if local.UID == "" {
		return false
	}
	file, err := p.open(ctx, path.Join(directory, rundir.RunFile))
	if err != nil {
		return true
	}
	defer file.Close()

	var copied checkpoint.RunInfo
	err = json.NewDecoder(io.LimitReader(file, files.MaxSmallBytes)).Decode(&copied)
	return err != nil || copied.UID != local.UID
}
