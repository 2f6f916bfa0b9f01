package dataset

import (
	"slices"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// Reader holds the state of opening one folder.
type Reader struct {
	filetree.Mounts
	Options     reading.Options
	Tree        *filetree.Tree
	Containers  *container.Dataset          // nil for a dataset of image files
	Finder      filetree.Finder             // the rows of the inventory; resolves the image paths in tables
	FilteredOut filetree.Finder             // the image files that the filter has removed from the tree
	numbered    filetree.Finder             // Finder's images without the leading zeros of their stems; filled on first use
	uploads     filetree.Finder             // Finder's images as Label Studio renames them; filled on first use
	removed     *Reader                     // see ResolveFilteredOut
	Tables      map[[4]string]*tables.Table // by name, delimiter, ids and image column
	SideTables  []*tables.Table             // all in the dataset's folder that name images
	OtherFiles  []string                    // its other text files, except documents and the annotations of single images
	Folders     map[string][]filetree.Node  // by value of Source.Images
	appearances map[int]appearance          // by row

	Overrides       reading.Source // from flags, and from a dataset.yaml that names no images
	Filter          []reading.Clause
	Ignored         []string
	Joins           []reading.Join
	DeclaresClasses bool // dataset.yaml or a known dataset has the key classes

	ChosenLabelColumns []string // of all splits, from flags and dataset.yaml

	LayoutRule      string // the names of the rules that matched
	SplitFolderRule string
	KnownName       string // name of the public dataset that was recognised, if any
	IsKnownLayout   bool   // its row provided the whole description
	MustCoverImages bool   // the labels are not declared, so no image may be left over
	Summary         Summary
	Used            map[string]bool // files that were read

	undecodable map[string]error  // by file
	relevant    map[string]string // the names of the files that MarkRelevant has recorded
}

func NewReader(dir string, o reading.Options) *Reader {
	return &Reader{
		Mounts: filetree.Mounts{Dir: dir}, Options: o,
		Finder: filetree.Finder{Indexes: map[int]*filetree.PathIndex{}}, FilteredOut: filetree.Finder{Indexes: map[int]*filetree.PathIndex{}},
		uploads:  filetree.Finder{Indexes: map[int]*filetree.PathIndex{}},
		numbered: filetree.Finder{Indexes: map[int]*filetree.PathIndex{}},
		Tables:   map[[4]string]*tables.Table{}, Folders: map[string][]filetree.Node{}, appearances: map[int]appearance{}, Used: map[string]bool{},
		undecodable: map[string]error{}, relevant: map[string]string{},
	}
}

// AsksQuestions reports whether a finding of the check is an error. dataset.yaml and the reading of
// an existing run stand as they are.
func (r *Reader) AsksQuestions() bool {
	return !r.Options.IsRecorded && !r.Summary.FromFile
}

// AreModelClasses reports whether the model that is being evaluated has all of these classes.
func (r *Reader) AreModelClasses(names []string) bool {
	return r.Options.IsForEvaluation() && !slices.ContainsFunc(names, func(name string) bool { return !r.Options.IsModelClass(name) })
}

func (r *Reader) RootNode() filetree.Node { return filetree.Node{Folder: r.Tree.Top, RelPath: ""} }

// MarkUsed records that t contributes to the dataset.
func (r *Reader) MarkUsed(t *tables.Table) { r.Used[t.File] = true }

// ImageNodes returns the folders that s.Images resolved to.
func (r *Reader) ImageNodes(s *reading.Source) (folders []filetree.Node) {
	if s.Embedded != nil {
		return []filetree.Node{s.Embedded.Node}
	}
	for _, name := range s.Images {
		folders = append(folders, r.Folders[name]...)
	}
	return folders
}

// EnclosingFolders returns the dataset's folder and the nested folders that contain all of its
// images, outermost first. It stops above a training or validation folder.
func (r *Reader) EnclosingFolders() []filetree.Node {
	chain := []filetree.Node{r.RootNode()}
	for {
		p := chain[len(chain)-1]
		subfolders := p.ImageFolders()
		if len(subfolders) != 1 || len(p.Images) > 0 {
			return chain
		}
		split := naming.ParseSplitName(subfolders[0].DisplayName())
		if split != "" && split != data.Test && CountSplitFolders(subfolders[0]) < 2 {
			return chain
		}
		chain = append(chain, subfolders[0])
	}
}

// CountFiles returns the number of rows that are scanned files. They precede the embedded ones,
// unless the dataset itself is a container.
func (r *Reader) CountFiles() int {
	if r.Containers != nil {
		return 0
	}
	n := r.Tree.Top.Total
	for _, o := range r.Outside {
		n = max(n, o.First+o.Total)
	}
	return n
}

// IsIgnored reports whether the description ignores one of names.
func (r *Reader) IsIgnored(names ...string) bool {
	return slices.ContainsFunc(r.Ignored, func(ignored string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return naming.NormalizeTitle(name) == naming.NormalizeTitle(ignored) })
	})
}
