// Package atomicfile replaces files atomically: readers see the old content or the new, never a part.
//
// It owns how a file gets its name, and nothing of what is in it. It must never import anything of mp.
package atomicfile

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"
)

// Write writes a file, durably: whoever reads it sees all of it or what was there before. mode is subject to the umask.
func Write(path string, content []byte, mode os.FileMode) error {
	f, err := New(path, mode)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	defer f.Cleanup()
	_, err = f.Write(content)
	if err == nil {
		err = f.CloseAtomicallyReplace()
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// New begins such a file beside its place, where a rename is always possible.
func New(path string, mode os.FileMode) (*renameio.PendingFile, error) {
	return renameio.NewPendingFile(path, renameio.WithTempDir(filepath.Dir(path)), renameio.WithPermissions(mode))
}
