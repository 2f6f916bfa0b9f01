package tables

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"

	"mp/data/layout/naming"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// This file reads files of class names.

// IsNameTitle reports whether a cell is a typical column title in a file of class names.
func IsNameTitle(text string) bool {
	titleWords := []string{
		"name", "names", "class", "classes", "classname", "label", "labels", "category", "categories",
		"species", "breed", "id", "index", "idx", "display", "sign",
	}
	all := naming.SplitWords(text)
	hasOtherWord := slices.ContainsFunc(all, func(w string) bool { return !slices.Contains(titleWords, w) })
	return len(all) > 0 && !hasOtherWord && !strings.ContainsAny(text, "0123456789")
}

// ClassList is the content of a file of class names: Numbered, Lines, or both if it can be read either way.
type ClassList struct {
	Numbered map[int]string
	Lines    []string
}

// ParseClassList reads t as a file of class names. It has one name per line, either in order or with its number, or is
// JSON, or YOLO's description of a dataset.
func (t *Table) ParseClassList() (ClassList, error) {
	if named := t.parseYOLONames(); named != nil {
		return ClassList{Numbered: named}, nil
	}

	delimiters := []string{"\t", ";", ",", "|", ":", "=", textfile.FirstSpace, textfile.LastSpace, textfile.Lines}
	if t.Delimiter == "json" {
		delimiters = []string{"json"}
	}
	var list ClassList
	for _, t.Delimiter = range delimiters {
		header, rows, err := t.readClassRows()
		if err != nil && len(t.Delimiter) > 1 {
			return list, err
		}
		if err != nil || len(rows) == 0 {
			continue
		}

		named, err := t.parseNumberedNames(header, rows)
		if t.isSpaced() && len(named) > 0 && named[0] == "" && named[len(rows)] == "" {
			if err == nil { // the numbers may also be part of the names, as in "50 cent"
				list.Numbered = named
			}
		} else if named != nil || err != nil {
			return ClassList{Numbered: named}, err
		}
		isWholeLine := t.Delimiter == textfile.Lines || t.Delimiter == "json"
		hasColumns := len(t.Delimiter) == 1 && len(header) > 1 || t.Delimiter == "\t" && len(rows[0]) > 1
		switch {
		case list.Lines != nil:
		case len(rows) == 1 && len(rows[0]) > 1 && len(t.Delimiter) == 1:
			list.Lines = rows[0]
		case isWholeLine || hasColumns:
			for _, row := range rows {
				list.Lines = append(list.Lines, strings.TrimRight(CellAt(row, findNameColumn(header, row, -1)), ",;"))
			}
		}
	}
	if list.Lines == nil {
		return list, errors.New("it has no names")
	}
	return list, nil
}

// readClassRows returns the rows below any comments, and the header if the first of them has only titles.
func (t *Table) readClassRows() (header []string, rows [][]string, err error) {
	err = t.ForEachRow(func(_ int, cells []string) error {
		if len(rows) > 2*naming.MaxClasses {
			return fmt.Errorf("more than %d classes", naming.MaxClasses)
		}
		if !strings.HasPrefix(cells[0]+" ", "# ") && !strings.HasPrefix(cells[0], "sep=") {
			rows = append(rows, slices.Clone(cells))
		}
		return nil
	})
	if t.Delimiter == "json" || len(rows) < 2 {
		return t.Header, rows, err
	}

	hasNumber := func(row []string) bool { return slices.ContainsFunc(row, naming.IsDigits) }
	isAboveNumbers := len(t.Delimiter) == 1 && len(rows[0]) > 1 && hasNumber(rows[1])
	isTitled := slices.ContainsFunc(rows[0], IsNameTitle) && !slices.ContainsFunc(rows[1], IsNameTitle)
	if !hasNumber(rows[0]) && (isAboveNumbers || isTitled) {
		return rows[0], rows[1:], err
	}
	return nil, rows, err
}

