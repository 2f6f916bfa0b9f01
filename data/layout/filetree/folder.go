package filetree

import (
	"slices"
	"strings"
	"unicode/utf8"

	"mp/data/layout/naming"
)

// FindStem returns the index of an image in f with a stem, other than the index except, or -1. f
// may be nil.
func (f *Folder) FindStem(wanted string, except int) int {
	return f.FindImage(wanted+".", func(i int, name string) bool { return i != except && naming.Stem(name) == wanted })
}

// FindImage returns the index of one of the first images in f that start with prefix and satisfy
// keep, or -1.
func (f *Folder) FindImage(prefix string, keep func(i int, name string) bool) int {
	if f == nil {
		return -1
	}
	first, _ := slices.BinarySearch(f.Images, prefix)
	for i := first; i < min(first+8, len(f.Images)) && strings.HasPrefix(f.Images[i], prefix); i++ {
		if keep(f.First+i, f.Images[i]) {
			return f.First + i
		}
	}
	return -1
}

func (f *Folder) DisplayName() string { return naming.DisplayName(f.Name) }

// FindInvalidName returns the name of a folder below f that is not UTF-8, or "".
func (f *Folder) FindInvalidName() (name string) {
	for i := 0; i < len(f.Folders) && name == ""; i++ {
		if name = f.Folders[i].Name; utf8.ValidString(name) {
			name = f.Folders[i].FindInvalidName()
		}
	}
	return name
}

// AddFolderNames adds the names of all folders with images below f to names, and returns it.
func (f *Folder) AddFolderNames(names map[string]bool) map[string]bool {
	for _, g := range f.Folders {
		if g.Total > 0 {
			names[g.Name] = true
			g.AddFolderNames(names)
		}
	}
	return names
}

// Subfolder returns the folder in f with a name, or nil. f may be nil.
func (f *Folder) Subfolder(name string) *Folder {
	if f == nil {
		return nil
	}
	if i, ok := slices.BinarySearchFunc(f.Folders, name, func(g *Folder, name string) int { return strings.Compare(g.Name, name) }); ok {
		return f.Folders[i]
	}
	return nil
}
