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
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/badinput"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/internal/transfer"
)

// This file copies and restores the files of a complete run other than its checkpoints.

// indexFile lists the sizes and checksums of those copies. Earlier versions wrote none.
const indexFile = "files.json"

// copyIndex is the content of indexFile, by path within the run.
type copyIndex map[string]fileChecksum

// runCopy is what this process knows about the copies of one run.
type runCopy struct {
	index        copyIndex
	latestDigest string                 // of the weights in the last checkpoint that LatestFile was set to
	isIndexStale bool                   // the store has an older index
	synced       map[string]fs.FileInfo // of each local file, when it was last compared with its copy
	kept         map[string]bool        // the names of the checkpoints that are known to be copied
	replaced     []string               // paths that have left index, and are still in the store
}

// readIndex returns the index of a run's copies. It is empty if there is none, and after an error.
func (c *Copies) readIndex(ctx context.Context, run string) (copyIndex, error) {
	key := path.Join(run, indexFile)
	index := copyIndex{}
	text, err := c.getBytes(ctx, key, maxManifest)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return index, nil
	case err != nil:
		return index, err
	case json.Unmarshal(text, &index) != nil || index == nil:
		return copyIndex{}, malformed("%s is corrupt", key)
	}
	return index, nil
}

// CopyListing has the sizes in bytes of a run's copied files, by path within the run.
type CopyListing map[string]int64

// ListCopy lists the checkpoints in the copy of a run, and the other files that RestoreFiles would find complete.
// It verifies no checksums.
func ListCopy(ctx context.Context, store Store, run string) (CopyListing, error) {
	index, err := NewCopies(store).readIndex(ctx, run)
	if err != nil && !errors.Is(err, ErrFormat) {
		return nil, err
	}
	sizes, err := store.ListSizes(ctx, run)
	if err != nil {
		return nil, err
	}

	listing := CopyListing{}
	for key, size := range sizes {
		p := strings.TrimPrefix(key, run+"/")
		uploaded, isIndexed := index[p]
		isComplete := isIndexed && size >= uploaded.Size // a log may be newer than the index
		if isComplete || rundir.KindOf(p).IsCheckpoint() {
			listing[p] = size
		}
	}
	return listing, nil
}

// SyncRest uploads the changes to all files of rundir.List. Sync does so only with a new checkpoint, so call it when
// a run has stopped. It does nothing before Sync has found a checkpoint.
func (c *Copies) SyncRest(ctx context.Context, runDir string) error {
	if c.runs[filepath.Base(runDir)] == nil {
		return nil
	}
	return c.syncFiles(ctx, runDir, func(rundir.Kind) bool { return true })
}

// syncFiles uploads the changed files of the wanted kinds, and then the index.
func (c *Copies) syncFiles(ctx context.Context, runDir string, isWanted func(rundir.Kind) bool) (damage error) {
	run := filepath.Base(runDir)
	paths, err := rundir.List(os.DirFS(runDir))
	if err != nil {
		return fmt.Errorf("list %s: %w", runDir, err)
	}

	paths = slices.DeleteFunc(paths, func(p string) bool { return !isWanted(rundir.KindOf(p)) })
	for _, p := range paths {
		if p == rundir.RunFile { // claimRun writes that
			continue
		}
		err := c.syncFile(ctx, runDir, p)
		if errors.Is(err, ErrFormat) { // only this file is affected
			damage = errors.Join(damage, fmt.Errorf("%s: %w", path.Join(run, p), err))
		} else if err != nil {
			return fmt.Errorf("%s: %w", path.Join(run, p), err)
		}
	}

	if damage == nil {
		c.runs[run].dropReplacedCurves(paths)
	}
	return cmp.Or(c.writeIndex(ctx, run), damage)
}

// dropReplacedCurves removes the TensorBoard files from the index whose folder has other files in the run, which
// consists of paths. A coordinator that rebuilds the curves may name them differently, and TensorBoard would show both.
func (r *runCopy) dropReplacedCurves(paths []string) {
	curves := slices.DeleteFunc(slices.Clone(paths), func(p string) bool {
		return rundir.KindOf(p) != rundir.TensorBoard || r.index[p].Size == 0
	})
	for p := range r.index {
		isReplacement := func(other string) bool { return path.Dir(other) == path.Dir(p) }
		if rundir.KindOf(p) != rundir.TensorBoard || slices.Contains(curves, p) || !slices.ContainsFunc(curves, isReplacement) {
			continue
		}
		delete(r.index, p)
		delete(r.synced, p)
		r.replaced = append(r.replaced, p)
		r.isIndexStale = true
	}
}

// writeIndex uploads a run's index if it has changed, and then removes the objects that it no longer lists.
func (c *Copies) writeIndex(ctx context.Context, run string) error {
	known := c.runs[run]
	if known.isIndexStale {
		text, err := json.Marshal(known.index)
		if err != nil {
			return err
		}
		if err := c.putBytes(ctx, path.Join(run, indexFile), text); err != nil {
			return err
		}
		known.isIndexStale = false
	}

	for _, p := range known.replaced {
		if _, hasReturned := known.index[p]; hasReturned {
			continue
		}
		if err := c.store.Remove(ctx, path.Join(run, p)); err != nil {
			return fmt.Errorf("remove %s: %w", path.Join(run, p), err)
		}
	}
	known.replaced = nil
	return nil
}

