package tables

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/internal/quantity"
)

// Patterns for column titles, as normalised by Table.Title.
var (
	fileTitle  = regexp.MustCompile(`^(image|img|file|path|photo|picture|fname|filename|filepath|imagename|imagepath|imageid)(_?(name|path|file|id|index|idx|number|no|key|uid|url))?$`)
	labelTitle = regexp.MustCompile(`^(labels?|class(es)?|category|categories|targets?)$`)
	indexTitle = regexp.MustCompile(`^(|index|unnamed.*|level_0)$`) // row numbers, as pandas writes them
	SplitTitle = regexp.MustCompile(`^(split|subset|partition|usage|data_?set|set|phase|is_(val|valid|validation|test|train|training))$`)
)

// LabelTitles returns the common titles of a label column, the least ambiguous first.
func LabelTitles() []string {
	return []string{
		"label", "labels", "class", "class_name", "classname", "category", "category_name", "target",
		"species", "breed", "variety", "diagnosis", "class_id", "label_id", "category_id", "y",
	}
}

// Title returns the normalised title of a column, or "" if it has none.
func (t *Table) Title(i int) string { return naming.NormalizeTitle(CellAt(t.Header, i)) }

// CellAt returns cells[i], or "" if i is out of range.
func CellAt(cells []string, i int) string {
	if i < 0 || i >= len(cells) {
		return ""
	}
	return cells[i]
}

// ColumnName returns the name by which dataset.yaml refers to a column.
func (t *Table) ColumnName(i int) string {
	if title := CellAt(t.Header, i); title != "" && t.ColumnIndex(title) == i {
		return title
	}
	return strconv.Itoa(i + 1)
}

// ColumnIndex returns the index of the column with the given title or 1-based position, or -1.
func (t *Table) ColumnIndex(name string) int {
	if name == "" || name == reading.None {
		return -1
	}
	if i := slices.Index(t.Header, name); i >= 0 {
		return i
	}
	if i := slices.IndexFunc(t.Header, func(title string) bool { return naming.NormalizeTitle(title) == naming.NormalizeTitle(name) }); i >= 0 {
		return i
	}
	if n, err := strconv.Atoi(name); err == nil && n >= 1 && n <= t.NumColumns() {
		return n - 1
	}
	return -1
}

// ignores reports whether the description ignores column i.
func (t *Table) ignores(i int) bool {
	return slices.ContainsFunc(t.Ignored, func(name string) bool { return t.FieldIndex(name) == i })
}

func (t *Table) NumColumns() int { return max(t.Width, len(t.Header)) }

// ValueCounts counts the distinct values of column i in the sample, except missing ones.
func (t *Table) ValueCounts(i int) map[string]int {
	counts := map[string]int{}
	for _, row := range t.Sample {
		if c := CellAt(row, i); !IsMissing(c) {
			counts[c]++
		}
	}
	return counts
}

// FilterSample returns the sampled rows for which keep is true.
func (t *Table) FilterSample(keep func(row []string) bool) [][]string {
	return slices.DeleteFunc(slices.Clone(t.Sample), func(row []string) bool { return !keep(row) })
}

// IsMissing reports whether a cell is empty or a common marker for a missing value.
func IsMissing(label string) bool {
	switch strings.ToLower(label) {
	case "", "nan", "n/a", "null", "<na>", "#n/a", "#ref!", "#div/0!", "#value!", "#name?", "#null!", "#num!":
		return true
	}
	return false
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

// FieldIndex returns the column of t that a field's name refers to, or -1.
func (t *Table) FieldIndex(name string) int {
	return t.ColumnIndex(strings.TrimPrefix(name, t.Name+":"))
}

// IsRowNumber reports whether a column is the index that pandas adds.
func (t *Table) IsRowNumber(i int) bool {
	return len(t.Header) > 2 && indexTitle.MatchString(t.Title(i))
}

// ColumnAlternatives returns the value of flag that selects each of the columns, with example cells.
func (t *Table) ColumnAlternatives(flag string, columns []int) (alternatives []reading.Alternative) {
	for _, i := range columns {
		values := slices.Sorted(maps.Keys(t.ValueCounts(i)))
		text := fmt.Sprintf("%s, such as %.60s", quantity.Count(len(values), "value"), strings.Join(values[:min(3, len(values))], ", "))
		alternatives = append(alternatives, reading.Choose(flag, t.ColumnName(i), text))
	}
	return alternatives
}
