// Package diskfull recognizes a full disk or an exhausted quota, and words the message for it.
package diskfull

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

func causes() []syscall.Errno { return []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT} }

// Is reports whether err is due to a lack of space.
func Is(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// FindCause returns the system's error for a lack of space that text quotes, or nil. It is for errors of other processes.
func FindCause(text string) error {
	for _, cause := range causes() {
		if strings.Contains(text, cause.Error()) {
			return cause
		}
	}
	return nil
}

// Describe returns the message for an error that Is matches. It names a folder rather than a temporary file. It does not advise
// repeating the command, which may start another run.
func Describe(err error) string {
	const advice = "free up space; `mp doctor` shows what mp stores"
	failed, hasPath := errors.AsType[*fs.PathError](err)
	if hasPath && strings.HasPrefix(failed.Path, "/dev/") && !strings.HasPrefix(failed.Path, "/dev/shm/") { // an output stream
		return err.Error()
	}
	if !hasPath || !Is(failed) {
		return err.Error() + "; " + advice
	}
	return "cannot write to " + findFolder(failed.Path) + ": " + FindCause(failed.Error()).Error() + "; " + advice
}

// findFolder returns the innermost folder of path that exists and is not hidden.
func findFolder(path string) string {
	dir := filepath.Dir(path)
	_, err := os.Stat(dir)
	isHidden := strings.HasPrefix(filepath.Base(dir), ".") && filepath.Base(dir) != ".."
	if dir != filepath.Dir(dir) && (err != nil || isHidden) {
		return findFolder(dir)
	}
	return dir
}
