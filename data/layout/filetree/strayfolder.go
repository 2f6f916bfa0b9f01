package filetree

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mp/data/layout/naming"
	"mp/internal/outputs"
	"mp/internal/shell"
)

// DescribeStrayFolder returns a warning if a folder that mp creates by default is among or in a dataset's class folders,
// and otherwise "". option moves the folder.
func DescribeStrayFolder(path, option string) string {
	folder := outputs.Follow(path)
	parent := filepath.Dir(folder)
	var mistake string
	switch {
	case IsAmongClasses(folder):
		mistake = "a class"
	case HasImage(parent) && IsAmongClasses(filepath.Join(filepath.Dir(parent), filepath.Base(folder))):
		mistake = "part of a class"
	default:
		return ""
	}

	return fmt.Sprintf("%s is inside a dataset, where other tools, such as torchvision's ImageFolder, take it for %s: "+
		"run mp from another folder, or pass %s with a path outside the dataset", shell.QuotePath(path), mistake, option)
}

// IsAmongClasses reports whether at least two, and at least half, of the folders next to path have a user's images.
func IsAmongClasses(path string) bool {
	const maxFolders = 16
	dir := filepath.Dir(path)
	recorded := outputs.In(dir)

	var folders, classes int
	for _, name := range SampleNames(dir) {
		other := filepath.Join(dir, name)
		if name[0] == '.' || other == path || recorded[name] || !IsDir(other) {
			continue
		}

		names := SampleNames(other)
		i := slices.IndexFunc(names, naming.HasImageExtension)
		if i >= 0 && !outputs.Picture().Describes(filepath.Join(other, names[i])) {
			classes++
		}

		folders++
		if folders == maxFolders {
			break
		}
	}

	return classes >= 2 && 2*classes >= folders
}

// HasImage reports whether SampleNames finds an image in dir.
func HasImage(dir string) bool {
	return slices.ContainsFunc(SampleNames(dir), naming.HasImageExtension)
}

// SampleNames returns up to 256 names in dir, or none if it is not a readable directory.
func SampleNames(dir string) []string {
	if !IsDir(dir) { // opening a named pipe would block
		return nil
	}

	f, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer f.Close()
	names, _ := f.Readdirnames(256)
	return names
}
