package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/atomicfile"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/rundir"
)

// Restore creates runDir from the copies of a run: the newest checkpoint whose checksums all match,
// the older and the best checkpoints, and the other files. runDir must not exist and is created atomically. Restore
// returns the name of the checkpoint to resume from, and an error for each copy that it skipped.
// err matches ErrFormat if no copy is valid.
func (c *Copies) Restore(ctx context.Context, run, runDir string) (name string, skipped []error, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("restore %s from its copies: %w", run, err)
		}
	}()

	if _, err := os.Lstat(runDir); err == nil {
		return "", nil, malformed("%s already exists; resume that run, or move it away", runDir)
	}
	all, pointers, err := c.listCheckpoints(ctx, run)
	if err != nil {
		return "", nil, err
	}

	if err := os.MkdirAll(filepath.Dir(runDir), perm.Dir); err != nil {
		return "", nil, err
	}
	temporary, err := perm.MkdirTemp(filepath.Dir(runDir), temporaryPrefix)
	if err != nil {
		return "", nil, err
	}
	defer os.RemoveAll(temporary)

	dir := filepath.Join(temporary, rundir.CheckpointsFolder)
	for _, o := range all {
		if name != "" && !o.manifest.isResumable() {
			continue
		}
		err := c.downloadCheckpoint(ctx, run, o, dir)
		if err == nil {
			name = cmp.Or(name, o.name)
			continue
		}
		skipped = append(skipped, err)
		if !errors.Is(err, ErrFormat) { // the copy may be valid, so do not fall back to an older one
			return "", skipped, err
		}
	}
	if name == "" {
		return "", skipped, errors.Join(append([]error{malformed("no valid copy was found")}, skipped...)...)
	}
	if err := SetLatest(dir, name); err != nil {
		return "", skipped, err
	}

	i, damage := findBest(all, pointers[BestFile])
	if damage != nil {
		skipped = append(skipped, fmt.Errorf("%s: %w", path.Join(run, rundir.CheckpointsFolder, BestFile), damage))
	}
	if i >= 0 {
		if !fspath.Exists(filepath.Join(dir, all[i].name)) {
			err = c.downloadCheckpoint(ctx, run, all[i], dir)
		}
		if err == nil {
			err = SetBest(dir, all[i].name)
		}
		if err != nil && !errors.Is(err, ErrFormat) { // the copy may be valid
			return "", skipped, err
		}
		if err != nil {
			skipped = append(skipped, err)
		}
	}

	damaged, err := c.RestoreFiles(ctx, run, temporary, func(string) bool { return true })
	skipped = append(skipped, damaged...)
	if err != nil {
		return "", skipped, err
	}

	if err := c.restoreIdentity(ctx, run, temporary); err != nil {
		return "", skipped, err
	}
	if err := atomicfile.SyncDir(temporary); err != nil {
		return "", skipped, err
	}
	if err := atomicfile.Rename(temporary, runDir); err != nil {
		return "", skipped, err
	}
	return name, skipped, nil
}

// findBest returns the index of the best checkpoint, or -1. If its pointer is lost, that is the newest one that was saved as
// the best. damage reports a lost pointer or target.
func findBest(all []remoteCheckpoint, pointer string) (index int, damage error) {
	if i := slices.IndexFunc(all, func(o remoteCheckpoint) bool { return o.name == pointer }); i >= 0 {
		return i, nil
	}
	if ownName.MatchString(pointer) {
		return -1, fmt.Errorf("it names %s, but %w", pointer, ErrDamagedCopy)
	}
	if i := slices.IndexFunc(all, func(o remoteCheckpoint) bool { return strings.HasPrefix(o.name, "best-") }); i >= 0 {
		return i, fmt.Errorf("%w; using %s", ErrDamagedCopy, all[i].name)
	}
	if pointer != "" {
		return -1, ErrDamagedCopy
	}
	return -1, nil
}

// restoreIdentity writes a run's RunFile and JobFile to dir, which it needs even if the store has no checksums of them.
func (c *Copies) restoreIdentity(ctx context.Context, run, dir string) error {
	owner, _, err := c.readOwner(ctx, run)
	if err == nil && owner.UID != "" {
		err = SetOwner(dir, owner)
	}
	jobFile := filepath.Join(dir, rundir.JobFile)
	if err != nil || fspath.Exists(jobFile) {
		return err
	}

	text, err := c.getBytes(ctx, path.Join(run, rundir.JobFile), maxJob)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return os.WriteFile(jobFile, text, perm.File)
}

// downloadCheckpoint downloads and verifies a checkpoint into dir. It leaves nothing behind on
// error.
func (c *Copies) downloadCheckpoint(ctx context.Context, run string, o remoteCheckpoint, dir string) (err error) {
	to := filepath.Join(dir, o.name)
	from := path.Join(run, rundir.CheckpointsFolder, o.name)
	defer func() {
		if err != nil {
			os.RemoveAll(to)
			err = fmt.Errorf("%s: %w", from, err)
		}
	}()

	if o.err != nil {
		return o.err
	}
	if err := os.MkdirAll(to, perm.Dir); err != nil {
		return err
	}

	sizes := map[string]int64{ManifestFile: maxManifest}
	for name, sum := range o.manifest.Files {
		sizes[name] = sum.Size
	}
	for name, size := range sizes {
		// One extra byte is enough to detect an oversized object.
		if _, err := c.downloadPrefix(ctx, path.Join(from, name), filepath.Join(to, name), size+1); err != nil {
			return wrapNotExist(err)
		}
	}

	checksumErr := verifyChecksums(to)
	syncErr := atomicfile.SyncDir(to)
	return errors.Join(checksumErr, syncErr)
}

// IsRestored reports whether runDir has the owner and the latest checkpoint that Restore would give it.
func (c *Copies) IsRestored(ctx context.Context, run, runDir string) bool {
	owner, err := ReadRunInfo(runDir)
	if err != nil || !c.IsOwnedBy(ctx, run, owner.UID) {
		return false
	}
	latest, local, err := readTarget(checkpointsDir(runDir), LatestFile)
	if err != nil {
		return false
	}

	all, _, err := c.listCheckpoints(ctx, run)
	if err != nil || len(all) == 0 {
		return false
	}
	return all[0].name == filepath.Base(latest) && maps.Equal(all[0].manifest.Files, local.Files)
}
