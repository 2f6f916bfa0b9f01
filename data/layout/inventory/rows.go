package inventory

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/lists"
	"mp/internal/plain"
)

// readRows calls found for each image in a table, which is the list or the label table of s. A
// malformed row is an error. Skipped rows are counted in m's fault counters. A listed image that
// the folder scan did not find may be added to m.Unscanned instead.
func (m *Labeler) readRows(name string, split data.Split, s *reading.Source, found func(at int, k Assignment)) error {
	t, err := m.OpenIdentifyingTable(name, s)
	if err != nil {
		return err
	}
	m.MarkUsed(t)

	wanted := []string{t.ColumnName(t.ImageColumn), "", ""}
	// applyFieldRoles handles splits and groups that are not columns of this table.
	if name == s.ColumnsFile() {
		wanted[0] = s.ImageColumn
		if t.HasColumns(s.GroupColumn) {
			wanted[1] = s.GroupColumn
		}
	}
	if name == s.RowsFile() && t.HasColumns(s.SplitColumn) {
		wanted[2] = s.SplitColumn
	}
	if name == s.Labels {
		wanted = append(wanted, s.LabelColumn...)
	}

	columns, err := t.ColumnIndices(wanted...)
	if err != nil {
		return err
	}
	pattern, err := compileLabelPattern(s.LabelRegexp, s.LabelRegexp != "")
	if err != nil {
		return err
	}

	image := columns[0]
	group := columns[1]
	splitColumn := columns[2]
	labels := columns[3:]

	// A table that several splits share must identify each image among the images of all of them.
	sharers := slices.DeleteFunc(slices.Collect(maps.Values(m.Description.Splits)), func(o *reading.Source) bool {
		return o != s && (name != s.Labels || o.Labels != name)
	})
	// Only the first of them counts the table's faults.
	earlierSplits := naming.SplitNames()[:slices.Index(naming.SplitNames(), split)]
	countsFaults := !slices.ContainsFunc(earlierSplits, func(o data.Split) bool { return slices.Contains(sharers, m.Description.Splits[o]) })

	in := m.ImageMask(sharers...)
	selects := name == s.RowsFile()
	q := filetree.Query{Scope: func(i int) bool { return in[i] }}
	splitColumnTitle := t.Title(splitColumn)
	hasExtensions := 2*len(t.FilterSample(func(row []string) bool { return naming.IsImageName(tables.CellAt(row, image)) })) > len(t.Sample)
	passesFilter := m.newRowFilter(t)

	err = t.ForEachRecord(func(line int, cells []string) error {
		text := tables.CellAt(cells, image)

		lacksExtension := hasExtensions && !naming.IsImageName(text)
		if lacksExtension && tables.HasFileExtension(text) && len(cells) >= t.Width && t.FindImage(m.Reader, cells, image, q) == filetree.Missing { // such as a video
			if countsFaults {
				m.InvalidRows.Add("%q in line %d of %s", text, line, name)
			}
			return nil
		}

		k := Assignment{Split: split, line: int32(line), Label: unlabeled, listed: true, Group: tables.GroupHash(tables.CellAt(cells, group))}
		if err := t.CheckRow(cells, image); err != nil {
			return fmt.Errorf("line %d: %w", line, err)
		}

		exclude := func(why exclusion) error {
			if at := t.FindImage(m.Reader, cells, image, filetree.Query{Scope: q.Scope, Split: k.Split}); at >= 0 {
				m.Exclusions[at] = max(m.Exclusions[at], why)
			}
			return nil
		}
		if !passesFilter(cells) {
			return exclude(rowExcluded)
		}

		if splitColumn >= 0 {
			if k.Split = tables.ParseSplitValue(tables.CellAt(cells, splitColumn), splitColumnTitle, s.SplitValues); k.Split == "" {
				return m.unknownSplitError(fmt.Sprintf("%s, line %d: ", name, line), s.SplitColumn, tables.CellAt(cells, splitColumn), s)
			} else if k.Split == reading.None {
				return exclude(rowExcluded)
			}
		}

		if splitColumn >= 0 {
			q.Split = k.Split
		}
		at := t.FindImage(m.Reader, cells, image, q)
		// As an unlabelled entry, a deleted image would keep the test split from being used for validation.
		lacksLabelColumn := len(labels) == 0 && (k.Split != data.Test || s.Labels != reading.None)
		if at == filetree.Missing && m.hasNamesakeAtTop(text) {
			at = filetree.Outside // an unscanned entry would read the namesake
		}
		if at >= 0 && namesOtherSplit(text, m.Finder.Images[at].Name) {
			at = filetree.Outside
		}

		switch {
		case at == filetree.Ambiguous:
			return m.ambiguousRowError(t, line, cells, image, q)
		case at >= 0 && m.Exclusions[at] == imageExcluded, at == filetree.Missing && m.isFilteredOut(t, cells, image):
			return nil
		case at == filetree.Missing && (lacksExtension || data.CheckName(strings.TrimPrefix(m.UnscannedName(text), "/")) != nil):
			return fmt.Errorf("line %d: %q is not the name of an image", line, text)
		case at == filetree.Outside || at == filetree.Missing && lacksLabelColumn:
			if countsFaults && selects {
				m.NotFound.Add("%s in line %d of %s", text, line, name)
			}
			return nil
		}

		value, err := t.RowLabel(cells, labels, pattern)
		switch {
		case err != nil:
			return fmt.Errorf("line %d: %w", line, err)
		case !tables.IsMissing(value):
			k.Label = m.internLabel(s, value, line)
		case len(labels) > 0 && k.Split != data.Test:
			if countsFaults && selects {
				m.NoLabel.Add("%s in line %d of %s", text, line, name)
			}
			return exclude(Unlabeled)
		}

		if at >= 0 {
			found(at, k)
		} else if countsFaults && selects {
			entryName := m.UnscannedName(text)
			m.Unscanned[entryName] = cmp.Or(m.Unscanned[entryName], &Assignment{})
			m.merge(m.Unscanned[entryName], k, entryName, name)
		}
		return nil
	})

	if question, ok := errors.AsType[*reading.AmbiguityError](err); ok {
		return question // it names the file itself
	}
	return err
}

