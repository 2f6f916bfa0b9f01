package checkpoint

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/internal/transfer"
)

// Copies mirrors a complete run (see rundir.Kind) to a Store (an S3 bucket or a directory), in the
// layout of the run directory:
//
//	RUN/run.json                 identifies the run that the copies belong to
//	RUN/job.yaml                 and inputs, logs, TensorBoard files and sample images
//	RUN/files.json               their sizes and checksums
//	RUN/checkpoints/NAME/...     manifest.json, which lists the files and their checksums, is uploaded last and deleted first
//	RUN/checkpoints/latest       and best: updated once their target is complete
//
// It is not safe for concurrent use, and only one process at a time may copy a run.
type Copies struct {
	// CheckFile, if set, returns an error if a file other than a checkpoint is damaged, and must not be copied.
	CheckFile func(run, path string) error
	// CheckOverwrite, if set, returns an error if a run must not replace its latest copy, which has other
	// weights. digest is their Digest.
	CheckOverwrite func(ctx context.Context, runDir string, stored Meta, digest string) error

	store Store

	// written maps the object key of a pointer to the checkpoint name that this process last wrote to it.
	written map[string]string
	runs    map[string]*runCopy // by name, once prepareRun has read their index
}

// NewCopies returns a Copies backed by s.
func NewCopies(s Store) *Copies {
	return &Copies{store: s, written: map[string]string{}, runs: map[string]*runCopy{}}
}

// Size limits for objects read from a store, in bytes.
const (
	maxManifest = 64 << 20
	maxJob      = 1 << 20
)

// Sync uploads the run's job and inputs, its best, latest and keep newest checkpoints, and then its other files, as far
// as the store lacks them. It removes old copies except the keep newest resumable ones and the
// pointers' targets. Corrupt local checkpoints are not uploaded. It returns the names of the uploaded
// checkpoints, and does not access the store if the local pointers are unchanged.
func (c *Copies) Sync(ctx context.Context, runDir string, keep int) (copied []string, err error) {
	copied, err = c.syncPointers(ctx, runDir)
	if err == nil && len(copied) > 0 { // the upload of the latest checkpoint may have found that the store has lost the best one
		var again []string
		again, err = c.syncPointers(ctx, runDir)
		copied = append(copied, again...)
	}
	if err == nil {
		var kept []string
		kept, err = c.syncKept(ctx, runDir, keep)
		copied = append(copied, kept...)
	}

	if len(copied) > 0 {
		filesErr := c.SyncRest(ctx, runDir)
		pruneErr := c.prune(ctx, filepath.Base(runDir), keep) // also after an error, since the store may be full
		err = errors.Join(err, filesErr, pruneErr)
	}
	if err != nil {
		err = fmt.Errorf("copy %s: %w", strings.Join(c.listPending(runDir), ", "), err)
	}
	return copied, err
}

// syncPointers copies the best and the latest checkpoint, and returns the names of those that it uploaded.
func (c *Copies) syncPointers(ctx context.Context, runDir string) (copied []string, err error) {
	for _, pointer := range []string{BestFile, LatestFile} {
		name, failure := c.syncPointer(ctx, runDir, pointer)
		if name != "" {
			copied = append(copied, name)
		}
		// A damaged best checkpoint must not keep the latest one from being copied.
		err = errors.Join(err, failure)
		if failure != nil && !errors.Is(failure, ErrFormat) {
			break
		}
	}
	return copied, err
}

// syncKept copies the older of the keep newest resumable checkpoints, which a slow store has missed as the latest. New
// checkpoints go first. It returns the names of those that it uploaded.
func (c *Copies) syncKept(ctx context.Context, runDir string, keep int) (copied []string, err error) {
	run := filepath.Base(runDir)
	state := c.runs[run]
	if state == nil { // it has no checkpoint
		return nil, nil
	}
	all, err := listNewestFirst(checkpointsDir(runDir))
	all = slices.DeleteFunc(all, func(e localCheckpoint) bool { return !e.resumable || !ownName.MatchString(filepath.Base(e.path)) })
	for _, e := range all[:min(keep, len(all))] {
		name := filepath.Base(e.path)
		if state.kept[name] {
			continue
		}
		newer, err := c.syncPointers(ctx, runDir)
		copied = append(copied, newer...)
		if err != nil {
			return copied, err
		}

		uploaded, err := c.uploadCheckpoint(ctx, run, e.path)
		if errors.Is(err, ErrFormat) || err != nil && !fspath.Exists(e.path) { // it is damaged, or was pruned meanwhile
			continue
		}
		if err != nil {
			return copied, err
		}
		state.kept[name] = true
		if uploaded {
			copied = append(copied, name)
		}
	}
	return copied, err
}

