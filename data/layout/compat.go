package layout

import (
	"os"
	"path/filepath"
	"regexp"

	"mp/internal/atomicfile"
)

var releasedIndexName = regexp.MustCompile(`^[0-9a-f]{16}(\.facts)?$`)

// migrateIndices turns the subfolder in which releases kept indices into plain files, because other loaders take any
// folder for a class. An index that cannot be moved is made again.
func migrateIndices(folders []string) {
	for _, folder := range folders {
		released := filepath.Join(folder, ".mp-index")
		if info, err := os.Lstat(released); err != nil || !info.IsDir() {
			continue
		}

		entries, _ := os.ReadDir(released) // it may be another user's
		for _, e := range entries {
			if releasedIndexName.MatchString(e.Name()) {
				_ = atomicfile.Rename(filepath.Join(released, e.Name()), filepath.Join(folder, indexPrefix+e.Name()))
			}
		}
		os.Remove(released)
	}
}
