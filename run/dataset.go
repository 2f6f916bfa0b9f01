package run

import (
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/fspath"
	"mp/internal/lists"
	"mp/run/job"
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

// LocateValData returns the value of --val-data for s, the job of the run in dir. If the user specified a relative path,
// it is located like the dataset and made absolute. If nothing is there, the recorded path applies.
func LocateValData(dir string, s job.Spec) string {
	if !HasRelativeValData(s) {
		return s.ValData
	}
	path, err := filepath.Abs(LocateDataset(dir, s.RelativeValData))
	if err != nil || !fspath.Exists(path) || fspath.Resolve(path) == fspath.Resolve(s.ValData) {
		return s.ValData
	}
	return path
}

// HasRelativeValData reports whether s.RelativeValData is a form of s.ValData. It is not if a job file was edited.
func HasRelativeValData(s job.Spec) bool {
	withoutParents := filepath.Join("/", s.RelativeValData)
	return s.RelativeValData != "" && filepath.IsAbs(s.ValData) && strings.HasSuffix(s.ValData, withoutParents)
}

// LocateDatasets returns s, the job of the run in dir, with paths of its datasets that are valid in the working directory.
// An existing path stays, since callers compare the images with the run's. One that changes becomes absolute, because the
// job may be recorded again.
func LocateDatasets(dir string, s job.Spec) job.Spec {
	locate := func(path string) string {
		located := LocateDataset(dir, path)
		if absolute, err := filepath.Abs(located); err == nil && located != path && !fspath.Exists(path) {
			return absolute
		}
		return path
	}

	s.ValData = LocateValData(dir, s)
	s.Data = locate(s.Data)
	extra := job.SplitPaths(s.ExtraData)
	if located := lists.Map(extra, locate); !slices.Equal(located, extra) {
		s.ExtraData = job.JoinPaths(located)
	}
	return s
}
