package inventory

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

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
	images := t.ImageColumns()
	if s != nil && t.Name == s.ColumnsFile() && t.ColumnIndex(s.ImageColumn) >= 0 {
		images = []int{t.ColumnIndex(s.ImageColumn)}
	}
	rows := &tableRows{m: m, t: t, image: images[0], listValue: ListedValue}

	// Of several candidates, the one that is titled as in the training table names the same images.
	title := m.Description.Primary().ImageColumn
	shared := slices.Index(t.Header, title)
	if title != "" && shared != images[0] && slices.Contains(images, shared) && t.ResolvesColumns() {
		rows.image = shared
	}

	if s == nil && t.NumColumns() == len(images) {
		f := &Field{Name: t.Name, Title: naming.NormalizeTitle(naming.Stem(t.Name)), Kind: ListKind, Sample: rows.newSampler(-1), ForEach: rows.newReader(-1)}
		if name, split := m.nameSplitList(t.Name); name != "" && !slices.Contains(m.SideTables, t) {
			f.Name = name
			f.Title = "split"
			f.Kind = ColumnKind
			rows.listValue = string(split)
		}
		m.addOrExtend(f)
	}

	for i := range min(t.NumColumns(), tables.MaxColumns) {
		isRowNumber := len(t.Header) > 2 && tables.IndexTitle.MatchString(t.Title(i))
		if slices.Contains(images, i) || isRowNumber && len(t.ValueCounts(i)) == len(t.Sample) {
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

// checkIndexRange returns a question if the image column of t is pandas' index from 0, but the images are numbered from 1.
func (m *Labeler) checkIndexRange(t *tables.Table, column int) error {
	isIndex := t.Header != nil && tables.IndexTitle.MatchString(t.Title(column))
	exists := func(number int) bool { return m.FindPath(strconv.Itoa(number), filetree.Query{}) >= 0 }
	if !isIndex || exists(0) || m.Overrides.ImageColumn != "" {
		return nil
	}

	index := keyColumn{}
	_ = t.ForEachRow(func(line int, cells []string) error { // the check reports an unreadable table
		if line >= t.Start {
			index.add(tables.CellAt(cells, column))
		}
		return nil
	})
	if index.smallest != 0 || !exists(index.largest+1) {
		return nil
	}

	reason := t.Name + " numbers its rows from 0, but the images are numbered from 1, so every label may be shifted by one; add a column with the file names"
	if !m.AsksQuestions() {
		m.Summary.AddNote("%s", reason)
		return nil
	}
	return m.AmbiguityError(reason, []reading.Alternative{reading.Choose("image-column", t.ColumnName(column), "row 1 labels image 1, and image 0 is missing")})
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
	image   int   // the column that names the images
	sampled []int // the image of each row of t.Sample

	listValue string // the value of the column -1, which stands for membership
}

// findImage prefers the images of the splits whose table is t, because names may repeat in others.
func (r *tableRows) findImage(cells []string) int {
	q := filetree.Query{Split: r.t.Split, Scope: func(i int) bool {
		for s, nodes := range r.m.Nodes {
			usesTable := s.Labels == r.t.Name || s.List == r.t.Name
			if usesTable && slices.ContainsFunc(nodes, func(p filetree.Node) bool { return p.ContainsImage(i) }) {
				return true
			}
		}
		return false
	}}

	at := r.t.FindImage(r.m.Reader, cells, r.image, q)
	q.Scope = nil
	if at == filetree.Outside {
		at = r.t.FindImage(r.m.Reader, cells, r.image, q)
	}
	if at == filetree.Ambiguous && r.t.Query.Base != "" { // prefer the images below the table
		q.Scope = r.m.FindFolder(r.t.Query.Base).ContainsImage
		if inside := r.t.FindImage(r.m.Reader, cells, r.image, q); inside >= 0 {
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
		return r.t.ForEachRow(func(line int, cells []string) error {
			if line < r.t.Start || tables.IsComment(cells) {
				return nil
			}
			if at := r.findImage(cells); at == filetree.Ambiguous {
				return fmt.Errorf("line %d: %q matches several images; add its folder", line, tables.CellAt(cells, r.image))
			} else if at >= 0 {
				return visit(at, cellValue(cells, column, r.listValue))
			}
			return nil
		})
	}
}
