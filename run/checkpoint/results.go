package checkpoint

import (
	"os"
	"path/filepath"

	"mp/internal/fspath"
	"mp/internal/rundir"
)

// FindBestOf returns the intact best checkpoint that belongs with the state that --resume path
// loads, where path is a run or an input of one. It returns "" for any other checkpoint, and for a
// run that has no best epoch yet.
func FindBestOf(path string) (string, error) {
	if carried := rundir.CarriedBest(path); filepath.Base(path) == ManifestFile && fspath.Exists(carried) {
		return filepath.Dir(carried), verifyChecksums(filepath.Dir(carried))
	}
	latest, err := LatestMeta(path)
	if err != nil || latest.BestEpoch == 0 {
		return "", nil
	}
	return checkTarget(path, BestFile, latest.BestEpoch)
}

// CheckResults verifies that a run has intact checkpoints of its last epoch and, unless bestEpoch is
// 0, of its best one. The error names the file that is missing or damaged.
func CheckResults(runDir string, epochs, bestEpoch int) error {
	_, err := checkTarget(runDir, LatestFile, epochs)
	if err == nil && bestEpoch > 0 {
		_, err = checkTarget(runDir, BestFile, bestEpoch)
	}
	return err
}

// RemoveDanglingBest removes a run's pointer to its best checkpoint if that does not exist.
func RemoveDanglingBest(runDir string) error {
	dir := checkpointsDir(runDir)
	if target, err := readPointer(dir, BestFile); err != nil || fspath.Exists(target) {
		return nil
	}
	return os.Remove(filepath.Join(dir, BestFile))
}

// checkTarget returns the checkpoint that a pointer names, and an error unless it is intact and from the given epoch.
func checkTarget(runDir, pointer string, epoch int) (string, error) {
	path, err := readPointer(checkpointsDir(runDir), pointer)
	if err != nil {
		return "", err
	}
	if m, err := readManifest(path); err == nil && m.Meta.Epoch != epoch {
		return "", malformed("the %s checkpoint, %s, is from epoch %d instead of %d", pointer, path, m.Meta.Epoch, epoch)
	}
	return path, verifyChecksums(path)
}