// namesOtherSplit reports whether a cell such as val/cat/2.jpg only ends like the path of an image in another split's folder.
func namesOtherSplit(cell, image string) bool {
	cell = filetree.NormalizePath(cell)
	own := filetree.LastComponents(cell, strings.Count(image, "/")+1)
	if strings.HasSuffix(image, own) {
		return false
	}
	actual := naming.SplitOfPath(image)
	named := lists.Map(strings.Split(path.Dir(own), "/"), naming.ParseSplitName)
	return actual != "" && !slices.Contains(named, actual) && slices.Max(named) != ""
}

// hasNamesakeAtTop reports whether the cell of a missing image is the path of another, relative to the dataset.
func (m *Labeler) hasNamesakeAtTop(cell string) bool {
	return m.Finder.Find(m.UnscannedName(cell), filetree.Query{Exact: true}) != filetree.Missing
}

// isFilteredOut reports whether a cell of t names an image file that the filter has removed.
func (m *Labeler) isFilteredOut(t *tables.Table, cells []string, image int) bool {
	return len(m.FilteredOut.Images) > 0 && t.FindImage(m.ResolveFilteredOut(), cells, image, filetree.Query{}) != filetree.Missing
}

// ambiguousRowError returns the error for a cell that matches several images. It suggests a filter
// on the first field in which their paths differ.
func (m *Labeler) ambiguousRowError(t *tables.Table, line int, cells []string, image int, q filetree.Query) error {
	matches := lists.Map(t.ListNamesakes(m.Reader, cells, image, q.Scope), func(i int) string { return m.Finder.Images[i].Name })

	reason := fmt.Sprintf("%s, line %d: %q matches several images, such as %s and %s; add its folder, or use one of them",
		t.Name, line, tables.CellAt(cells, image), matches[0], matches[1])

	// The table does not mean the namesakes of the images in its own folder, or in that of its split.
	own := slices.DeleteFunc(slices.Clone(matches), func(name string) bool {
		return !strings.HasPrefix(name, t.Folder+"/") && (naming.SplitOfPath(name) == "" || naming.SplitOfPath(name) != tables.SplitOfTable(t.Name))
	})
	var alternatives []reading.Alternative
	for _, clauses := range m.listSeparatingFilters(matches) {
		if len(own) == 1 && slices.ContainsFunc(clauses, func(c reading.Clause) bool { return !c.Keeps(reading.PathValue(c.Field, own[0])) }) {
			continue
		}

		var leftOut []string
		for _, c := range clauses {
			leftOut = append(leftOut, c.Values...)
		}

		filter := reading.FormatFilter(slices.Concat(m.Filter, clauses))
		alternatives = append(alternatives, reading.Choose("filter", filter, "leave out "+plain.JoinTruncated(leftOut, naming.MaxListedNames)))
	}
	return m.AskForLayout(reason, alternatives...)
}

// listSeparatingFilters returns filters that keep a part of the named images, by the first field in which their
// paths differ. If that part has copies in subfolders, the filter excludes those too.
func (m *Labeler) listSeparatingFilters(names []string) (filters [][]reading.Clause) {
	for _, f := range m.Fields {
		if !reading.IsPathField(f.Name) || filters != nil {
			continue
		}
		var values []string
		for _, name := range names {
			values = append(values, reading.PathValue(f.Name, name))
		}
		slices.Sort(values)
		values = slices.Compact(values)

		for i := 0; i < len(values) && len(values) > 1; i++ {
			others := slices.Delete(slices.Clone(values), i, i+1)
			if slices.Contains(others, "") {
				continue
			}
			filter := []reading.Clause{{Field: f.Name, Values: others, Excludes: true}}
			kept := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return reading.PathValue(f.Name, name) != values[i] })
			if inner := m.listSeparatingFilters(kept); len(inner) == 1 {
				filter = append(filter, inner[0]...)
			}
			filters = append(filters, filter)
		}
	}
	return filters
}

// SuggestAnnotators returns a filter for each annotator of the table of labels, which resolves their disagreements.
func (m *Labeler) SuggestAnnotators() (alternatives []reading.Alternative) {
	f := m.LookUpField(tables.AnnotatorColumn)
	if f == nil || !f.InDescription {
		return nil
	}

	sample, _ := f.Sample() // the check has reported errors
	annotators := slices.DeleteFunc(dataset.DistinctValues(sample), tables.IsMissing)
	if len(annotators) < 2 {
		return nil
	}
	for _, name := range annotators {
		alternatives = append(alternatives, m.ChooseFilter(reading.Clause{Field: f.Name, Values: []string{name}}, "use only the labels of this annotator"))
	}
	return alternatives
}
