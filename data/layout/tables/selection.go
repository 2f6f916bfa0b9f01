package tables

import (
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// ColumnAlternatives returns, for an ambiguity error, the value of flag that selects each choice of
// columns, with example cells. Columns with few distinct values come first.
func (t *Table) ColumnAlternatives(flag string, choices [][]int) (alternatives []reading.Alternative) {
	slices.SortStableFunc(choices, func(a, b []int) int {
		return min(1, 2*len(t.ValueCounts(a[0]))/(len(t.Sample)+1)) - min(1, 2*len(t.ValueCounts(b[0]))/(len(t.Sample)+1))
	})
	for _, columns := range choices {
		var values []string
		for _, row := range t.Sample {
			if c := CellAt(row, columns[0]); len(values) <= 3 && !slices.Contains(values, c) {
				values = append(values, c)
			}
		}
		examples := strings.Join(values[:min(3, len(values))], ", ")
		text := fmt.Sprintf("%s, such as %.60s", naming.Pluralize(len(t.ValueCounts(columns[0])), "value"), examples)
		alternatives = append(alternatives, reading.Choose(flag, strings.Join(t.ColumnNames(columns), ","), text))
	}
	return alternatives
}

func (t *Table) ColumnNames(columns []int) (names []string) {
	for _, i := range columns {
		names = append(names, t.ColumnName(i))
	}
	return names
}

func (t *Table) HasColumns(names ...string) bool {
	return len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return t.ColumnIndex(name) < 0 })
}

// EmptyLabelColumn returns an empty column that is titled like labels, or -1.
func (t *Table) EmptyLabelColumn() int {
	for i := range t.Header {
		if slices.Contains(LabelTitles(), t.Title(i)) && len(t.ValueCounts(i)) == 0 {
			return i
		}
	}
	return -1
}

// ColumnIndices returns the index of each named column, or -1 for an empty name or none. An unknown
// name is an error.
func (t *Table) ColumnIndices(names ...string) (columns []int, err error) {
	for _, name := range names {
		i := t.ColumnIndex(name)
		if i < 0 && name != "" && name != reading.None {
			all := make([]int, t.NumColumns())
			for i := range all {
				all[i] = i
			}
			return nil, data.Errorf("read %s: it has no column %q, only %s", t.File, name, plain.JoinTruncated(t.ColumnNames(all), 20))
		}
		columns = append(columns, i)
	}
	return columns, nil
}

// StartsWithHeader reports whether the first sampled row has titles: words that no other row repeats.
func (t *Table) StartsWithHeader() bool {
	if t.Delimiter == "json" || len(t.Sample) < 2 {
		return false
	}
	for i, title := range t.Sample[0] {
		if _, isNumber := textfile.ParseIndex(title); isNumber || title != "" && t.ValueCounts(i)[title] > 1 {
			return false
		}
	}
	return t.Width > 1 || isHeader(t.Sample[0]) || IsNameTitle(t.Sample[0][0]) || naming.IsGroupTitle(t.Sample[0][0])
}

// FieldIndex returns the column of t that a field's name refers to, or -1.
func (t *Table) FieldIndex(name string) int {
	return t.ColumnIndex(strings.TrimPrefix(name, t.Name+":"))
}
