package run

import (
	"os"
	"path/filepath"
	"time"

	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// maxLogSilence is the longest interval between a coordinator's writes to a running job's
// directory.
const maxLogSilence = 10 * time.Minute

// InUse reports whether a process is writing to the run in dir, which it then has locked. The lock
// of a coordinator on another machine is not visible, so a cluster's run also counts if its log was
// written recently.
func InUse(dir string) bool {
	if checkpoint.IsLocked(dir) {
		return true
	}
	if IsLocal(dir) {
		return false // `mp train` would hold the lock
	}
	info, err := os.Stat(filepath.Join(dir, rundir.EventsFile))
	return err == nil && time.Since(info.ModTime()) < maxLogSilence
}

// IsLocal reports whether `mp train` has written the run in dir. Only that keeps its coordinator's state in the run.
func IsLocal(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, rundir.ClusterFolder))
	return err == nil
}
