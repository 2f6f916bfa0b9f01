package rundir

import (
	"os"
	"path/filepath"
	"slices"

	"mp/internal/perm"
)

// MkdirAll creates a folder for outputs, with its parents. Within another user's run the new folders are handed over
// with perm.HandOver, because they would keep that user from adding results or removing the run.
func MkdirAll(dir string) error {
	var missing []string
	parent := filepath.Clean(dir)
	for _, err := os.Stat(parent); os.IsNotExist(err) && parent != filepath.Dir(parent); _, err = os.Stat(parent) {
		missing = append(missing, parent)
		parent = filepath.Dir(parent)
	}

	if err := os.MkdirAll(dir, perm.Dir); err != nil {
		return err
	}

	if len(missing) == 0 {
		return nil
	}
	if run := findEnclosingRun(parent); run != "" {
		for _, folder := range slices.Backward(missing) {
			perm.HandOver(folder, run)
		}
	}
	return nil
}

// findEnclosingRun returns the run that is or contains dir, or "".
func findEnclosingRun(dir string) string {
	const maxDepth = 2 // as of report/attack
	for range maxDepth + 1 {
		if Is(dir) {
			return dir
		}
		dir = filepath.Join(dir, "..")
	}
	return ""
}
