package checkpoint

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/perm"
	"mp/internal/rundir"
)

// Pointer files in CheckpointsFolder. Each contains the name of one of the checkpoint directories
// next to it.
const (
	LatestFile = rundir.LatestFile
	BestFile   = rundir.BestFile
)

// SetLatest atomically and durably points dir/latest at the named checkpoint.
func SetLatest(dir, name string) error { return setPointer(dir, LatestFile, name) }

// SetBest atomically and durably points dir/best at the named checkpoint.
func SetBest(dir, name string) error { return setPointer(dir, BestFile, name) }

// setPointer atomically writes a checkpoint's name to the file dir/pointer.
func setPointer(dir, pointer, name string) error {
	if !isValidName(name) {
		return fmt.Errorf("point %s at %q: not the name of a checkpoint", filepath.Join(dir, pointer), name)
	}
	if err := atomicfile.Write(filepath.Join(dir, pointer), []byte(name+"\n"), perm.File); err != nil {
		return fmt.Errorf("point %s at %s: %w", filepath.Join(dir, pointer), name, err)
	}
	return nil
}

// readPointer returns the path of the checkpoint that dir/pointer refers to.
func readPointer(dir, pointer string) (string, error) {
	path := filepath.Join(dir, pointer)
	b, err := bounded.ReadFile(path, 4096)
	if errors.Is(err, fs.ErrNotExist) {
		return "", malformed("%s is missing: no checkpoint was completed in this run", path)
	}
	if err != nil {
		return "", err
	}

	name := strings.TrimSuffix(string(b), "\n")
	if !isValidName(name) {
		return "", malformed("%s does not contain a checkpoint name", path)
	}
	return filepath.Join(dir, name), nil
}

// readTarget returns the path and the manifest of the checkpoint that dir/pointer refers to.
func readTarget(dir, pointer string) (path string, m manifest, err error) {
	if path, err = readPointer(dir, pointer); err == nil {
		m, err = readManifest(path)
	}
	return path, m, err
}

// Latest returns the checkpoint to resume a run from: the target of `latest` if all its checksums
// match, otherwise the newest valid checkpoint, preferring those with optimizer state. runDir is
// the run directory or its checkpoints directory. skipped has an error for each rejected
// checkpoint. err matches ErrFormat if none is valid.
func Latest(runDir string) (path string, skipped []error, err error) {
	return resolveWithFallback(runDir, LatestFile)
}

// LatestMeta returns the metadata of the target of `latest`. It reads only the manifest. The error
// matches ErrFormat if the manifest is missing or corrupt.
func LatestMeta(runDir string) (Meta, error) {
	if err := checkParentRunVersion(checkpointsDir(runDir)); err != nil {
		return Meta{}, err
	}
	_, m, err := readTarget(checkpointsDir(runDir), LatestFile)
	return m.Meta, err
}

// HasAny reports whether a run has a checkpoint, valid or not. A run that stopped in its first epoch
// may have none.
func HasAny(runDir string) bool {
	dir := filepath.Join(runDir, rundir.CheckpointsFolder)
	if _, err := os.Stat(filepath.Join(dir, LatestFile)); !errors.Is(err, fs.ErrNotExist) {
		return true // a later read reports any other Stat error
	}
	all, err := listNewestFirst(dir)
	return err == nil && len(all) > 0 && all[0].serial >= 0
}

// Best returns the target of `best`. If that is invalid, it falls back like Latest.
func Best(runDir string) (path string, skipped []error, err error) {
	return resolveWithFallback(runDir, BestFile)
}

// resolveWithFallback implements Latest and Best for the given pointer.
func resolveWithFallback(runDir, pointer string) (path string, skipped []error, err error) {
	dir := checkpointsDir(runDir)
	if err := checkParentRunVersion(dir); err != nil {
		return "", nil, err
	}

	path, err = readPointer(dir, pointer)
	if err == nil {
		err = verifyChecksums(path)
	}
	if err == nil {
		return path, nil, nil
	}

	other, skipped := findNewestValid(dir, path)
	skipped = append([]error{err}, skipped...)
	if other == "" {
		return "", skipped, fmt.Errorf("find a checkpoint in %s: %w", dir, errors.Join(skipped...))
	}
	return other, skipped, nil
}

// findNewestValid returns the newest valid checkpoint in dir other than except, or "" if there is
// none. It prefers resumable checkpoints to weights-only ones. skipped has an error for each
// rejected checkpoint.
func findNewestValid(dir, except string) (path string, skipped []error) {
	all, err := listNewestFirst(dir)
	if err != nil {
		return "", []error{wrapNotExist(err)}
	}

	sort.SliceStable(all, func(i, j int) bool { return all[i].resumable && !all[j].resumable })
	for _, e := range all {
		if e.path == filepath.Clean(except) {
			continue
		}
		if err := verifyChecksums(e.path); err != nil {
			skipped = append(skipped, err)
			continue
		}
		return e.path, skipped
	}
	return "", skipped
}

