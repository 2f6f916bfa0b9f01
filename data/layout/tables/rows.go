package tables

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"mp/data/layout/naming"
	"mp/internal/quantity"
	"mp/internal/textfile"
)

// ExtractLabel returns the submatch named "label", or else the first one not named "group", and the
// hash of the submatch named "group".
func ExtractLabel(re *regexp.Regexp, text string) (label string, group uint64) {
	found := re.FindStringSubmatch(text)
	labelIndex := re.SubexpIndex("label")
	groupIndex := re.SubexpIndex("group")
	if labelIndex < 0 {
		labelIndex = 1
		if groupIndex == 1 {
			labelIndex = 2
		}
	}
	return CellAt(found, labelIndex), GroupHash(CellAt(found, groupIndex))
}

func GroupHash(name string) uint64 {
	if IsMissing(name) {
		return 0
	}
	return naming.NameHash(textfile.Fold(name))
}

// CheckRow rejects a row without an image, or whose cells may have shifted to other columns.
func (t *Table) CheckRow(cells []string, image int) error {
	wantCells := cmp.Or(len(t.Header), t.Width)
	hasKeys := t.Delimiter == "json" && t.Header != nil // JSON records cannot shift
	isTooShort := len(cells) < min(wantCells, t.Width)
	isTooLong := len(cells) > wantCells && slices.ContainsFunc(cells[wantCells:], func(c string) bool { return c != "" })

	if !hasKeys && (isTooShort || isTooLong) {
		return fmt.Errorf("expected %s, found %d: %.80q", quantity.Count(wantCells, "cell"), len(cells), cells)
	}
	if hasKeys && CellAt(cells, image) == "" && slices.Contains([]string{"annotations", "categories", "info", "licenses"}, cells[0]) {
		return errors.New("the COCO format is not supported; save the file name and the category of each image as CSV")
	}
	if CellAt(cells, image) == "" {
		return errors.New("the image is missing")
	}
	return nil
}

// RowLabel returns the label in a row, or "" if there is none.
func (t *Table) RowLabel(cells []string, columns []int, pattern *regexp.Regexp) (string, error) {
	if len(columns) == 0 {
		return "", nil
	}
	if len(columns) > 1 {
		set, err := decodeOneHot(cells, columns)
		return t.nameOneHotClass(set, columns), err
	}

	text := CellAt(cells, columns[0])
	if strings.Contains(text, "\n") || t.isStructured(text) {
		advice := ""
		if text == nestedValue {
			advice = fmt.Sprintf(": if it is in a nested key, use --label-column %s.KEY", t.ColumnName(columns[0]))
		}
		return "", fmt.Errorf("the label of %s has several lines or values; each image must have one class%s", CellAt(cells, t.ImageColumn), advice)
	}
	if digits, ok := ParseScientific(text); ok && pattern == nil {
		return digits, nil
	}
	if pattern == nil || IsMissing(text) {
		return text, nil
	}
	if value, _ := ExtractLabel(pattern, text); value != "" {
		return value, nil
	}
	return "", fmt.Errorf("%q does not match the label pattern %s", text, pattern)
}

// nameOneHotClass returns the class of column i, which is one of the one-hot columns. Its title may
// repeat that of a column that is not among them, as "no" does for a row number.
func (t *Table) nameOneHotClass(i int, columns []int) string {
	title := CellAt(t.Header, i)
	name := t.ColumnName(i)
	if title == "" || name == title {
		return name
	}

	isNamesake := func(other int) bool { return other != i && CellAt(t.Header, other) == title }
	if slices.ContainsFunc(columns, isNamesake) {
		return name
	}
	return title
}
