package dataset

import (
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/reading"
)

// FilterPaths removes the images from the scanned folder p that the clauses on paths leave out, so
// that detection does not see them. The levels of a folder outside the dataset are unrelated to the
// dataset's, so only exclusions apply to them.
func (r *Reader) FilterPaths(p filetree.Node) {
	filter := slices.DeleteFunc(slices.Clone(r.Filter), func(c reading.Clause) bool {
		selectsOutsideLevel := p.RelPath != "" && !c.Excludes && reading.ParseFolderLevel(c.Field) > 0
		return !reading.IsPathField(c.Field) || selectsOutsideLevel
	})
	if len(filter) == 0 {
		return
	}
	r.removeImages(p, func(p filetree.Node, name string) bool {
		return slices.ContainsFunc(filter, func(c reading.Clause) bool {
			value := reading.PathValue(c.Field, name)
			// Loose images next to the wanted folders are in none of them.
			isLoose := p.RelPath == "" || reading.ParseFolderLevel(c.Field) == p.Depth()+1 && p.Subfolder(c.Values[0]) != nil
			return (value != "" || isLoose) && !c.Keeps(value)
		})
	})
}

// RemoveValData removes the folder of --val-data from the tree, as a filter would.
func (r *Reader) RemoveValData() {
	r.removeImages(r.RootNode(), func(_ filetree.Node, name string) bool { return r.IsInValData(name) })
}

// IsInValData reports whether a file of the dataset is in the folder of --val-data.
func (r *Reader) IsInValData(name string) bool {
	return r.Options.ValData != "" && strings.HasPrefix(name, path.Clean(r.Options.ValData)+"/")
}

// removeImages moves the rejected images in and below p to r.FilteredOut. isRejected gets an image's folder and path.
func (r *Reader) removeImages(p filetree.Node, isRejected func(filetree.Node, string) bool) {
	p.Images = slices.DeleteFunc(p.Images, func(name string) bool {
		name = path.Join(p.RelPath, name)
		if !isRejected(p, name) {
			return false
		}
		r.FilteredOut.Images = append(r.FilteredOut.Images, data.Entry{Name: name})
		return true
	})
	p.Total = len(p.Images)
	p.Folders = slices.DeleteFunc(p.Folders, func(f *filetree.Folder) bool {
		hadImages := f.Total > 0
		r.removeImages(p.Child(f), isRejected)
		p.Total += f.Total
		return hadImages && f.Total == 0 // with its tables
	})
}
