package rundir

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
)

// Is reports whether dir has the layout of a run. A job file alone does not make it one, because users keep those
// next to their images. Names are no reason to delete anything; see run.CheckOrigin.
func Is(dir string) bool {
	files := os.DirFS(filepath.Clean(dir))
	return hasAny(files, ".", JobFile) && hasAny(files, ".", CheckpointsFolder, RunFile, EventsFile)
}

// HasTrained reports whether dir is a run that has logged metrics, and so may have sample images. Searches for
// images skip it. They cannot use Is, because "checkpoints" may be a class.
func HasTrained(dir string) bool { return HasTrainedIn(os.DirFS(filepath.Clean(dir)), ".") }

// HasTrainedIn is HasTrained for a directory of files.
func HasTrainedIn(files fs.FS, dir string) bool {
	return hasAny(files, dir, JobFile) && hasAny(files, dir, MetricsFile)
}

// HasRecords reports whether a directory has a job file or a log, which is enough to display a damaged run.
func HasRecords(dir fs.FS) bool { return hasAny(dir, ".", JobFile, MetricsFile, EventsFile) }

func hasAny(files fs.FS, dir string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		_, err := fs.Stat(files, path.Join(dir, name))
		return err == nil
	})
}
