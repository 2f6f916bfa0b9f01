package dataset

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// ListTextFiles returns the text files in and below p, except for ignored ones, documents and the annotations of single images.
func (r *Reader) ListTextFiles(p filetree.Node) (names []string) {
	for _, base := range p.TextFiles {
		name := r.DescriptionPath(path.Join(p.RelPath, base))
		if !r.isAnnotation(base) && !tables.IsDocument(base) && !r.IsIgnored(name) {
			names = append(names, name)
		}
	}
	for _, f := range p.Folders {
		names = append(names, r.ListTextFiles(p.Child(f))...)
	}
	return names
}

// isAnnotation reports whether a text file is named after an image, as 3.json and 3.jpg.txt are.
func (r *Reader) isAnnotation(base string) bool {
	return r.FindPath(naming.Stem(base), filetree.Query{}) != filetree.Missing && !tables.HasStandardName(base)
}

// FindJSONAnnotation returns a JSON file in or below p that is named after an image, or "".
func (r *Reader) FindJSONAnnotation(p filetree.Node) string {
	for _, base := range p.TextFiles {
		if path.Ext(base) == ".json" && r.isAnnotation(base) {
			return path.Join(p.RelPath, base)
		}
	}
	for _, f := range p.Folders {
		if name := r.FindJSONAnnotation(p.Child(f)); name != "" {
			return name
		}
	}
	return ""
}

// FindTables sorts the text files in and below p into those that name images and the others.
func (r *Reader) FindTables(p filetree.Node) (found []*tables.Table, others []string) {
	return r.SortTables(r.ListTextFiles(p))
}

// SortTables sorts text files into those that name images and the others.
func (r *Reader) SortTables(names []string) (found []*tables.Table, others []string) {
	for _, name := range names {
		t, err := r.OpenTable(name, &reading.Source{Delimiter: r.Overrides.Delimiter, ImageColumn: r.Overrides.ImageColumn})
		if err == nil && t.NamesImages(r) && !namesClasses(t) {
			found = append(found, t)
		} else {
			others = append(others, name)
		}
	}
	return found, others
}

// namesClasses reports whether t is a file of class names, whose cells may equal the stems of images.
func namesClasses(t *tables.Table) bool {
	return tables.IsClassFile(t.Name) && !slices.ContainsFunc(t.Sample[0], naming.IsImageName)
}

// ListFilesAround returns the files other than images and documents that may belong to the labels of s, the nearest first.
// They are in the folder of its table or its class folders, and in those above it that belong to the same dataset. For
// one split of an export, such as export/val, that includes the export.
func (r *Reader) ListFilesAround(s *reading.Source) (names []string) {
	dir := s.Images[0]
	if reading.IsTable(s.Labels) {
		dir = path.Dir(s.Labels)
	}

	for {
		entries, _ := os.ReadDir(r.Path(dir)) // the scan has reported errors
		for _, e := range entries {
			name := path.Join(dir, e.Name())
			kind := naming.KindOf(e.Name())
			isCandidate := !e.IsDir() && (kind == naming.TextFile || kind == naming.OtherFile)
			isDocument := tables.IsDocument(name) && e.Name() != naming.DescriptionFile
			if isCandidate && !isDocument && !r.IsIgnored(name) && !r.isAnnotation(e.Name()) {
				names = append(names, name)
			}
		}

		isInside := filepath.IsLocal(dir) && dir != "." || slices.ContainsFunc(r.Outside, func(m filetree.Mount) bool { return strings.HasPrefix(dir, m.Dir+"/") })
		isSplit := naming.ParseSplitName(filepath.Base(reading.AbsoluteIfExists(r.Path(dir)))) != "" && !r.Options.Unpacked
		if !isInside && !isSplit {
			return names
		}
		dir = path.Join(dir, "..")
	}
}