// Prune removes all checkpoints in dir except the keep newest resumable ones and the targets of
// `latest` and `best`. It also removes temporary files left by a killed process. It returns the
// paths of the removed checkpoints. Only the process that writes to dir may call it, after
// SetLatest. Directories that training did not name are neither counted nor removed.
func Prune(dir string, keep int) (removed []string, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("remove old checkpoints of %s: %w", dir, err)
		}
	}()

	all, err := listNewestFirst(dir)
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()

	kept := 0
	for _, e := range all {
		if !ownName.MatchString(filepath.Base(e.path)) {
			continue
		}
		if e.resumable && kept < keep {
			kept++
			continue
		}
		if isPointerTarget(dir, e.path) {
			continue
		}

		if err := RescueUserFiles(root, filepath.Base(e.path)); err != nil {
			return removed, err
		}
		// Rename first, so that a crash during removal leaves nothing that looks like a checkpoint.
		trash := filepath.Join(dir, removingPrefix+filepath.Base(e.path))
		if err := os.RemoveAll(trash); err != nil {
			return removed, err
		}
		if err := os.Rename(e.path, trash); err != nil {
			return removed, err
		}
		removed = append(removed, e.path)
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		return removed, err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), removingPrefix) || strings.HasPrefix(e.Name(), temporaryPrefix) {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return removed, err
			}
		}
	}
	return removed, nil
}

func isPointerTarget(dir, path string) bool {
	for _, pointer := range []string{LatestFile, BestFile} {
		if target, err := readPointer(dir, pointer); err == nil && target == path {
			return true
		}
	}
	return false
}

// checkpointsDir returns the checkpoints directory of runDir, or runDir itself if it has none.
func checkpointsDir(runDir string) string {
	inner := filepath.Join(runDir, rundir.CheckpointsFolder)
	if info, err := os.Stat(inner); err == nil && info.IsDir() {
		return inner
	}
	return runDir
}

// checkParentRunVersion checks the format version of the run that contains dir, if dir is a
// checkpoints directory.
func checkParentRunVersion(dir string) error {
	if dir = filepath.Clean(dir); filepath.Base(dir) != rundir.CheckpointsFolder {
		return nil
	}
	return CheckRunVersion(filepath.Dir(dir))
}

// Info describes a valid checkpoint of a run. Time is the modification time of its directory.
type Info struct {
	Name      string
	Meta      Meta
	Resumable bool
	Time      time.Time
	Files     []string // file names, including the manifest
}

// ListValid returns a run's resumable checkpoints and pointer targets, newest first. It omits those
// whose checksums do not match.
func ListValid(runDir string) (valid []Info, err error) {
	dir := checkpointsDir(runDir)
	all, err := listNewestFirst(dir)
	for _, e := range all {
		m, manifestErr := readManifest(e.path)
		info, statErr := os.Stat(e.path)
		isWanted := e.resumable || isPointerTarget(dir, e.path)
		if isWanted && manifestErr == nil && statErr == nil && verifyChecksums(e.path) == nil {
			files := append(slices.Sorted(maps.Keys(m.Files)), ManifestFile)
			valid = append(valid, Info{filepath.Base(e.path), m.Meta, e.resumable, info.ModTime(), files})
		}
	}
	return valid, err
}

// localCheckpoint summarizes the manifest of a checkpoint directory. Its files have not been
// verified.
type localCheckpoint struct {
	path      string
	serial    int
	step      int // completed updates
	resumable bool
}

// listNewestFirst returns the checkpoints in dir, newest first. Those with an unreadable manifest
// come last.
func listNewestFirst(dir string) ([]localCheckpoint, error) {
	found, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	var all []localCheckpoint
	for _, f := range found {
		if !f.IsDir() || !isValidName(f.Name()) {
			continue
		}
		e := localCheckpoint{path: filepath.Join(dir, f.Name()), serial: -1}
		if m, err := readManifest(e.path); err == nil {
			e.serial = m.Serial
			e.step = m.Meta.Step
			e.resumable = m.isResumable()
		}
		all = append(all, e)
	}

	// Checkpoints from different workers can have equal serials, because each was the first in its
	// own directory.
	slices.SortStableFunc(all, func(a, b localCheckpoint) int {
		return cmp.Or(cmp.Compare(b.serial, a.serial), cmp.Compare(b.step, a.step))
	})
	return all, nil
}

// nextSerial returns one more than the highest serial in dir.
func nextSerial(dir string) int {
	all, err := listNewestFirst(dir)
	if err != nil || len(all) == 0 {
		return 1
	}
	return max(all[0].serial, 0) + 1
}
