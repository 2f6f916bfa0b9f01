// Package archive downloads and unpacks tar and zip archives, safely and atomically. It knows nothing of how a dataset is laid out, and
// must never import layout. Start reading at Unpack.
package archive

import (
	"os"
	"path/filepath"
	"strings"
)

// List lists the archives directly in dir, in the order of their names.
func List(dir string) []string {
	var found []string
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil
	}
	for _, e := range entries {
		name := e.Name()
		if !e.IsDir() && IsName(name) {
			found = append(found, filepath.Join(dir, name))
		}
	}
	return found
}

// IsName says whether a file is an archive that mp unpacks. A .gz that is no .tar.gz holds one file.
func IsName(name string) bool {
	_, ok := CutSuffix(name)
	return ok
}

// CutSuffix takes the ending of an archive off its name: photos of photos.tar.gz.
func CutSuffix(name string) (string, bool) {
	lower := strings.ToLower(name)
	for _, ending := range []string{".tar.gz", ".tar.xz", ".tar.zst", ".tar", ".tgz", ".txz", ".tzst", ".zip"} {
		if strings.HasSuffix(lower, ending) && len(name) > len(ending) {
			return name[:len(name)-len(ending)], true
		}
	}
	return name, false
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
