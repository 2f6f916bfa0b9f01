package archive

import (
	"os"
	"path/filepath"
)

// IsUnchanged reports whether dir is provably as it was unpacked, apart from what mp has added.
func IsUnchanged(dir string) bool {
	recorded, err := os.ReadFile(filepath.Join(dir, listingName)) // earlier versions wrote none
	if err != nil {
		return false
	}
	current, err := hashListing(dir)
	return err == nil && current == string(recorded)
}
