package inventory

import (
	"errors"
	"fmt"
	"slices"

	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// This file adds the columns of tables to the inventory.

// addTableFields adds the columns of t, which is a table of s, or a side table if s is nil. Columns
// with the same title in the description's tables are one field. Others are named FILE:COLUMN.
func (m *Labeler) addTableFields(t *tables.Table, s *reading.Source) {
	if m.inventoried[t.File] {
		return
	}

	m.inventoried[t.File] = true
	m.noteUncheckedColumns(t)
	rows := &tableRows{m: m, t: t, listValue: ListedValue}
	if s == nil && t.NumColumns() == 1 {
		f := &Field{Name: t.Name, Title: naming.NormalizeTitle(naming.Stem(t.Name)), Kind: ListKind, Sample: rows.newSampler(-1), ForEach: rows.newReader(-1)}
		if name, split := m.NameSplitList(t.Name); name != "" {
			f.Name = name
			f.Title = "split"
			f.Kind = ColumnKind
			rows.listValue = string(split)
		}
		m.addOrExtend(f)
	}

	for i := range min(t.NumColumns(), tables.MaxColumns) {
		if i == t.ImageColumn || t.IsRowNumber(i) && len(t.ValueCounts(i)) == len(t.Sample) {
			continue
		}

		name := t.ColumnName(i)
		isUntitledInOtherTable := t.Header == nil && t.Name != m.Description.Primary().ColumnsFile()
		if s == nil || reading.IsPathField(name) || isUntitledInOtherTable {
			name = t.Name + ":" + name
		}
		m.addOrExtend(&Field{
			Name: name, Title: t.Title(i), Kind: ColumnKind, Sample: rows.newSampler(i), ForEach: rows.newReader(i),
			Tables: []*tables.Table{t}, InDescription: s != nil,
		})
	}
}

// noteUncheckedColumns reports the columns of t that are too many to become fields.
func (m *Labeler) noteUncheckedColumns(t *tables.Table) {
	if t.NumColumns() > tables.MaxColumns || t.OmitsKeys {
		m.Summary.AddNote("only the first %d columns of %s are checked for labels and splits", tables.MaxColumns, t.Name)
	}
}

// addOrExtend adds f to the inventory, or its rows to the field of the same name.
func (m *Labeler) addOrExtend(f *Field) {
	if at := slices.IndexFunc(m.Fields, func(other *Field) bool { return other.Name == f.Name }); at >= 0 {
		m.Fields[at].extend(f)
	} else {
		m.Fields = append(m.Fields, f)
	}
}

// extend appends the rows of other to f.
func (f *Field) extend(other *Field) {
	sample := f.Sample
	forEach := f.ForEach
	f.Tables = append(f.Tables, other.Tables...)
	f.Sample = func() ([]dataset.Span, error) {
		first, err := sample()
		second, otherErr := other.Sample()
		return append(first, second...), errors.Join(err, otherErr)
	}
	f.ForEach = func(visit func(int, string) error) error {
		if err := forEach(visit); err != nil {
			return err
		}
		return other.ForEach(visit)
	}
}

// tableRows maps the rows of a table to those of the inventory.
type tableRows struct {
	m       *Labeler
	t       *tables.Table
	sampled []int // the image of each row of t.Sample

	listValue string // the value of the column -1, which stands for membership
}

// findImage prefers the images of the splits whose table is t, because names may repeat in others.
func (r *tableRows) findImage(cells []string) int {
	q := filetree.Query{Split: tables.SplitOfTable(r.t.Name), Scope: func(i int) bool {
		for s, nodes := range r.m.Nodes {
			usesTable := s.Labels == r.t.Name || s.List == r.t.Name
			if usesTable && slices.ContainsFunc(nodes, func(p filetree.Node) bool { return p.ContainsImage(i) }) {
				return true
			}
		}
		return false
	}}

	at := r.t.FindImage(r.m.Reader, cells, r.t.ImageColumn, q)
	q.Scope = nil
	if at == filetree.Outside {
		at = r.t.FindImage(r.m.Reader, cells, r.t.ImageColumn, q)
	}
	if at == filetree.Ambiguous && r.t.Folder != "" { // prefer the images below the table
		q.Scope = r.m.FindFolder(r.t.Folder).ContainsImage
		if inside := r.t.FindImage(r.m.Reader, cells, r.t.ImageColumn, q); inside >= 0 {
			return inside
		}
	}
	return at
}

// cellValue returns a cell, or listValue if column is -1.
func cellValue(cells []string, column int, listValue string) string {
	if column < 0 {
		return listValue
	}
	return tables.CellAt(cells, column)
}

// newSampler returns Field.Sample for a column.
func (r *tableRows) newSampler(column int) func() ([]dataset.Span, error) {
	return func() (spans []dataset.Span, _ error) {
		for i, row := range r.t.Sample {
			if i == len(r.sampled) {
				r.sampled = append(r.sampled, r.findImage(row))
			}
			if r.sampled[i] >= 0 {
				spans = append(spans, dataset.Span{First: r.sampled[i], Count: 1, Value: cellValue(row, column, r.listValue)})
			}
		}
		return spans, nil
	}
}

// newReader returns Field.ForEach for a column.
func (r *tableRows) newReader(column int) func(visit func(int, string) error) error {
	return func(visit func(int, string) error) error {
		r.m.MarkUsed(r.t)
		return r.t.ForEachRecord(func(line int, cells []string) error {
			if at := r.findImage(cells); at == filetree.Ambiguous {
				return fmt.Errorf("line %d: %q matches several images; add its folder", line, tables.CellAt(cells, r.t.ImageColumn))
			} else if at >= 0 {
				return visit(at, cellValue(cells, column, r.listValue))
			}
			return nil
		})
	}
}
