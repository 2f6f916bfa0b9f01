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
	uploads     filetree.Finder             // Finder's images as Label Studio renames them; filled on first use
	removed     *Reader                     // see ResolveFilteredOut
	Tables      map[[3]string]*tables.Table // by name, delimiter and ids
	SideTables  []*tables.Table             // all that detection has found to list images
	OtherTables []string                    // text files that list no image files, and may be joined
	Folders     map[string][]filetree.Node  // by value of Source.Images
	appearances map[int]appearance          // by row

	Overrides reading.Source // from flags, and from a dataset.yaml that names no images
	Filter    []reading.Clause
	Ignored   []string

	ChosenLabelColumns []string // of all splits, from flags and dataset.yaml

	LayoutRule        string // the names of the rules that matched
	SplitFolderRule   string
	KnownName         string // name of the public dataset that was recognised, if any
	IsKnownLayout     bool   // its row provided the whole description
	DiffersFromLegacy bool
	HasNamedSplits    bool // the table that --labels names assigns the splits

	TableErr error // why a file that is named like a table is unusable; reported if no labels are found
	Summary  Summary
	Used     map[string]bool // files that were read

	undecodable map[string]error  // by file
	relevant    map[string]string // the names of the files that MarkRelevant has recorded
}

func NewReader(dir string, o reading.Options) *Reader {
	return &Reader{
		Mounts: filetree.Mounts{Dir: dir}, Options: o,
		Finder: filetree.Finder{Indexes: map[int]*filetree.PathIndex{}}, FilteredOut: filetree.Finder{Indexes: map[int]*filetree.PathIndex{}},
		uploads: filetree.Finder{Indexes: map[int]*filetree.PathIndex{}},
		Tables:  map[[3]string]*tables.Table{}, Folders: map[string][]filetree.Node{}, appearances: map[int]appearance{}, Used: map[string]bool{},
		undecodable: map[string]error{}, relevant: map[string]string{},
	}
}

// AsksQuestions reports whether a finding of the check is an error. dataset.yaml and the reading of
// an existing run stand as they are.
func (r *Reader) AsksQuestions() bool {
	return r.Options.Mode == reading.Checked && !r.Summary.FromFile
}

// AppliesRevisedRule reports whether a rule that the mode Legacy lacks may change the reading, and
// records that it does. Call it after the rule's other conditions.
func (r *Reader) AppliesRevisedRule() bool {
	r.DiffersFromLegacy = r.DiffersFromLegacy || r.Options.Mode != reading.Legacy
	return r.Options.Mode != reading.Legacy
}

// AppliesRevision is like AppliesRevisedRule, for a revision that the options may withhold.
func (r *Reader) AppliesRevision(revision reading.Revisions) bool {
	if r.Options.Withheld()&revision != 0 {
		r.Summary.Withheld |= revision
		return false
	}
	r.Summary.Revisions |= revision
	return true
}

// AreModelClasses reports whether the model that is being evaluated has all of these classes.
func (r *Reader) AreModelClasses(names []string) bool {
	return r.Options.IsForEvaluation() && !slices.ContainsFunc(names, func(name string) bool { return !r.Options.IsModelClass(name) })
}

func (r *Reader) RootNode() filetree.Node { return filetree.Node{Folder: r.Tree.Top, RelPath: ""} }

// NoteDoubtfulTitle warns if the first line of a file of class names may be a title, which would shift all names.
func (r *Reader) NoteDoubtfulTitle(t *tables.Table) {
	if t.DoubtfulTitle != "" {
		r.Summary.AddNote("the last class in %s has no images; if its first line, %s, is a column title, delete that line, or all names are wrong",
			t.Name, t.DoubtfulTitle)
	}
}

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
		if split, rest := naming.SplitFromName(subfolders[0].DisplayName()); split != "" && split != data.Test && rest == "" {
			if inner, _, _ := r.FindSplitFolders(subfolders[0]); len(inner) < 2 {
				return chain
			}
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
