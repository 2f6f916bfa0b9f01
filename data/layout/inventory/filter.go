package inventory

import (
	"slices"

	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// exclusion records why an image is left out.
type exclusion uint8

const (
	Included      exclusion = iota
	Unlabeled               // its row has no label
	rowExcluded             // one of its rows; another may still select it
	imageExcluded           // by a field of any other source
)

// filterFields marks the images that the clauses on other fields than paths and the columns of the
// description's tables leave out. readRows applies the latter.
func (m *Labeler) filterFields() error {
	m.Exclusions = make([]exclusion, len(m.Assignments))
	for i, c := range m.Filter {
		if reading.IsPathField(c.Field) {
			continue
		}

		f, err := m.findField("filter", c.Field)
		if err != nil {
			return err
		}

		m.Filter[i].Field = f.Name
		if f.InDescription {
			continue
		}
		if err := f.ForEach(func(image int, value string) error {
			if !c.Keeps(value) {
				m.Exclusions[image] = imageExcluded
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// newRowFilter returns a function that reports whether the filter keeps a row of t.
func (m *Labeler) newRowFilter(t *tables.Table) func(cells []string) bool {
	byColumn := map[int][]reading.Clause{}
	for _, c := range m.Filter {
		if i := t.FieldIndex(c.Field); i >= 0 && !reading.IsPathField(c.Field) {
			byColumn[i] = append(byColumn[i], c)
		}
	}

	return func(cells []string) bool {
		for i, clauses := range byColumn {
			if slices.ContainsFunc(clauses, func(c reading.Clause) bool { return !c.Keeps(tables.CellAt(cells, i)) }) {
				return false
			}
		}
		return true
	}
}
