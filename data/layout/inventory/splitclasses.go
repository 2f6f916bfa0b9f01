package inventory

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"

	"mp/data"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/textfile"
)

// This file handles splits that were exported separately, each with its own file of class names.

// renumberSplits converts the numeric labels of each table that has its own class file to the numbers of the description's.
func (m *Labeler) renumberSplits() error {
	if len(m.Description.Classes) != 1 {
		return nil
	}
	for _, s := range m.Description.Sources() {
		if s != m.Description.Primary() && reading.IsTable(s.Labels) {
			if err := m.renumberSplit(s); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *Labeler) renumberSplit(s *reading.Source) error {
	primaryNumbers := m.listNumbers(m.Description.Primary())
	numbers := m.listNumbers(s)
	if primaryNumbers == nil || numbers == nil {
		return nil
	}

	shared, err := m.readClassFile(m.Description.Classes[0])
	if err != nil {
		return err
	}
	own := m.findOwnClassFile(s, shared)
	if own == nil || !own.ResolvesColumns() {
		return nil
	}

	sharedNames, err := shared.ParseClassNames(primaryNumbers)
	if err != nil {
		return nil // namesForIndices reports it
	}
	ownNames, err := own.ParseClassNames(numbers)
	if err != nil {
		m.Summary.AddNote("%s is not used for the labels in %s: %v", own.Name, s.Labels, err)
		return nil
	}

	numberOf := map[string]int{}
	for n, name := range sharedNames {
		numberOf[foldName(name)] = n
	}
	isShared := func(n int) bool {
		_, ok := numberOf[foldName(ownNames[n])]
		return ok
	}
	if !slices.ContainsFunc(numbers, isShared) { // as in a translation
		m.Summary.AddNote("%s is not used for the labels in %s, because %s has none of its names", own.Name, s.Labels, shared.Name)
		return nil
	}

	m.MarkUsed(own)
	m.Summary.AddNote("the numbers in %s refer to %s", s.Labels, own.Name)
	for i, l := range m.Labels {
		if l.From != s {
			continue
		}
		n, _ := textfile.ParseIndex(l.Text) // listNumbers has checked it
		if !isShared(n) {
			return data.Errorf("open dataset %s: the label %d in %s is %s in %s, but %s has no such class",
				m.Dir, n, l.FirstUse, ownNames[n], own.Name, shared.Name)
		}
		m.Labels[i].Text = strconv.Itoa(numberOf[foldName(ownNames[n])])
	}
	return nil
}

func foldName(name string) string { return textfile.Fold(naming.NormalizeName(name)) }

// listNumbers returns the labels of s, or nil unless all are numbers.
func (m *Labeler) listNumbers(s *reading.Source) []int {
	var texts []string
	for _, l := range m.Labels {
		if l.From == s {
			texts = append(texts, l.Text)
		}
	}
	return naming.ParseIndices(texts)
}

// findOwnClassFile returns a file of class names next to the table of s that differs from shared, or nil.
func (m *Labeler) findOwnClassFile(s *reading.Source, shared *tables.Table) *tables.Table {
	table, err := m.OpenTable(s.Labels, s)
	if err != nil || filepath.Dir(table.File) == filepath.Dir(shared.File) {
		return nil
	}

	entries, _ := os.ReadDir(filepath.Dir(table.File)) // the table has been read from it
	for _, e := range entries {
		name := path.Join(path.Dir(s.Labels), e.Name())
		mayLabelImages := naming.Stem(name) == "labels" && e.Name() != filepath.Base(shared.File)
		isClassFile := naming.KindOfExtension(name) == naming.TextFile && tables.IsClassFile(name) && !mayLabelImages
		if !isClassFile || name == s.Labels || name == s.List || m.IsIgnored(name) {
			continue
		}
		if t, err := m.readClassFile(name); err == nil && t.Text != shared.Text {
			return t
		}
	}
	return nil
}
