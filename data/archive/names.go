// Package archive downloads and unpacks tar and zip archives, safely and atomically. It is
// independent of dataset layouts and must not import layout. Start reading at Unpack.
package archive

import (
	"os"
	"path/filepath"
	"strings"
)

// List returns the paths of the archives in dir, sorted by name.
func List(dir string) []string {
	var found []string
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil
	}
	for _, e := range entries {
		name := e.Name()
		if !e.IsDir() && HasArchiveSuffix(name) {
			found = append(found, filepath.Join(dir, name))
		}
	}
	return found
}

// HasArchiveSuffix reports whether name has the extension of a supported archive. A plain .gz file is not an
// archive.
func HasArchiveSuffix(name string) bool {
	_, ok := CutSuffix(name)
	return ok
}

// CutSuffix removes the archive extension from name, as in photos.tar.gz to photos, and reports
// whether there was one.
func CutSuffix(name string) (string, bool) {
	lower := strings.ToLower(name)
	for _, suffix := range []string{".tar.gz", ".tar.xz", ".tar.zst", ".tar", ".tgz", ".txz", ".tzst", ".zip"} {
		if strings.HasSuffix(lower, suffix) && len(name) > len(suffix) {
			return name[:len(name)-len(suffix)], true
		}
	}
	return name, false
}
