package pack

import (
	"path/filepath"
	"regexp"
	"strings"

	"mp/internal/fspath"
)

// The packs of extra data have no validation split, so they must not replace those that the same images have as a main
// dataset. In the user's cache they are in ExtraFolder; beside the images, their names start with extraPrefix.
const (
	ExtraFolder = ".mp-extra"
	extraPrefix = ExtraFolder + "."
)

var extraName = regexp.MustCompile(`^\.mp-extra\.train.*\.pack$`)

// AsExtraData returns s for packing its images as extra data. The first of s.Folders must be the dataset's.
func (s Packs) AsExtraData() Packs {
	s.extraDataset = s.Folders[0]
	folders := []string{s.extraDataset}
	for i, folder := range s.Folders {
		subfolder := filepath.Join(folder, ExtraFolder)
		if i > 0 || fspath.Exists(subfolder) { // Migrate may not have been able to empty that of a release
			folders = append(folders, subfolder)
		}
	}
	s.Folders = folders
	return s
}

// prefixIn returns the start of the names of the packs in folder.
func (s Packs) prefixIn(folder string) string {
	if folder == s.extraDataset {
		return extraPrefix
	}
	return ""
}

// isExtra reports whether path is that of a current pack of extra data beside its images.
func isExtra(path string) bool { return strings.HasPrefix(filepath.Base(path), extraPrefix) }