// listPending returns the keys of the checkpoints that Sync has yet to copy or, without any, the run's name.
func (c *Copies) listPending(runDir string) (keys []string) {
	folder := path.Join(filepath.Base(runDir), rundir.CheckpointsFolder)
	for _, pointer := range []string{BestFile, LatestFile} {
		if from, err := readPointer(checkpointsDir(runDir), pointer); err == nil && c.written[path.Join(folder, pointer)] != filepath.Base(from) {
			keys = append(keys, path.Join(folder, filepath.Base(from)))
		}
	}
	if keys == nil {
		return []string{filepath.Base(runDir)}
	}
	return keys
}

// syncPointer copies a pointer after its target. It returns the target's name if it uploaded it.
func (c *Copies) syncPointer(ctx context.Context, runDir, pointer string) (string, error) {
	run := filepath.Base(runDir)
	dir := filepath.Join(runDir, rundir.CheckpointsFolder)
	key := path.Join(run, rundir.CheckpointsFolder, pointer)

	for fspath.Exists(filepath.Join(dir, pointer)) {
		from, err := readPointer(dir, pointer)
		name := filepath.Base(from)
		if err != nil || c.written[key] == name {
			return "", err
		}

		if err := c.prepareRun(ctx, run, runDir); err != nil {
			return "", err
		}
		uploaded, err := c.uploadCheckpoint(ctx, run, from)
		current, pointerErr := readPointer(dir, pointer)
		if err != nil && pointerErr == nil && current != from {
			continue // a newer checkpoint replaced this one during the upload
		}
		if err == nil {
			err = c.putBytes(ctx, key, []byte(name+"\n"))
		}
		if err != nil {
			return "", err
		}

		if pointer == LatestFile {
			copied, _ := readManifest(from) // it may have been pruned, which only makes the next check slower
			c.runs[run].latestDigest = copied.Digest
		}
		c.written[key] = name
		c.runs[run].kept[name] = true
		if uploaded {
			return name, nil
		}
	}
	return "", nil
}

// Forget drops what is known about a run's copies, which another process may change.
func (c *Copies) Forget(run string) {
	delete(c.runs, run)
	delete(c.written, path.Join(run, rundir.CheckpointsFolder, BestFile))
	delete(c.written, path.Join(run, rundir.CheckpointsFolder, LatestFile))
}

// claimRun records in the store that the copies belong to the local run. It fails if they belong to
// another run with the same name, or checkReplaceable does. It is called before every
// upload, because two runs that start at the same time both find the store empty.
func (c *Copies) claimRun(ctx context.Context, run, runDir string) error {
	local, err := ReadRunInfo(runDir)
	if err != nil {
		return err
	}
	stored, isDamaged, err := c.readOwner(ctx, run)
	if err != nil {
		return err
	}

	hasVanished := c.runs[run] != nil && local.UID != "" && stored.UID == "" && !isDamaged
	if hasVanished { // as when a disk is replaced
		c.Forget(run)
	}

	if !local.canOverwrite(stored) {
		if slices.Contains(stored.Previous, local.UID) {
			return fmt.Errorf("the folder %s there %w, which %w: move it away or use another --checkpoints", run, ErrOtherRun, ErrContinued)
		}
		return fmt.Errorf("the folder %s there %w: use another --checkpoints", run, ErrOtherRun)
	}
	if err := c.checkReplaceable(ctx, run, runDir); err != nil {
		return err
	}

	if local.UID == stored.UID && !isDamaged {
		return nil
	}
	text, err := local.encode()
	if err != nil {
		return err
	}
	return c.putBytes(ctx, path.Join(run, rundir.RunFile), text)
}