// parseYOLONames returns the key `names` of a YAML file, which is a list that counts from 0 or a mapping, or else nil.
func (t *Table) parseYOLONames() map[int]string {
	if !slices.Contains([]string{".yaml", ".yml"}, strings.ToLower(path.Ext(t.Name))) {
		return nil
	}

	var listed struct{ Names []string }
	if yaml.Unmarshal([]byte(t.Text), &listed) == nil && len(listed.Names) > 0 {
		return maps.Collect(slices.All(listed.Names))
	}
	var numbered struct{ Names map[int]string }
	if yaml.Unmarshal([]byte(t.Text), &numbered) == nil && len(numbered.Names) > 0 {
		return numbered.Names
	}
	return nil
}

// findNameColumn returns the first non-numeric column with a title such as "name", or else the first non-numeric one.
func findNameColumn(header, row []string, number int) int {
	first := -1
	for i, cell := range row {
		if i == number || cell == "" || naming.IsDigits(cell) && len(row) > 2 {
			continue
		}
		if naming.HasWord(CellAt(header, i), "name", "classname") {
			return i
		}
		if first < 0 {
			first = i
		}
	}
	return first
}

func (t *Table) isSpaced() bool {
	return t.Delimiter == textfile.FirstSpace || t.Delimiter == textfile.LastSpace
}

// parseNumberedNames reads rows that each have a distinct number and a name. It returns nil if there is no such column,
// or if the numbers are part of the names, as in "stage 1" and "stage 2".
func (t *Table) parseNumberedNames(header []string, rows [][]string) (found map[int]string, _ error) {
	isSpaced := t.isSpaced()
	for number := range min(len(rows[0]), MaxColumns) {
		isAtWrongEnd := isSpaced && (number == 0) != (t.Delimiter == textfile.FirstSpace)
		isRowNumber := len(header) > 2 && indexTitle.MatchString(naming.NormalizeTitle(CellAt(header, number)))
		if isAtWrongEnd || isRowNumber && CellAt(header, number) == "" {
			continue
		}

		named := map[int]string{}
		distinct := map[string]bool{}
		for _, row := range rows {
			n, isNumber := textfile.ParseIndex(strings.TrimRight(strings.TrimLeft(CellAt(row, number), "{"), ".)"))
			name := strings.Trim(strings.TrimPrefix(CellAt(row, findNameColumn(header, row, number)), "- "), `'",}`)
			if isNumber && name != "" {
				named[n] = name
				distinct[name] = true
			}
		}

		switch {
		case 2*len(named) <= len(rows), isSpaced && 2*len(distinct) <= len(named):
		case len(named) < len(rows):
			return named, errors.New("each line needs a name and a class number that is not yet used")
		case found == nil:
			found = named
		case !maps.Equal(found, named) && slices.Min(slices.Collect(maps.Keys(named))) <= 1:
			return nil, errors.New("several of its columns may be the class numbers; keep one")
		}
	}
	return found, nil
}

// NameNumbers returns the name of each number. Lines count from 0 if a label is 0, and from 1 if a label is their count.
// Unless isDeclared is set, both ends must be labels, because a title would shift all names.
func (l ClassList) NameNumbers(labels []int, isDeclared bool) (map[int]string, error) {
	unnamed := slices.IndexFunc(labels, func(n int) bool { return l.Numbered[n] == "" })
	if unnamed < 0 {
		return l.Numbered, nil
	}
	if l.Lines == nil {
		return nil, fmt.Errorf("it has no name for the label %d", labels[unnamed])
	}

	lowest := slices.Min(labels)
	highest := slices.Max(labels)
	first := min(lowest, 1)
	spare := len(l.Lines) - (highest - first + 1)
	if spare < 0 {
		return nil, fmt.Errorf("it has %d names, but labels go up to %d", len(l.Lines), highest)
	}
	if spare > 0 && (first > 0 || !isDeclared) {
		return nil, fmt.Errorf("labels run from %d to %d, but it has %d names (%s); put each name's number before it",
			lowest, highest, len(l.Lines), plain.JoinTruncated(l.Lines, 3))
	}

	named := map[int]string{}
	for i, name := range l.Lines {
		named[first+i] = name
	}
	return named, nil
}
