package inventory

import (
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/lists"
)

// This file adds the tables that are neither labels nor lists to the inventory.

// addNamedTable adds the fields of the tables that a flag or dataset.yaml names. pattern may have wildcards.
func (m *Labeler) addNamedTable(pattern string) error {
	files := []string{pattern}
	if strings.Contains(pattern, "*") {
		files = lists.Map(m.Match(pattern), func(p filetree.Node) string { return p.RelPath })
	}

	for _, file := range files {
		t, err := m.OpenTable(file, &reading.Source{})
		if err != nil {
			return err
		}
		if m.Containers == nil && t.ImageColumn >= 0 && !t.HasNumbers(t.ImageColumn) {
			m.addTableFields(t, nil)
		} else if err := m.joinOnSharedTitle(file); err != nil {
			return err
		}
	}
	return nil
}

// NameSplitList returns the field that a list of one split shares with those of the other splits and
// classes, and the list's split: *_ids.txt for train_ids.txt, or */*.txt for cat/test.txt. The name
// is "" for any other list.
func (m *Labeler) NameSplitList(file string) (name string, split data.Split) {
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
