package files

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
)

// Size limits for files that are read into memory.
const (
	MaxStateBytes = 1 << 30 // the replicated state, or a part of it
	MaxSmallBytes = 1 << 20 // metadata
)

// ErrorText returns the text of the underlying errno, if there is one, and otherwise that of err.
func ErrorText(err error) string {
	if number, ok := errors.AsType[syscall.Errno](err); ok {
		return number.Error()
	}
	return err.Error()
}

// IsMissingOrEmpty reports whether a directory does not exist or has no entries.
func IsMissingOrEmpty(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return len(entries) == 0, err
}
