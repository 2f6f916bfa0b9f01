package tables

import (
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/internal/textfile"
)

// ColumnAlternatives returns, for an ambiguity error, the value of flag that selects each choice of
// columns, with example cells. The likeliest come first, because a long list is cut.
func (t *Table) ColumnAlternatives(flag string, choices [][]int) (alternatives []reading.Alternative) {
	slices.SortStableFunc(choices, func(a, b []int) int { return t.rankColumn(a[0]) - t.rankColumn(b[0]) })
	for _, columns := range choices {
		var values []string
		for _, row := range t.Sample {
			if c := CellAt(row, columns[0]); len(values) <= 3 && !slices.Contains(values, c) {
				values = append(values, c)
			}
		}
		examples := strings.Join(values[:min(3, len(values))], ", ")
		text := fmt.Sprintf("%s, such as %.60s", quantity.Count(len(t.ValueCounts(columns[0])), "value"), examples)
		if len(columns) > 1 {
			text = "one column for each class"
		}
		alternatives = append(alternatives, reading.Choose(flag, strings.Join(t.ColumnNames(columns), ","), text))
	}
	return alternatives
}

// rankColumn orders the answers to a question: file names, then few distinct values, then metadata, then the rest.
func (t *Table) rankColumn(i int) int {
	switch {
	case isFileTitle(t.Title(i)) && slices.Contains(t.ImageCandidates, i):
		return 0
	case 2*len(t.ValueCounts(i)) > len(t.Sample):
		return 3
	case naming.IsMetadataTitle(t.Title(i)):
		return 2
	}
	return 1
}

// HasImageTitle reports whether the title of a candidate for the image column mentions images or files.
func (t *Table) HasImageTitle() bool {
	return slices.ContainsFunc(t.ImageCandidates, func(i int) bool {
		return fileTitle.MatchString(t.Title(i)) || imageKeyTitle.MatchString(t.Title(i))
	})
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
