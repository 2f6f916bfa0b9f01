package inventory

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// IgnoresField reports whether the description ignores f, or the table that it is in.
func (m *Labeler) IgnoresField(f *Field) bool {
	file, title, _ := strings.Cut(f.Name, ":")
	return m.IsIgnored(f.Name, file) || title != "" && m.IsIgnored(title)
}

// isInTable reports whether a table of s has a column, so that readRows applies its role.
func (m *Labeler) isInTable(column, table string, s *reading.Source) bool {
	if table == "" {
		return false
	}
	t, err := m.OpenImageList(table, s)
	return err == nil && t.HasColumns(column)
}

// labelByField labels the images of s with a field.
func (m *Labeler) labelByField(assigned []Assignment, split data.Split, s *reading.Source) error {
	f, err := m.findField("labels", s.Labels)
	if err != nil {
		return err
	}

	in := m.ImageMask(s)
	if err := f.ForEach(func(at int, value string) error {
		if in[at] && m.Exclusions[at] == Included && !tables.IsMissing(value) {
			value = m.shortenNumber(value)
			assigned[at] = Assignment{Split: split, Label: m.internLabel(s, value, 0)}
		}
		return nil
	}); err != nil {
		return err
	}

	for at := range assigned {
		if split == data.Test && in[at] && m.Exclusions[at] == Included && assigned[at].Split == "" {
			assigned[at] = Assignment{Split: split, Label: unlabeled}
		}
	}
	return nil
}

// shortenNumber returns 3 for 3.000000e+00, and any other label unchanged.
func (m *Labeler) shortenNumber(label string) string {
	if digits, ok := tables.ParseScientific(label); ok {
		return digits
	}
	return label
}

// applyFieldRoles assigns the groups and splits of s that come from other fields than the columns
// of its table. assigned holds the images of s.
func (m *Labeler) applyFieldRoles(assigned []Assignment, s *reading.Source) error {
	in := m.ImageMask(s)
	apply := func(flag string, name *string, table string, set func(at int, f *Field, value string) error) error {
		if *name == "" || *name == reading.None || m.isInTable(*name, table, s) {
			return nil
		}

		f, err := m.findField(flag, *name)
		if err != nil {
			return err
		}
		*name = f.Name
		return f.ForEach(func(at int, value string) error {
			if !in[at] || assigned[at].Split == "" {
				return nil
			}
			return set(at, f, value)
		})
	}

	// The answer to a question may change the reading to one that has the column.
	groupErr := apply("group-column", &s.GroupColumn, s.ColumnsFile(), func(at int, _ *Field, value string) error {
		assigned[at].Group = tables.GroupHash(value)
		return nil
	})
	m.GroupErr = cmp.Or(m.GroupErr, groupErr)

	isHeldOut := map[int]bool{} // by an earlier row
	return apply("split-column", &s.SplitColumn, s.RowsFile(), func(at int, f *Field, value string) error {
		k := &assigned[at]
		switch split := tables.ParseSplitValue(value, f.Title, s.SplitValues); {
		case split == reading.None:
			k.Split = ""
			m.Exclusions[at] = imageExcluded
		case split == data.Train && isHeldOut[at]:
			m.Overlaps.Add("%s", m.Finder.Images[at].Name)
		case split != "":
			k.Split = split
			isFromTable := f.Kind == ColumnKind && (m.Containers == nil || f.IsJoined)
			if split != data.Train && isFromTable {
				isHeldOut[at] = true
			}
		case f.Kind == ColumnKind: // other folders and names leave an image in its split
			return m.unknownSplitError("", f.Name, value, s)
		}
		return nil
	})
}

// unknownSplitError returns the error for a value of a split column that has no meaning. where
// locates the value, and may be empty.
func (m *Labeler) unknownSplitError(where, column, value string, s *reading.Source) error {
	var values []string
	if f := m.LookUpField(column); f != nil {
		sample, _ := f.Sample() // the values only improve the suggestions
		values = dataset.DistinctValues(sample)
	}
	if !slices.Contains(values, value) {
		values = append(values, value)
	}

	alternatives := dataset.SuggestSplits(column, values, s.SplitValues)
	alternatives = append(alternatives, reading.Choose("split-column", reading.None, "ignore the column"))
	return m.AmbiguityError(fmt.Sprintf("%s%q in column %s is not train, val or test", where, value, column), alternatives)
}

// RecordRoles sets the role and the rule of the fields that the description names.
func (m *Labeler) RecordRoles() {
	set := func(name, table string, r reading.Role, rule string) {
		if name == "" || name == reading.None {
			return
		}
		if f := cmp.Or(m.LookUpField(table+":"+name), m.LookUpField(name)); f != nil && f.Role == "" {
			f.Role = r
			f.Rule = rule
		}
	}

	for _, s := range m.Description.Sources() {
		hasChosenLabels := m.Overrides.Labels != "" && !reading.IsTable(s.Labels)
		labelRule := m.RuleFor(s, reading.LabelRole, hasChosenLabels || m.Overrides.LabelColumn != nil)
		for _, name := range s.LabelColumn {
			set(name, s.Labels, reading.LabelRole, labelRule)
		}
		if reading.IsFieldName(s.Labels) {
			set(s.Labels, "", reading.LabelRole, labelRule)
		}
		for i := 0; s.Embedded != nil && m.Containers != nil && i < len(m.Containers.Labels); i++ {
			set(m.Containers.Labels[i], "", reading.LabelRole, labelRule)
		}

		set(s.SplitColumn, s.RowsFile(), reading.SplitRole, m.RuleFor(s, reading.SplitRole, m.Overrides.SplitColumn != ""))
		set(s.GroupColumn, s.ColumnsFile(), reading.GroupRole, m.RuleFor(s, reading.GroupRole, m.Overrides.GroupColumn != ""))
	}

	for _, c := range m.Filter {
		if f := m.LookUpField(c.Field); f != nil && f.Role == "" {
			f.Role = reading.FilterRole
			f.Rule = reading.ExplicitRule
		}
	}

	for _, f := range m.Fields {
		if f.Role == "" && m.IgnoresField(f) {
			f.Role = reading.IgnoredRole
			f.Rule = cmp.Or(m.KnownName, reading.ExplicitRule)
		}
	}
}

// RuleFor returns the name of the rule that filled a role of s.
func (m *Labeler) RuleFor(s *reading.Source, r reading.Role, isExplicit bool) string {
	if isExplicit {
		return reading.ExplicitRule
	}
	return cmp.Or(s.Rules[r], m.LayoutRule)
}
