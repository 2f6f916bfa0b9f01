package run

import (
	"path/filepath"

	"mp/internal/fspath"
)

// LocateDataset returns the path of the dataset that the job of the run in dir names. A relative path refers to the
// directory in which the run was trained. That is the parent of runs/ if the dataset is there, and otherwise the current one.
func LocateDataset(dir, path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	runs := filepath.Join(dir, "..")
	nearRuns := filepath.Join(runs, "..", path)
	isSame := fspath.Resolve(nearRuns) == fspath.Resolve(path)
	if isSame || !fspath.Exists(nearRuns) {
		return path
	}

	isDefaultFolder := filepath.Base(fspath.Resolve(runs)) == "runs"
	if isDefaultFolder || !fspath.Exists(path) {
		return nearRuns
	}
	return path
}
