package inventory

import (
	"cmp"
	"os"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// This file adds the tables that detection does not use to the inventory.

// findTablesInClasses returns the tables of images in a few class folders, which suggest that these
// are not classes. Detection does not look there.
func (m *Labeler) findTablesInClasses() (located []*tables.Table) {
	for _, f := range m.Fields {
		if len(f.ClassFolders) > dataset.MaxFewValues || m.IsKnownLayout {
			continue
		}
		for _, p := range f.ClassFolders {
			for _, name := range p.TextFiles {
				if !tables.IsImageListName(name) || tables.IsIgnoredTextFile(p, name) {
					continue
				}
				if t, err := m.OpenImageList(m.DescriptionPath(path.Join(p.RelPath, name)), &reading.Source{}); err == nil && t.Header != nil {
					located = append(located, t)
				}
			}
		}
	}
	return located
}

// addListsInClasses adds lists such as cat/test.txt.
func (m *Labeler) addListsInClasses() {
	for _, f := range m.Fields {
		for _, p := range f.ClassFolders {
			for i := 0; i < len(p.TextFiles) && len(p.TextFiles) <= tables.MaxTextFiles && !m.IsKnownLayout; i++ {
				if name := p.TextFiles[i]; tables.SplitOfTable(name) != "" && p.FindStem(naming.Stem(name), -1) < 0 {
					m.addOtherTable(m.DescriptionPath(path.Join(p.RelPath, name)))
				}
			}
		}
	}
}

// addOtherTable adds the fields of a file that lists images or can be joined, and of no other.
func (m *Labeler) addOtherTable(name string) {
	if info, err := os.Stat(m.Path(name)); err != nil {
		return
	} else if info.Size() > tables.MaxJoined {
		m.Summary.AddNote("%s is not checked for labels or splits, because it exceeds the limit of %d MiB for joined tables", name, tables.MaxJoined>>20)
		return
	}

	if m.Containers == nil {
		if t, err := m.OpenImageList(name, &reading.Source{}); err == nil {
			m.addTableFields(t, nil)
			return
		}
	}
	m.joinTable(name)
}

// addNamedTable adds the fields of a table that a flag or dataset.yaml names, and of the tables of
// the other splits that share them. file may have wildcards. Its rows must match images.
func (m *Labeler) addNamedTable(file string) error {
	var listErr error
	if !strings.Contains(file, "*") && m.Containers == nil {
		var t *tables.Table
		if t, listErr = m.OpenImageList(file, &reading.Source{}); listErr == nil {
			m.addTableFields(t, nil)
			return nil
		}
	}

	dir, base := path.Split(file)
	m.addOtherTable(file)
	for _, p := range m.Match(dir + naming.SplitInName.ReplaceAllString(base, "*")) {
		if p.Folder == nil && tables.SplitOfTable(p.RelPath) != "" {
			m.addOtherTable(p.RelPath)
		}
	}

	isFromFile := func(f *Field) bool {
		name, _, _ := strings.Cut(f.Name, ":")
		return !f.IsUnmatched && tables.VariantName(name) == tables.VariantName(file)
	}
	if slices.ContainsFunc(m.Fields, isFromFile) {
		return nil
	}
	return cmp.Or(listErr, data.Errorf("read %s: its rows match no images; it needs a column of keys, or one row for each image", m.Path(file)))
}

// nameSplitList returns the field that a list of one split shares with those of the other splits and
// classes, and the list's split: *_ids.txt for train_ids.txt, or */*.txt for cat/test.txt. The name
// is "" for any other list.
func (m *Labeler) nameSplitList(file string) (name string, split data.Split) {
	dir, base := path.Split(file)
	if split = tables.SplitOfTable(file); split == "" || !naming.SplitInName.MatchString(base) {
		return "", ""
	}

	isOwnFolder := func(p filetree.Node) bool { return p.RelPath+"/" == dir }
	if slices.ContainsFunc(m.Fields, func(f *Field) bool { return slices.ContainsFunc(f.ClassFolders, isOwnFolder) }) {
		dir = path.Join(path.Dir(path.Dir(file)), "*")
	}
	return path.Join(dir, naming.SplitInName.ReplaceAllString(base, "*")), split
}

// addUnreadableSplits adds a field without rows for each file that seems to assign splits, in a
// format that is not read as a table.
func (m *Labeler) addUnreadableSplits() {
	for _, name := range m.Tree.SplitFiles {
		isSplitColumn := func(title string) bool {
			return naming.SplitWord.MatchString(title) || tables.SplitTitle.MatchString(title)
		}
		if naming.IsSplitFileName(name) || slices.ContainsFunc(container.ReadParquetTitles(m.Path(name)), isSplitColumn) {
			m.addUnmatchedField(name)
		}
	}
}

func (m *Labeler) addUnmatchedField(name string) {
	m.Fields = append(m.Fields, &Field{Name: name, Kind: ListKind, Sample: func() ([]dataset.Span, error) { return nil, nil }, IsUnmatched: true})
}
