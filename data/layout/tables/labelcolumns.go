package tables

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"mp/data/layout/reading"
	"mp/internal/textfile"
)

// This file finds the column that has the labels.

// OtherColumns returns the columns that are not empty, and have neither images, splits, groups nor row numbers.
func (t *Table) OtherColumns(s *reading.Source) (columns []int) {
	taken := append(t.SplitColumns(), t.ColumnIndex(s.GroupColumn), t.ImageColumn)
	if s.List == "" {
		taken = append(taken, t.ColumnIndex(s.SplitColumn))
	}
	for _, i := range t.ImageCandidates {
		if t.hasDistinctValues(i) && len(t.Header) > 2 {
			taken = append(taken, i)
		}
	}

	for i := range t.NumColumns() {
		isUnused := !slices.Contains(taken, i) && !t.IsRowNumber(i) && !t.ignores(i) && !t.isBookkeeping(i)
		if isUnused && t.countValues(i, 1) > 0 {
			columns = append(columns, i)
		}
	}
	return columns
}

// FindLabelColumns returns the label column, or the one-hot columns. It returns nil if the table leaves that open.
func (t *Table) FindLabelColumns(s *reading.Source) []int {
	others := t.OtherColumns(s)
	if t.areOneHot(others) {
		return others
	}

	// A column of Label Studio that is titled like labels may be imported data, and not the annotation.
	if titled := t.ListTitledColumns(); len(titled) > 0 && !t.isLabelStudio {
		if len(titled) > 1 || !slices.Contains(others, titled[0]) {
			return nil
		}
		return titled
	}

	if len(others) > 1 {
		others = slices.DeleteFunc(others, func(i int) bool { return !t.HasSeveralValues(i) })
	}
	if len(others) != 1 {
		return nil
	}
	return others
}

// ListTitledColumns returns the columns that are titled label, class, category or target, unless they are ignored.
func (t *Table) ListTitledColumns() (columns []int) {
	for i := range t.Header {
		if labelTitle.MatchString(t.Title(i)) && !t.ignores(i) {
			columns = append(columns, i)
		}
	}
	return columns
}

// HasSeveralValues reports whether a column has at least two distinct values.
func (t *Table) HasSeveralValues(column int) bool { return t.countValues(column, 2) > 1 }

// countValues counts the distinct values in all rows of a column, until it has found enough.
func (t *Table) countValues(column, enough int) int {
	values := t.ValueCounts(column)
	if len(values) >= enough || t.Rows <= len(t.Sample) {
		return len(values)
	}
	_ = t.ForEachRecord(func(_ int, cells []string) error { // inspect has reported errors
		if cell := CellAt(cells, column); !IsMissing(cell) {
			values[cell]++
		}
		if len(values) >= enough {
			return textfile.ErrStop
		}
		return nil
	})
	return len(values)
}

// IsCategorical reports whether a column has several values, and at most half as many as rows.
func (t *Table) IsCategorical(column int) bool {
	return t.HasSeveralValues(column) && t.countValues(column, t.Rows/2+1) <= max(t.Rows/2, 2)
}

// FindOneHotColumns returns those of the columns that are Boolean, if they are one-hot.
func (t *Table) FindOneHotColumns(columns []int) []int {
	binary := slices.DeleteFunc(slices.Clone(columns), func(i int) bool {
		return slices.ContainsFunc(t.Sample, func(row []string) bool {
			_, isBoolean := ParseBool(CellAt(row, i))
			return !isBoolean
		})
	})
	if !t.areOneHot(binary) {
		binary = slices.DeleteFunc(binary, func(i int) bool { return strings.HasPrefix(t.Title(i), "is_") || strings.HasPrefix(t.Title(i), "has_") })
	}
	if !t.areOneHot(binary) {
		return nil
	}
	return binary
}

// areOneHot reports whether exactly one of the columns is set in each sampled row. RowLabel checks the other rows.
func (t *Table) areOneHot(columns []int) bool {
	if t.Header == nil || len(columns) < 2 {
		return false
	}
	isRoboflow := path.Base(t.Name) == roboflowTable // so that RowLabel reports a row with several labels
	isLabelAndName := len(columns) == 2 && t.ListTitledColumns() != nil
	return isRoboflow || !isLabelAndName && !slices.ContainsFunc(t.Sample, func(row []string) bool {
		_, err := decodeOneHot(row, columns)
		return err != nil
	})
}

// decodeOneHot returns the column, among columns, that is set in a row. It returns an error unless
// exactly one is set.
func decodeOneHot(cells []string, columns []int) (set int, err error) {
	n := 0
	for _, i := range columns {
		yes, ok := ParseBool(CellAt(cells, i))
		if !ok {
			return 0, fmt.Errorf("%q in a one-hot column is neither 0 nor 1", CellAt(cells, i))
		}
		if yes {
			set = i
			n++
		}
	}
	if n != 1 {
		return 0, fmt.Errorf("%d of the one-hot columns are set; each image must have one class", n)
	}
	return set, nil
}
