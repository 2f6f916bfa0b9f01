package checkpoint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/atomicfile"
	"mp/internal/rundir"
	"mp/internal/transfer"
)

// Copies mirrors the files needed to resume a run to a Store (an S3 bucket or a directory), in the
// layout of the run directory:
//
//	RUN/run.json                 identifies the run that the copies belong to
//	RUN/job.yaml
//	RUN/checkpoints/NAME/...     manifest.json, which lists the files and their checksums, is uploaded last and deleted first
//	RUN/checkpoints/latest       and best: updated once their target is complete
//
// It is not safe for concurrent use, and only one process at a time may copy a run.
type Copies struct {
	store Store

	// written maps the object key of a pointer to the checkpoint name that this process last wrote to it. It also has an
	// empty entry for each run that initRun has prepared.
	written map[string]string
}

// NewCopies returns a Copies backed by s.
func NewCopies(s Store) *Copies { return &Copies{store: s, written: map[string]string{}} }

// Size limits for objects read from a store, in bytes.
const (
	maxManifest = 64 << 20
	maxJob      = 1 << 20
)

// Sync uploads the run's best and latest checkpoints if the store lacks them, updates the store's
// pointers, and removes old copies except the keep newest resumable ones and the pointers' targets.
// Corrupt local checkpoints are not uploaded. It returns the names of the uploaded checkpoints, and
// does not access the store if the local pointers are unchanged.
func (c *Copies) Sync(ctx context.Context, runDir string, keep int) (copied []string, err error) {
	run, dir := filepath.Base(runDir), filepath.Join(runDir, rundir.CheckpointsFolder)
	defer func() {
		if err != nil {
			err = fmt.Errorf("copy the checkpoints of %s: %w", run, err)
		}
	}()
	for _, pointer := range []string{BestFile, LatestFile} {
		key := path.Join(run, rundir.CheckpointsFolder, pointer)
		for pending := true; pending; {
			from, err := readPointer(dir, pointer)
			if err != nil || c.written[key] == filepath.Base(from) {
				break // no checkpoint yet, or already uploaded
			}
			if err := c.claimRun(ctx, run, runDir); err != nil {
				return copied, err
			}
			if err := c.initRun(ctx, run, runDir); err != nil {
				return copied, err
			}
			uploaded, err := c.uploadCheckpoint(ctx, run, from)
			if current, e := readPointer(dir, pointer); err != nil && e == nil && current != from {
				continue // a newer checkpoint replaced this one during the upload
			}
			if err == nil {
				err = c.putBytes(ctx, key, []byte(filepath.Base(from)+"\n"))
			}
			if err != nil {
				return copied, err
			}
			c.written[key], pending = filepath.Base(from), false
			if uploaded {
				copied = append(copied, filepath.Base(from))
			}
		}
	}
	if len(copied) > 0 {
		err = c.prune(ctx, run, keep)
	}
	return copied, err
}

// claimRun records in the store that the copies belong to the local run. It fails if they belong to
// another run with the same name, or are newer than the local run. It is called before every
// upload, because two runs that start at the same time both find the store empty.
func (c *Copies) claimRun(ctx context.Context, run, runDir string) error {
	local, err := ReadRunInfo(runDir)
	if err != nil {
		return err
	}
	key, stored := path.Join(run, rundir.RunFile), RunInfo{}
	text, err := c.getBytes(ctx, key, maxRunInfo)
	if err == nil {
		stored, err = parseRunInfo(key, text)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !local.canOverwrite(stored) {
		return fmt.Errorf("the folder %s there %w: use another --checkpoints", run, ErrOtherRun)
	}
	if _, initialized := c.written[run]; !initialized {
		if err := c.checkNotAhead(ctx, run, runDir); err != nil {
			return err
		}
	}
	if local.UID == stored.UID {
		return nil
	}
	if text, err = local.encode(); err != nil {
		return err
	}
	return c.putBytes(ctx, key, text)
}

// checkNotAhead returns an error if the latest copy is newer than the run's latest checkpoint.
func (c *Copies) checkNotAhead(ctx context.Context, run, runDir string) error {
	all, pointers, err := c.listCheckpoints(ctx, run)
	if err != nil || len(all) == 0 {
		return err
	}
	if all[0].name != pointers[LatestFile] || all[0].err != nil {
		return nil // the store has no readable latest copy
	}
	stored := all[0].manifest.Meta
	local, _ := LatestMeta(runDir)               // without one, any copy is newer
	sameBatches := stored.JobUID == local.JobUID // another job may have renumbered the updates
	laterInEpoch := stored.Epoch == local.Epoch && sameBatches && stored.Step > local.Step
	if stored.Epoch > local.Epoch || laterInEpoch {
		return fmt.Errorf("the folder %s there %w (update %d, compared with %d): copying resumes when the run has passed them",
			run, ErrNewerState, stored.Step, local.Step)
	}
	return nil
}

// initRun removes incomplete uploads and uploads the job file, once per run and process.
func (c *Copies) initRun(ctx context.Context, run, runDir string) error {
	if _, initialized := c.written[run]; initialized {
		return nil
	}
	_ = c.store.RemoveIncomplete(ctx, run) // Best effort: incomplete uploads only waste space, and common S3 policies do not allow listing them.
	text, err := os.ReadFile(filepath.Join(runDir, rundir.JobFile))
	if err == nil {
		err = c.putBytes(ctx, path.Join(run, rundir.JobFile), text)
	}
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		c.written[run] = ""
		return nil
	}
	return err
}

