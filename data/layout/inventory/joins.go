package inventory

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/textfile"
)

// A table that names no image files may still describe the images: its rows may be patients, videos
// or the rows of a container. This file joins such a table to the inventory on a key (joinkeys.go, keychoice.go),
// so that its columns are fields like any other.

// Limits of joined tables.
const (
	MaxJoinedBytes = 64 << 20
	maxKeyColumns  = 8
)

// joinedTable is a table that names no image files.
type joinedTable struct {
	*tables.Table
	rows   int // without the header
	column int // has the keys; -1: the rows are in the order of the images
	Key    *joinKey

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

// readJoinedTable finds the delimiter and the header of a table, and samples its leading rows. It
// returns nil if the file is no table.
func readJoinedTable(r *dataset.Reader, name string) *joinedTable {
	if info, err := os.Stat(r.Path(name)); err != nil || info.Size() > MaxJoinedBytes {
		return nil
	}
	t, err := r.ReadTable(name)
	if err != nil {
		return nil
	}

	delimiters := []string{"\t", ";", ",", "|", textfile.Spaces, textfile.Lines}
	if t.Delimiter != "" {
		delimiters = []string{t.Delimiter}
	}
	for i, delimiter := range delimiters {
		t.Delimiter = delimiter
		t.Sample = nil
		var lines []int
		err := t.ForEachRow(func(line int, cells []string) error {
			lines = append(lines, line)
			t.Sample = append(t.Sample, slices.Clone(cells))
			if len(t.Sample) == tables.SniffRows {
				return textfile.ErrStop
			}
			return nil
		})
		if err != nil || t.Sample == nil {
			continue
		}

		t.Width = len(t.Sample[len(t.Sample)/2])
		hasWidth := func(row []string) bool { return len(row) == t.Width }
		isRegular := t.Width > 1 && 5*len(t.FilterSample(hasWidth)) >= 4*len(t.Sample)
		if isRegular || i == len(delimiters)-1 {
			// Captions may precede the header, also with empty cells to its width.
			isCaption := func(row []string) bool { return !hasWidth(row) || t.Width > 1 && strings.Join(row[1:], "") == "" }
			first := 0
			for t.Delimiter != "json" && first < len(t.Sample)/2 && isCaption(t.Sample[first]) {
				first++
			}

			t.Sample = t.Sample[first:]
			if t.StartsWithHeader() {
				t.Header = t.Sample[0]
				t.Sample = t.Sample[1:]
				first++
			}
			t.Start = lines[first]
			return &joinedTable{Table: t, column: -1}
		}
	}
	return nil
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
	t := readJoinedTable(m.Reader, name)
	if t == nil {
		return
	}

	m.findKey(t)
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
			key = filetree.LastComponents(normalizeKey(tables.CellAt(cells, t.column)), t.Key.components)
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
