package dataset

import (
	"path"
	"slices"
	"strings"

	"mp/data/layout/filetree"
	"mp/data/layout/naming"
)

// CountSplitFolders returns the number of folders in p that are named for a split.
func CountSplitFolders(p filetree.Node) (n int) {
	for _, f := range p.ImageFolders() {
		if naming.ParseSplitName(f.DisplayName()) != "" {
			n++
		}
	}
	return n
}

// IsNamedAsCopy reports whether name is that of original with a word such as " - Copy".
func IsNamedAsCopy(name, original string) bool {
	rest, ok := strings.CutPrefix(name, original)
	return ok && naming.HasMatchingWord(rest, naming.CopyWord)
}

// Class is a folder whose images have the same label.
type Class struct {
	Name string
	filetree.Node
}

// ClassesIn returns the class folders in p.
func ClassesIn(p filetree.Node) (all []Class) {
	for _, f := range p.ImageFolders() {
		if p.GroupsByLetter {
			all = appendNestedClasses(all, f, "")
		} else {
			all = append(all, Class{naming.NormalizeName(f.DisplayName()), f})
		}
	}
	return all
}

// MarkLetterFolders finds the folders in and below f whose subfolders group classes by their
// initial, as in Places: a/abbey, a/arch, b/beach.
func (r *Reader) MarkLetterFolders(f *filetree.Folder) {
	letters := 0
	others := 0
	hasInitials := true

	for _, g := range f.Folders {
		r.MarkLetterFolders(g)
		if g.Total == 0 {
			continue
		}
		if len(g.Name) > 1 || len(g.Images) > 0 {
			others++
			continue
		}
		letters++
		for _, class := range g.Folders {
			word := naming.WordPattern.FindString(class.Name)
			startsWithLetter := len(word) > 1 && strings.HasPrefix(class.Name, word) && strings.EqualFold(word[:1], g.Name)
			hasInitials = hasInitials && (startsWithLetter || class.Total == 0)
		}
	}

	f.GroupsByLetter = letters > 1 && others == 0 && hasInitials
}

// appendNestedClasses appends the folders below p that directly contain images, such as
// apartment_building/outdoor.
func appendNestedClasses(all []Class, p filetree.Node, name string) []Class {
	for _, f := range p.ImageFolders() {
		deep := path.Join(name, naming.NormalizeName(f.Name))
		if len(f.Images) > 0 {
			all = append(all, Class{deep, filetree.Node{Folder: &filetree.Folder{Images: f.Images, Total: len(f.Images), First: f.First}, RelPath: f.RelPath}})
		}
		all = appendNestedClasses(all, f, deep)
	}
	return all
}

// ClassNames returns the sorted, distinct names of classes.
func ClassNames(classes []Class) []string {
	var names []string
	for _, c := range classes {
		names = append(names, c.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