// readOwner returns the job that a run's copies belong to, or the zero value if they have no RunFile. If
// that file is damaged, the owner is the job that wrote the newest checkpoint.
func (c *Copies) readOwner(ctx context.Context, run string) (owner RunInfo, isDamaged bool, err error) {
	key := path.Join(run, rundir.RunFile)
	text, err := c.getBytes(ctx, key, maxRunInfo)
	if errors.Is(err, fs.ErrNotExist) {
		return RunInfo{}, false, nil
	}
	if err != nil {
		return RunInfo{}, false, err
	}

	if !json.Valid(text) || !utf8.Valid(text) {
		all, _, err := c.listCheckpoints(ctx, run)
		if err != nil {
			return RunInfo{}, false, err
		}
		for _, o := range all {
			if o.err == nil && o.manifest.Meta.JobUID != "" {
				return RunInfo{UID: o.manifest.Meta.JobUID}, true, nil
			}
		}
	}
	owner, err = parseRunInfo(key, text)
	return owner, false, err
}

// IsOwnedBy reports whether a run's copies are known to be those of the job with this unique ID.
func (c *Copies) IsOwnedBy(ctx context.Context, run, uid string) bool {
	owner, _, err := c.readOwner(ctx, run)
	return err == nil && owner.UID == uid
}

// prepareRun claims the run's folder in the store, and uploads what resuming needs besides a checkpoint.
func (c *Copies) prepareRun(ctx context.Context, run, runDir string) error {
	if err := c.claimRun(ctx, run, runDir); err != nil {
		return err
	}

	if c.runs[run] == nil {
		_ = c.store.RemoveIncomplete(ctx, run) // Best effort: incomplete uploads only waste space, and common S3 policies do not allow listing them.
		index, err := c.readIndex(ctx, run)
		if err != nil && !errors.Is(err, ErrFormat) { // a corrupt one is replaced
			return err
		}
		c.runs[run] = &runCopy{index: index, synced: map[string]fs.FileInfo{}, kept: map[string]bool{}}
	}

	isNeeded := func(k rundir.Kind) bool { return k <= rundir.Input }
	if err := c.syncFiles(ctx, runDir, isNeeded); !errors.Is(err, ErrFormat) { // Sync reports damage after the checkpoints
		return err
	}
	return nil
}

// uploadCheckpoint verifies and uploads the checkpoint in the directory from, unless the store
// already has it.
func (c *Copies) uploadCheckpoint(ctx context.Context, run, from string) (uploaded bool, err error) {
	text, err := os.ReadFile(filepath.Join(from, ManifestFile))
	if err != nil {
		return false, wrapNotExist(err)
	}

	to := path.Join(run, rundir.CheckpointsFolder, filepath.Base(from))
	existing, err := c.getBytes(ctx, path.Join(to, ManifestFile), maxManifest)
	if err == nil && bytes.Equal(existing, text) {
		return false, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}

	if err := verifyChecksums(from); err != nil {
		return false, err
	}
	if err := c.removeCheckpoint(ctx, to); err != nil { // a different or incomplete checkpoint with the same name
		return false, err
	}

	m, err := readManifest(from)
	if err != nil {
		return false, err
	}
	for name := range m.Files {
		f, size, err := openRegular(filepath.Join(from, name))
		if err != nil {
			return false, err
		}
		err = c.store.Put(ctx, path.Join(to, name), transfer.NewProgressReader(ctx, f), size)
		f.Close()
		if err != nil {
			return false, fmt.Errorf("%s: %w", path.Join(to, name), err)
		}
	}
	return true, c.putBytes(ctx, path.Join(to, ManifestFile), text)
}

func (c *Copies) putBytes(ctx context.Context, key string, text []byte) error {
	if err := c.store.Put(ctx, key, bytes.NewReader(text), int64(len(text))); err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	return nil
}

// getBytes downloads an object. One of more than limit bytes is an error.
func (c *Copies) getBytes(ctx context.Context, key string, limit int64) ([]byte, error) {
	r, err := c.store.Get(ctx, key)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err == nil && int64(len(text)) > limit {
		err = malformed("%s has more than %d bytes", key, limit)
	}
	return text, err
}

