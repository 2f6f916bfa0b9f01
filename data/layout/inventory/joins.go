package inventory

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// A table that names no image files may still describe the images: its rows may be patients, videos
// or the rows of a container. This file joins such a table to the inventory on a key (joinkeys.go, keychoice.go),
// so that its columns are fields like any other.

// maxKeyColumns bounds the columns of a joined table that are looked up.
const maxKeyColumns = 8

// joinedTable is a table that names no image files.
type joinedTable struct {
	*tables.Table
	rows   int // without the header
	column int // has the keys; -1: the rows are in the order of the images
	Key    *joinKey

	hasFloats map[int]bool // by column: it has keys such as 3.0, where the images have 3

	// These are reported only if a field of the table has a role.
	doubts []string
	keyErr error
}

// nameField returns the name of the field that a column becomes.
func (t *joinedTable) nameField(column int) string { return t.Name + ":" + t.ColumnName(column) }

// describeJoin returns the note that says how the rows are matched.
func (t *joinedTable) describeJoin() string {
	if t.column < 0 {
		return fmt.Sprintf("the rows of %s are matched to the images in order", t.Name)
	}
	return fmt.Sprintf("the column %s of %s is matched to the images by %s", t.ColumnName(t.column), t.Name, t.Key.name)
}

// forEachRecord visits the rows below the header, numbered from 0.
func (t *joinedTable) forEachRecord(visit func(row int, cells []string)) error {
	row := 0
	return t.ForEachRow(func(line int, cells []string) error {
		if line >= t.Start {
			visit(row, cells)
			row++
		}
		return nil
	})
}

// joinTable adds the fields of a table that names no image files. If it has no key but seems to
// assign splits, it adds a field without rows, about which the check asks.
func (m *Labeler) joinTable(name string) {
	if m.inventoried[m.Path(name)] || len(m.Finder.Images) == 0 {
		return
	}

	m.inventoried[m.Path(name)] = true
	table := m.ReadJoinedTable(name)
	if table == nil {
		return
	}

	t := &joinedTable{Table: table, column: -1, hasFloats: map[int]bool{}}
	m.findKey(t)
	if t.Key == nil && t.hasSeriesTitle(m.findOwnImages(t)) && m.AppliesRevision(reading.ResolvedColumns) {
		t.Sample = t.Sample[1:]
		t.Start++
		t.rows = 0
		m.findKey(t)
	}
	if t.Key != nil || t.seemsToAssignSplits() || tables.IsLabelFileName(name) {
		m.MarkRelevant(table)
	}
	if t.Key == nil {
		if t.seemsToAssignSplits() {
			m.addUnmatchedField(name)
		} else if tables.IsLabelFileName(name) && 2*t.rows >= len(m.Finder.Images) {
			m.UnmatchedLabels = name
		}
		return
	}

	m.noteUncheckedColumns(t.Table)
	index := sync.OnceValues(t.indexRows)
	if isList := t.NumColumns() == 1 || tables.SplitOfTable(name) != ""; isList && t.column >= 0 {
		m.addJoinedField(t, -1, index)
	}
	for i := range min(t.NumColumns(), tables.MaxColumns) {
		if isRowNumber := len(t.Header) > 2 && tables.IndexTitle.MatchString(t.Title(i)); i != t.column && !isRowNumber {
			m.addJoinedField(t, i, index)
		}
	}
}

// hasSeriesTitle reports whether t has one value for each of the images, below the title 0 that pandas gives it. images may be nil.
func (t *joinedTable) hasSeriesTitle(images *reading.EmbeddedImages) bool {
	if images == nil || t.Header != nil || t.rows != images.Total+1 {
		return false
	}
	return slices.Equal(t.Sample[0], []string{"0"}) || slices.Equal(t.Sample[0], []string{"", "0"})
}

// readKey returns the normalised cell of a key column.
func (t *joinedTable) readKey(cells []string, column int) string {
	cell := tables.CellAt(cells, column)
	if t.hasFloats[column] {
		cell = strings.TrimSuffix(cell, ".0")
	}
	return normalizeKey(cell)
}