// uploadCheckpoint verifies and uploads the checkpoint in the directory from, unless the store
// already has it.
func (c *Copies) uploadCheckpoint(ctx context.Context, run, from string) (uploaded bool, err error) {
	if err := verifyChecksums(from); err != nil {
		return false, err
	}
	text, err := os.ReadFile(filepath.Join(from, ManifestFile))
	if err != nil {
		return false, err
	}
	to := path.Join(run, rundir.CheckpointsFolder, filepath.Base(from))
	existing, err := c.getBytes(ctx, path.Join(to, ManifestFile), maxManifest)
	if err == nil && bytes.Equal(existing, text) {
		return false, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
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
		remote := remoteCheckpoint{name: name}
		text, err := c.getBytes(ctx, path.Join(base, name, ManifestFile), maxManifest)
		if err == nil {
			remote.manifest, err = parseManifest(path.Join(base, name, ManifestFile), text)
		}
		if remote.err = wrapNotExist(err); err != nil && !errors.Is(remote.err, ErrFormat) {
			return nil, nil, err
		}
		all = append(all, remote)
	}
	slices.SortStableFunc(all, func(a, b remoteCheckpoint) int { return cmp.Compare(b.manifest.Serial, a.manifest.Serial) })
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

// Restore creates runDir from the copies of a run: the newest checkpoint whose checksums all match,
// the best checkpoint, and the job file. runDir must not exist and is created atomically. Restore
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
	if err := os.MkdirAll(filepath.Dir(runDir), 0o755); err != nil {
		return "", nil, err
	}
	temporary, err := os.MkdirTemp(filepath.Dir(runDir), temporaryPrefix)
	if err != nil {
		return "", nil, err
	}
	defer os.RemoveAll(temporary)
	dir := filepath.Join(temporary, rundir.CheckpointsFolder)
	for _, o := range all {
		err := c.downloadCheckpoint(ctx, run, o, dir)
		if err == nil {
			name = o.name
			break
		}
		if skipped = append(skipped, err); !errors.Is(err, ErrFormat) { // the copy may be valid, so do not fall back to an older one
			return "", skipped, err
		}
	}
	if name == "" {
		return "", skipped, errors.Join(append([]error{malformed("no valid copy was found")}, skipped...)...)
	}
	if err := SetLatest(dir, name); err != nil {
		return "", skipped, err
	}
	if i := slices.IndexFunc(all, func(o remoteCheckpoint) bool { return o.name == pointers[BestFile] }); i >= 0 {
		if all[i].name != name {
			err = c.downloadCheckpoint(ctx, run, all[i], dir)
		}
		if err == nil {
			err = SetBest(dir, all[i].name)
		}
		if err != nil {
			skipped = append(skipped, err)
		}
	}
	for _, file := range []string{rundir.JobFile, rundir.RunFile} {
		text, err := c.getBytes(ctx, path.Join(run, file), maxJob)
		if err == nil && file == rundir.RunFile {
			_, err = parseRunInfo(path.Join(run, file), text)
		}
		if err == nil {
			err = os.WriteFile(filepath.Join(temporary, file), text, 0o644)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", skipped, err
		}
	}
	if err := errors.Join(os.Chmod(temporary, 0o755), atomicfile.SyncDir(temporary), atomicfile.Rename(temporary, runDir)); err != nil {
		return "", skipped, err
	}
	return name, skipped, nil
}

// downloadCheckpoint downloads and verifies a checkpoint into dir. It leaves nothing behind on
// error.
func (c *Copies) downloadCheckpoint(ctx context.Context, run string, o remoteCheckpoint, dir string) (err error) {
	to, from := filepath.Join(dir, o.name), path.Join(run, rundir.CheckpointsFolder, o.name)
	defer func() {
		if err != nil {
			os.RemoveAll(to)
			err = fmt.Errorf("%s: %w", from, err)
		}
	}()
	if o.err != nil {
		return o.err
	}
	if err := os.MkdirAll(to, 0o755); err != nil {
		return err
	}
	sizes := map[string]int64{ManifestFile: maxManifest}
	for name, sum := range o.manifest.Files {
		sizes[name] = sum.Size
	}
	for name, size := range sizes {
		r, err := c.store.Get(ctx, path.Join(from, name))
		if err != nil {
			return wrapNotExist(err)
		}
		_, err = writeFile(createFile, filepath.Join(to, name), func(w io.Writer) error {
			_, err := io.Copy(w, io.LimitReader(r, size+1)) // one extra byte is enough to detect an oversized object
			return err
		})
		r.Close()
		if err != nil {
			return err
		}
	}
	return errors.Join(verifyChecksums(to), atomicfile.SyncDir(to))
}