// getManifest downloads and verifies the manifest of the checkpoint in dir.
func (c *Copies) getManifest(ctx context.Context, dir string) (manifest, error) {
	key := path.Join(dir, ManifestFile)
	text, err := c.getBytes(ctx, key, maxManifest)
	if err != nil {
		return manifest{}, err
	}
	return parseManifest(key, text)
}

// removeCheckpoint deletes a complete or incomplete checkpoint. The manifest is deleted first, so
// that an interrupted deletion does not leave a checkpoint that appears complete.
func (c *Copies) removeCheckpoint(ctx context.Context, dir string) error {
	keys, err := c.store.List(ctx, dir)
	if err != nil {
		return err
	}
	keys = slices.DeleteFunc(keys, func(key string) bool { return path.Dir(key) != dir || !ownFile.MatchString(path.Base(key)) })
	for _, key := range append([]string{path.Join(dir, ManifestFile)}, keys...) {
		if err := c.store.Remove(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

// remoteCheckpoint is a checkpoint in a store.
type remoteCheckpoint struct {
	name     string
	manifest manifest
	err      error // from reading the manifest
}

// listCheckpoints returns a run's remote checkpoints in order of preference, and the targets of its
// pointers. The target of latest comes first, then resumable checkpoints, then the rest; each group
// is sorted newest first.
func (c *Copies) listCheckpoints(ctx context.Context, run string) (all []remoteCheckpoint, pointers map[string]string, err error) {
	base := path.Join(run, rundir.CheckpointsFolder)
	keys, err := c.store.List(ctx, base)
	if err != nil {
		return nil, nil, err
	}

	pointers = map[string]string{}
	for _, pointer := range []string{LatestFile, BestFile} {
		text, err := c.getBytes(ctx, path.Join(base, pointer), 256)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, nil, err
		}
		pointers[pointer] = strings.TrimSuffix(string(text), "\n")
	}

	for _, key := range keys {
		name, _, inDir := strings.Cut(strings.TrimPrefix(key, base+"/"), "/")
		if !inDir || !isValidName(name) || slices.ContainsFunc(all, func(o remoteCheckpoint) bool { return o.name == name }) {
			continue
		}
		m, err := c.getManifest(ctx, path.Join(base, name))
		remote := remoteCheckpoint{name: name, manifest: m, err: wrapNotExist(err)}
		if err != nil && !errors.Is(remote.err, ErrFormat) {
			return nil, nil, err
		}
		all = append(all, remote)
	}

	slices.SortStableFunc(all, func(a, b remoteCheckpoint) int {
		return cmp.Or(cmp.Compare(b.manifest.Serial, a.manifest.Serial), cmp.Compare(b.manifest.Meta.Step, a.manifest.Meta.Step))
	})
	slices.SortStableFunc(all, func(a, b remoteCheckpoint) int { return cmp.Compare(a.restoreRank(pointers), b.restoreRank(pointers)) })
	return all, pointers, nil
}

// restoreRank orders checkpoints for Restore; a lower rank is preferred.
func (o remoteCheckpoint) restoreRank(pointers map[string]string) int {
	switch {
	case o.name == pointers[LatestFile]:
		return 0
	case o.manifest.isResumable():
		return 1
	}
	return 2
}

// prune removes all copies except the keep newest resumable ones and the targets of the pointers.
func (c *Copies) prune(ctx context.Context, run string, keep int) error {
	all, pointers, err := c.listCheckpoints(ctx, run)
	if err != nil {
		return err
	}

	for _, o := range all {
		if !ownName.MatchString(o.name) {
			continue
		}
		if o.manifest.isResumable() && keep > 0 {
			keep--
			continue
		}
		if o.name != pointers[LatestFile] && o.name != pointers[BestFile] {
			if err := c.removeCheckpoint(ctx, path.Join(run, rundir.CheckpointsFolder, o.name)); err != nil {
				return fmt.Errorf("remove old copies: %w", err)
			}
		}
	}
	return nil
}
