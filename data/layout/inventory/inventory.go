package inventory

import (
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
)

// The inventory has a row for each image, whether it is a file or is stored in a container, and a
// field for everything that is known about the images. The rows are r.Finder.Images. To keep a
// million rows cheap, a field holds only a sample, and is read completely only if it has a role.

// FieldKind is the origin of a field.
type FieldKind uint8

const (
	FolderKind FieldKind = iota // a level of folders
	NameKind                    // a part of the file name
	ColumnKind                  // a column, array or key
	ListKind                    // membership in a list of images
)

// Field is one attribute of the images.
type Field struct {
	Name  string // as flags refer to it
	Title string // the normalised name, without that of its file
	Kind  FieldKind
	// Sample returns the values of some rows. For folders, it omits those that the description uses.
	Sample func() ([]dataset.Span, error)
	// ForEach visits all rows that have the field.
	ForEach func(visit func(image int, value string) error) error

	Tables        []*tables.Table // that have the column
	InDescription bool            // these are tables that the description names
	counterparts  []string        // the names of the same column in the joined tables of the other splits
	IsJoined      bool            // its table names no image files
	ClassFolders  []filetree.Node // the folders of this level that are labels
	UsedFolders   []dataset.Span  // those, and the ones that lead to the images of a split

	Role reading.Role
	Rule string // the name of the rule that chose the role
}

// ListedValue is the value of a ListKind field for the images in its list.
const ListedValue = "listed"

// buildInventory sets m.Fields.
func (m *Labeler) buildInventory() error {
	m.addFolderFields()
	for _, name := range []string{reading.PrefixField, reading.SuffixField, reading.ExtensionField} {
		if m.Tree.Top.Total > 0 {
			m.Fields = append(m.Fields, m.newPathField(name, NameKind))
		}
	}

	keywords := m.newPathField(reading.KeywordField, NameKind)
	sample, _ := keywords.Sample() // never fails
	isUsed := m.IsIgnored(reading.KeywordField) || slices.ContainsFunc(m.Filter, func(c reading.Clause) bool { return c.Field == reading.KeywordField })
	if isUsed || slices.ContainsFunc(sample, func(s dataset.Span) bool { return s.Value != reading.None }) {
		m.Fields = append(m.Fields, keywords)
	}

	for _, s := range m.Description.Sources() {
		for _, name := range []string{s.ColumnsFile(), s.List} {
			if name == "" {
				continue
			}
			t, err := m.OpenIdentifyingTable(name, s)
			if err != nil {
				return err
			}
			m.addTableFields(t, s)
		}
	}

	m.addContainerFields()
	m.addSidecarFields()
	for _, j := range m.Joins {
		if err := m.joinTable(j); err != nil {
			return err
		}
	}
	for _, t := range m.SideTables {
		// The numbers of patients may equal those of some images.
		if t.ImageColumn >= 0 && (!t.HasNumbers(t.ImageColumn) || t.Rows >= m.Nodes[m.Description.Primary()][0].Total) {
			m.addTableFields(t, nil)
		}
	}
	return nil
}

// newPathField returns a field whose values follow from the paths of the image files.
func (m *Labeler) newPathField(name string, kind FieldKind) *Field {
	f := &Field{Name: name, Title: name, Kind: kind}
	f.Sample = func() (spans []dataset.Span, _ error) {
		for _, i := range dataset.SampleIndices(m.CountFiles(), dataset.SampleImages) {
			spans = append(spans, dataset.Span{First: i, Count: 1, Value: reading.PathValue(name, m.Finder.Images[i].Name)})
		}
		return spans, nil
	}
	f.ForEach = func(visit func(int, string) error) error {
		for i, e := range m.Finder.Images[:m.CountFiles()] {
			if value := reading.PathValue(name, e.Name); value != "" {
				if err := visit(i, value); err != nil {
					return err
				}
			}
		}
		return nil
	}
	return f
}