// syncFile uploads the file p unless the store has it.
func (c *Copies) syncFile(ctx context.Context, runDir, p string) error {
	run := filepath.Base(runDir)
	f, _, err := openRegular(filepath.Join(runDir, p))
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}

	known := c.runs[run]
	size := info.Size()
	before := known.synced[p]
	copied := known.index[p]
	isUnchanged := before != nil && before.Size() == size && before.ModTime().Equal(info.ModTime())
	// Inputs never change and logs never lose lines, except by damage, which must not reach the copy.
	isCopiedInput := rundir.KindOf(p) == rundir.Input && copied.Size > 0
	if isUnchanged || isCopiedInput || size == 0 {
		return nil
	}
	if isShorterLog := rundir.KindOf(p) == rundir.Log && size < copied.Size; isShorterLog {
		hasLostLines, err := c.hasMoreLines(ctx, path.Join(run, p), io.NewSectionReader(f, 0, size))
		if err != nil {
			return err
		}
		if hasLostLines {
			known.synced[p] = info
			return nil
		}
	}

	_, sum, err := transfer.Sum(ctx, io.NewSectionReader(f, 0, size))
	if err != nil {
		return err
	}
	if sum != copied.SHA256 {
		if c.CheckFile != nil {
			if err := c.CheckFile(run, p); err != nil {
				return malformed("%w", err)
			}
		}
		if err := c.store.Put(ctx, path.Join(run, p), transfer.NewProgressReader(ctx, io.NewSectionReader(f, 0, size)), size); err != nil {
			return err
		}
		known.index[p] = fileChecksum{size, sum}
		known.isIndexStale = true
	}
	known.synced[p] = info
	return nil
}

// hasMoreLines reports whether the object key has more lines than local. Sizes do not tell, because a restored cluster
// may have logged the same events with shorter numbers.
func (c *Copies) hasMoreLines(ctx context.Context, key string, local io.Reader) (bool, error) {
	stored, err := c.store.Get(ctx, key)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer stored.Close()

	var storedLines, localLines lineCounter
	_, storedErr := io.Copy(&storedLines, transfer.NewProgressReader(ctx, stored))
	_, localErr := io.Copy(&localLines, transfer.NewProgressReader(ctx, local))
	return storedLines > localLines, errors.Join(storedErr, localErr)
}

// lineCounter is a writer that counts line feeds.
type lineCounter int

func (n *lineCounter) Write(p []byte) (int, error) {
	*n += lineCounter(bytes.Count(p, []byte("\n")))
	return len(p), nil
}

// ErrDamagedCopy is wrapped by the entries in Restore's result that concern a file other than a checkpoint.
var ErrDamagedCopy = badinput.New("its copy is missing or damaged")

// RestoreFiles downloads the wanted files other than checkpoints into dir. damaged names those that do not match the index.
func (c *Copies) RestoreFiles(ctx context.Context, run, dir string, isWanted func(path string) bool) (damaged []error, err error) {
	index, err := c.readIndex(ctx, run)
	if err == nil && len(index) == 0 {
		err = c.checkUnindexed(ctx, run)
	}
	if errors.Is(err, ErrFormat) {
		return []error{fmt.Errorf("%s, which lists the inputs and logs: %w", path.Join(run, indexFile), ErrDamagedCopy)}, nil
	}
	if err != nil {
		return nil, err
	}

	for _, p := range slices.Sorted(maps.Keys(index)) {
		if kind := rundir.KindOf(p); kind == rundir.Other || kind.IsCheckpoint() || !isWanted(p) {
			continue
		}

		to := filepath.Join(dir, p)
		got, err := c.downloadPrefix(ctx, path.Join(run, p), to, index[p].Size) // a log may be newer than the index
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return damaged, fmt.Errorf("%s: %w", path.Join(run, p), err)
		}
		if got == index[p] {
			continue
		}

		damaged = append(damaged, fmt.Errorf("%s: %w", path.Join(run, p), ErrDamagedCopy))
		if rundir.KindOf(p) != rundir.Log { // whose other lines are still of use
			os.Remove(to)
		}
	}
	return damaged, nil
}

// checkUnindexed returns ErrFormat if a run without an index has logs, which the versions that wrote no index did not copy.
func (c *Copies) checkUnindexed(ctx context.Context, run string) error {
	keys, err := c.store.List(ctx, run)
	isLog := func(key string) bool { return rundir.KindOf(strings.TrimPrefix(key, run+"/")) == rundir.Log }
	if err == nil && slices.ContainsFunc(keys, isLog) {
		return malformed("%s is missing", path.Join(run, indexFile))
	}
	return err
}

// downloadPrefix writes up to size bytes of an object to a new file.
func (c *Copies) downloadPrefix(ctx context.Context, key, to string, size int64) (fileChecksum, error) {
	r, err := c.store.Get(ctx, key)
	if err != nil {
		return fileChecksum{}, err
	}
	defer r.Close()

	if err := os.MkdirAll(filepath.Dir(to), perm.Dir); err != nil {
		return fileChecksum{}, err
	}
	return writeFile(createFile, to, func(w io.Writer) error {
		_, err := io.Copy(w, transfer.NewProgressReader(ctx, io.LimitReader(r, size)))
		return err
	})
}
