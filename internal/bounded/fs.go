package bounded

import (
	"fmt"
	"io/fs"
)

// ReadFS returns the content of a regular file of at most limit bytes.
func ReadFS(dir fs.FS, name string, limit int64) ([]byte, error) {
	info, err := fs.Stat(dir, name)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file", name)
	case info.Size() > limit:
		return nil, fmt.Errorf("%w: %s is larger than %d bytes", ErrLimit, name, limit)
	}
	return fs.ReadFile(dir, name)
}