// addFolderFields adds a field for each level of folders.
func (m *Labeler) addFolderFields() {
	leadsToImages := map[string]bool{}
	holdsClasses := map[string]bool{}
	parentIsLabel := false
	for _, s := range m.Description.Sources() {
		parentIsLabel = parentIsLabel || s.Labels == reading.ByParent
		for _, p := range m.Nodes[s] {
			holdsClasses[p.RelPath] = holdsClasses[p.RelPath] || s.Labels == reading.ByFolders
			for dir := p.RelPath; dir != "" && dir != "."; dir = path.Dir(dir) {
				leadsToImages[dir] = true
			}
		}
	}

	classLevel := 0 // of folders that are classes although they lead to the splits
	if m.LayoutRule == reading.SplitsInClassesRule {
		chain := m.EnclosingFolders()
		classLevel = chain[len(chain)-1].Depth() + 1
	}

	labelLevel := reading.ParseFolderLevel(m.Description.Primary().Labels)
	var levels []*Field
	var unused [][]dataset.Span
	var walk func(p filetree.Node, level int, isClass, isLettered bool)
	walk = func(p filetree.Node, level int, isClass, isLettered bool) {
		if level > len(levels) {
			levels = append(levels, m.newPathField(reading.FolderLevelName(level), FolderKind))
			unused = append(unused, nil)
		}
		if level > 0 {
			f := levels[level-1]
			s := dataset.Span{First: p.First, Count: p.Total, Value: naming.NormalizeName(p.DisplayName())}

			switch {
			case leadsToImages[p.RelPath] && level == classLevel && p.First < m.Tree.Top.Total:
				f.UsedFolders = append(f.UsedFolders, s)
				f.ClassFolders = append(f.ClassFolders, p)
			case leadsToImages[p.RelPath]:
				f.UsedFolders = append(f.UsedFolders, s)
			case isClass || parentIsLabel && len(p.Images) > 0 || level == labelLevel:
				f.UsedFolders = append(f.UsedFolders, s)
				f.ClassFolders = append(f.ClassFolders, p)
			default:
				unused[level-1] = append(unused[level-1], s)
			}
		}

		isLettered = isLettered || holdsClasses[p.RelPath] && p.GroupsByLetter
		for _, f := range p.Folders {
			if f.Total > 0 && level < dataset.MaxLevels {
				walk(p.Child(f), level+1, isLettered || holdsClasses[p.RelPath], isLettered)
			}
		}
	}

	walk(m.RootNode(), 0, false, false)
	for _, o := range m.Outside {
		walk(o.Node, 1, false, false)
	}

	for level, f := range levels {
		var sample []dataset.Span
		for _, i := range dataset.SampleIndices(len(unused[level]), dataset.SampleFolders) {
			sample = append(sample, unused[level][i])
		}
		f.Sample = func() ([]dataset.Span, error) { return sample, nil }
	}
	m.Fields = append(m.Fields, levels...)
}

// LookUpField returns the field with a name, or the only column with that title, or nil.
func (m *Labeler) LookUpField(name string) *Field {
	var titled []*Field
	for _, f := range m.Fields {
		isColumn := slices.ContainsFunc(f.Tables, func(t *tables.Table) bool {
			isQualified := strings.HasPrefix(name, t.Name+":") || t.Name == m.Description.Primary().ColumnsFile()
			return isQualified && t.FieldIndex(name) == t.FieldIndex(f.Name)
		})
		isJoined := f.IsJoined && (naming.NormalizeTitle(f.Name) == naming.NormalizeTitle(name) || slices.Contains(f.counterparts, name))
		isNamedColumn := isColumn && !reading.IsPathField(name)
		if f.Name == name || isJoined || isNamedColumn {
			return f
		} else if f.Kind == ColumnKind && f.Title == naming.NormalizeTitle(name) {
			titled = append(titled, f)
		}
	}

	if len(titled) == 1 || len(titled) > 1 && titled[0].InDescription {
		return titled[0]
	}
	return nil
}

// findField returns the field that the value of a flag names. It opens the table that the name refers to, if necessary.
func (m *Labeler) findField(flag, name string) (*Field, error) {
	file, _, _ := strings.Cut(name, ":")
	if m.LookUpField(name) == nil && naming.KindOfExtension(file) == naming.TextFile && (m.Match(file) != nil || filetree.IsFile(m.Path(file))) {
		if err := m.addNamedTable(file); err != nil {
			return nil, err
		}
	}

	f := m.LookUpField(name)
	if f == nil {
		f = m.combineColumns(name)
	}
	if f != nil {
		return f, nil
	}

	var names []string
	for _, f := range m.Fields {
		names = append(names, f.Name)
	}
	return nil, data.Errorf("open dataset %s: --%s: it has no column %q, only the fields %s", m.Dir, flag, name, plain.JoinTruncated(names, 20))
}

// combineColumns adds a field for a title that several side tables have, such as one in each class
// folder. It returns nil unless there are several.
func (m *Labeler) combineColumns(title string) *Field {
	titled := slices.DeleteFunc(slices.Clone(m.Fields), func(f *Field) bool { return f.Tables == nil || f.Title != naming.NormalizeTitle(title) })
	if len(titled) < 2 || m.LookUpField(title) != nil {
		return nil
	}

	m.Fields = slices.DeleteFunc(m.Fields, func(f *Field) bool { return slices.Contains(titled[1:], f) })
	for _, f := range titled[1:] {
		titled[0].extend(f)
	}
	titled[0].Name = title
	return titled[0]
}
