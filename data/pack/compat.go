package pack

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"mp/internal/atomicfile"
	"mp/internal/fspath"
	"mp/internal/glob"
)

// ReleasedFolder is where release a38c6559 keeps replaced packs, as HASH/NAME, and the claims of runs.
const ReleasedFolder = ".mp-packs"

var (
	releasedClaimName = regexp.MustCompile(`^[0-9a-f]{16}\.\d*\.run$`)
	inspectionName    = regexp.MustCompile(`^\.mp-content-\w+$`)
	useName           = regexp.MustCompile(`^\.mp-use\.`)
)

func isInReleasedFolder(path string) bool {
	return filepath.Base(filepath.Dir(filepath.Dir(path))) == ReleasedFolder
}

func listReleased(folder string) []string {
	subfolders, _ := glob.In(filepath.Join(folder, ReleasedFolder), "????????????????") // most folders have none
	return ListAll(subfolders)
}

// removeReleased deletes a pack in ReleasedFolder, and the folders that this empties.
func removeReleased(path string) error {
	if err := removeFiles(path); err != nil {
		return err
	}
	if os.Remove(filepath.Dir(path)) == nil {
		os.Remove(filepath.Dir(filepath.Dir(path)))
	}
	return nil
}

// Migrate renames what earlier releases have put in subfolders of a dataset's folder to plain files, and removes the
// emptied subfolders. What this user may not move stays, and is still found. It also repairs the hard links of a copied dataset.
func Migrate(dataset string) {
	repairAnchors(dataset)
	extra := filepath.Join(dataset, ExtraFolder)
	if !isFolder(extra) && !isFolder(filepath.Join(dataset, ReleasedFolder)) {
		return
	}
	unlock, err := lockFolder(dataset)
	if err != nil {
		return
	}
	defer unlock()

	migrateReplaced(dataset, dataset, "")
	if !isFolder(extra) {
		return
	}
	migrateReplaced(extra, dataset, extraPrefix)
	for _, path := range ListAll([]string{extra}) {
		movePack(path, filepath.Join(dataset, extraPrefix+filepath.Base(path)), false)
	}
	for _, path := range listMatching(extra, inspectionName) {
		os.Remove(path)
	}
	os.Remove(extra)
}

// isFolder is false for a symbolic link, which is the user's.
func isFolder(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

// migrateReplaced moves the content of the ReleasedFolder in from to the folder to, where the names of packs have a prefix.
func migrateReplaced(from, to, prefix string) {
	released := filepath.Join(from, ReleasedFolder)
	if !isFolder(released) {
		return
	}
	for _, path := range listMatching(to, useName) { // the release records no use
		if os.Remove(path) != nil {
			return
		}
	}

	for _, path := range listReleased(from) {
		movePack(path, filepath.Join(to, prefix+filepath.Base(path)), true)
		os.Remove(filepath.Dir(path))
	}
	for _, path := range listMatching(released, releasedClaimName) {
		_ = atomicfile.Rename(path, filepath.Join(to, ClaimPrefix+filepath.Base(path)))
	}
	os.Remove(released)
}

// movePack renames a pack with its manifest to current, or to a replaced version of that.
func movePack(path, current string, isReplaced bool) {
	info, err := ReadInfo(path)
	if err != nil {
		return
	}
	to := current
	if isReplaced || fspath.Exists(current) {
		to = locateReplaced(current, info.Hash)
	}
	if isSameFile(path, to) {
		_ = removeFiles(path)
		return
	}

	target, err := os.Readlink(path)
	wouldBreak := err == nil && !strings.HasPrefix(target, "/")
	if !wouldBreak && atomicfile.Rename(path, to) == nil {
		_ = atomicfile.Rename(manifestPath(path), manifestPath(to)) // a pack works without it
	}
}
