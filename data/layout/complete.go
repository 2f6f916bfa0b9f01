package layout

import (
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/plain"
)

// options returns a reading for each choice of columns, with some of its values.
func (t *imageTable) options(flag string, choices [][]int) (readings []option) {
	slices.SortStableFunc(choices, func(a, b []int) int {
		return min(1, 2*len(t.values(a[0]))/(len(t.sample)+1)) - min(1, 2*len(t.values(b[0]))/(len(t.sample)+1))
	})
	for _, columns := range choices {
		var values []string
		for _, row := range t.sample {
			if c := cell(row, columns[0]); len(values) <= 3 && !slices.Contains(values, c) {
				values = append(values, c)
			}
		}
		text := fmt.Sprintf("%s, such as %.60s", count(len(t.values(columns[0])), "value"), strings.Join(values[:min(3, len(values))], ", "))
		readings = append(readings, option{flag, strings.Join(t.names(columns), ","), text})
	}
	return readings
}

func (t *imageTable) names(columns []int) (names []string) {
	for _, i := range columns {
		names = append(names, t.columnName(i))
	}
	return names
}

// complete fills in the columns that a source leaves open, or asks for them. The columns of the training split, like, are preferred.
func (r *reading) complete(s, like *source) error {
	if s.columnsFile() == "" {
		return nil
	}
	t, err := r.listOfImages(s.columnsFile(), s)
	if err != nil {
		return err
	}
	if r.knownAs != "" && r.given.groupColumn == "" && t.column(s.groupColumn) < 0 { // mirrors may omit it
		s.groupColumn = ""
	}
	has := func(names ...string) bool {
		return len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return t.column(name) < 0 })
	}
	if s.imageColumn == "" {
		switch found := t.imageColumns(); {
		case len(found) == 1:
			s.imageColumn = t.columnName(found[0])
		case has(like.imageColumn):
			s.imageColumn = like.imageColumn
		default:
			return r.ask(fmt.Sprintf("several columns of %s may name the images", t.name), t.options("image-column", slices.Collect(slices.Chunk(found, 1))))
		}
	}
	rows, err := r.listOfImages(s.rowsFile(), s)
	if err != nil {
		return err
	}
	if found := rows.splitColumns(); s.splitColumn == "" && len(found) > 1 {
		return r.ask(fmt.Sprintf("several columns of %s may assign the splits", rows.name), rows.options("split-column", slices.Collect(slices.Chunk(found, 1))))
	} else if s.splitColumn == "" && len(found) == 1 && !slices.Contains(s.labelColumn, rows.columnName(found[0])) {
		s.splitColumn = rows.columnName(found[0])
	}
	if isTable(s.labels) && s.labelColumn == nil {
		choices, _ := t.labelColumns(s)
		if like.labels == byFolders { // prefer a column that names the training folders
			names := classNames(classesIn(r.located(like)[0]))
			named := slices.DeleteFunc(slices.Clone(choices), func(c []int) bool {
				return len(t.rows(func(row []string) bool { _, ok := slices.BinarySearch(names, cell(row, c[0])); return !ok })) > 0
			})
			if len(named) == 1 {
				choices = named
			}
		}
		switch {
		case len(choices) == 1 && len(choices[0]) > 1:
			s.labelColumn = t.names(choices[0])
		case has(like.labelColumn...) && (t.header != nil || len(choices) > 1):
			s.labelColumn = like.labelColumn
		case len(choices) == 0:
			return data.Errorf("read %s: it lists images without labels; add a column `label`", t.file)
		case len(choices) > 1:
			return r.ask(fmt.Sprintf("several columns of %s may contain the labels", t.name), t.options("label-column", choices))
		default:
			if s.labelColumn = t.names(choices[0]); s == like {
				return t.tooManyLabels(choices[0][0])
			}
		}
	}
	return nil
}

// listOfImages is openTable for a table that must list existing images.
func (r *reading) listOfImages(name string, s *source) (*imageTable, error) {
	t, err := r.openTable(name, s)
	switch {
	case err != nil:
		return nil, err
	case len(t.images) == 0:
		return nil, data.Errorf("read %s: it lists no existing image", t.file)
	case !t.exists:
		return nil, data.Errorf("read %s: none of the listed images exists, such as %s", t.file, cell(t.sample[0], t.images[0]))
	}
	return t, nil
}

// mustColumns returns the indices of columns; -1 for an empty name.
func (t *imageTable) mustColumns(names ...string) (columns []int, err error) {
	for _, name := range names {
		i := t.column(name)
		if i < 0 && name != "" && name != none {
			all := make([]int, t.columns())
			for i := range all {
				all[i] = i
			}
			return nil, data.Errorf("read %s: it has no column %q, only %s", t.file, name, plain.Some(t.names(all), 20))
		}
		columns = append(columns, i)
	}
	return columns, nil
}
