package archive

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"mp/internal/atomicfile"
	"mp/internal/perm"
)

// listingName is the file in an unpacked folder that has the result of hashListing after unpacking.
const listingName = ".mp-listing"

// derivedName matches what mp adds to a dataset's folder.
var derivedName = regexp.MustCompile(`^\.mp-(unpacked|listing|notes|skipped|content-\w+)$|^(train|val|test)(-\d+)?\.pack(\.made|(\.segments)?\.part)?$`)

// hashListing returns a digest of the paths, sizes and modification times of the files below dir.
func hashListing(dir string) (string, error) {
	h := sha256.New()
	dir = filepath.Clean(dir)
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || derivedName.MatchString(e.Name()) {
			return err
		}
		info, err := e.Info()
		if err == nil {
			fmt.Fprintf(h, "%q %d %d\n", strings.TrimPrefix(path, dir), info.Size(), info.ModTime().UnixNano())
		}
		return err
	})
	return fmt.Sprintf("%x\n", h.Sum(nil)), err
}

func recordListing(dir string) error {
	digest, err := hashListing(dir)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, listingName), []byte(digest), perm.File)
}

// clearOutdated deletes the folder of an archive's earlier version if it is provably as it was unpacked. Otherwise
// it moves the folder to keptDir, which is hidden so that it is not read as data.
func clearOutdated(dir string) (keptDir string, err error) {
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if IsUnchanged(dir) {
		return "", os.RemoveAll(dir)
	}
	parent, err := perm.MkdirTemp(filepath.Dir(dir), ".mp-kept-")
	if err != nil {
		return "", err
	}
	keptDir = filepath.Join(parent, filepath.Base(dir))
	return keptDir, atomicfile.Rename(dir, keptDir)
}

// IsUnchanged reports whether dir is provably as it was unpacked, apart from what mp has added.
func IsUnchanged(dir string) bool {
	recorded, err := os.ReadFile(filepath.Join(dir, listingName)) // earlier versions wrote none
	if err != nil {
		return false
	}
	current, err := hashListing(dir)
	return err == nil && current == string(recorded)
}