// seemsToAssignSplits reports whether the name of t, a title or the values of a column suggest splits.
func (t *joinedTable) seemsToAssignSplits() bool {
	const minRows = 10 // shorter tables are statistics of the splits
	if naming.HasMatchingWord(naming.Stem(t.Name), naming.SplitWord) {
		return true
	}
	for i := 0; i < min(t.NumColumns(), tables.MaxColumns) && t.rows >= minRows; i++ {
		named := t.FilterSample(func(row []string) bool {
			split, _ := data.ParseSplit(tables.CellAt(row, i))
			return split != ""
		})
		if 2*len(named) > len(t.Sample) || naming.SplitWord.MatchString(t.Title(i)) {
			return true
		}
	}
	return false
}

// indexRows returns the rows of t by their keys. Two different rows with one key are an error, which
// comes with the other rows.
func (t *joinedTable) indexRows() (map[string][]string, error) {
	index := make(map[string][]string, t.rows)
	var conflict error
	err := t.forEachRecord(func(row int, cells []string) {
		key := fmt.Sprint(row)
		if t.column >= 0 {
			key = filetree.LastComponents(t.readKey(cells, t.column), t.Key.components)
		}
		if other, ok := index[key]; ok && !slices.Equal(other, cells) && conflict == nil {
			conflict = data.Errorf("read %s: it has two different rows for %s; remove one of them", t.File, tables.CellAt(cells, t.column))
		}
		index[key] = slices.Clone(cells)
	})
	return index, cmp.Or(err, t.keyErr, conflict)
}

// addJoinedField adds a column of t, or membership in t if column is -1. Tables that differ only in
// the split in their names share their fields: train_ids.txt and val_ids.txt become *_ids.txt, with
// the values train and val.
func (m *Labeler) addJoinedField(t *joinedTable, column int, index func() (map[string][]string, error)) {
	f := &Field{Name: t.Name, Title: naming.NormalizeTitle(naming.Stem(t.Name)), Kind: ListKind, Joined: t}
	listValue := ListedValue
	if column >= 0 {
		f.Name = t.nameField(column)
		f.Title = t.Title(column)
		f.Kind = ColumnKind
	} else if name, split := m.nameSplitList(t.Name); name != "" {
		f.Name = name
		f.Title = "split"
		f.Kind = ColumnKind
		listValue = string(split)
	}

	f.Sample = func() (spans []dataset.Span, _ error) {
		rows, _ := index() // an error matters only to a field with a role
		for _, s := range t.Key.sample {
			if cells, ok := rows[s.Value]; ok {
				spans = append(spans, dataset.Span{First: s.First, Count: s.Count, Value: cellValue(cells, column, listValue)})
			}
		}
		return spans, nil
	}

	f.ForEach = func(visit func(int, string) error) error {
		rows, err := index()
		if err != nil {
			return err
		}

		if !m.Used[t.File] {
			m.Summary.AddNote("%s", t.describeJoin())
			for _, doubt := range t.doubts {
				m.Summary.AddWarning("%s", doubt)
			}
		}
		m.MarkUsed(t.Table)
		return t.Key.forEach(func(image int, key string) error {
			if cells, ok := rows[key]; ok {
				return visit(image, cellValue(cells, column, listValue))
			}
			return nil
		})
	}

	isCounterpart := func(other *Field) bool {
		return other.Joined != nil && other.Kind == ColumnKind && tables.VariantName(other.Name) == tables.VariantName(f.Name)
	}
	if at := slices.IndexFunc(m.Fields, isCounterpart); at >= 0 {
		m.Fields[at].extend(f)
		m.Fields[at].counterparts = append(m.Fields[at].counterparts, f.Name)
	} else {
		m.Fields = append(m.Fields, f)
	}
}

// SuggestJoinedLabels returns the columns of joined tables that may be the labels, those titled like
// labels first.
func (m *Labeler) SuggestJoinedLabels() (alternatives []reading.Alternative) {
	for _, f := range m.Fields {
		if f.Joined == nil || !reading.IsColumnField(f.Name) || naming.SplitWord.MatchString(f.Title) {
			continue
		}

		sample, _ := f.Sample() // never fails
		if values := dataset.DistinctValues(sample); len(values) > 1 && 2*len(values) <= dataset.CountSpanned(sample) {
			at := len(alternatives)
			if naming.HasMatchingWord(f.Title, naming.LabelWord) {
				at = 0
			}
			alternatives = slices.Insert(alternatives, at, reading.Choose("labels", f.Name, dataset.DescribeClasses(values)))
		}
	}
	return alternatives
}
