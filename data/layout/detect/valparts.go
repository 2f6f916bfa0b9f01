package detect

import (
	"fmt"
	"maps"
	"path"
	"slices"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
)

// This file selects one split of --val-data, if a column or a level of folders divides its source.

// division is a column or a level of folders that may divide --val-data into splits.
type division struct {
	field   string
	title   string
	values  []string          // sorted and distinct
	mapping map[string]string // --split-values, if that refers to the field
}

// selectValidationPart limits s to its validation split, or else its test split, if it has several.
func (g *detector) selectValidationPart(s, train *reading.Source) error {
	if g.isNamedAfterSplit(s) || g.Overrides.SplitColumn == reading.None {
		return nil
	}

	divisions, err := g.listDividingColumns(s, train)
	if err != nil {
		return err
	}
	if len(divisions) == 0 && g.splitDirs[data.Val].Folder != nil {
		divisions = g.listDividingLevels(s)
	}
	if len(divisions) == 0 || !g.AppliesRevision(reading.ResolvedColumns) {
		return nil
	}

	if len(divisions) > 1 {
		var alternatives []reading.Alternative
		for _, d := range divisions {
			alternatives = append(alternatives, reading.Choose("split-column", d.field, plain.JoinTruncated(d.values, naming.MaxListedNames)))
		}
		return g.AmbiguityError(fmt.Sprintf("several fields of %s may assign its splits", g.Options.ValData), alternatives)
	}

	d := divisions[0]
	s.SplitColumn = d.field
	s.SplitValues = d.mapToValidation()
	s.SetRule(reading.SplitRole, reading.SplitColumnRule)
	g.Summary.AddNote("--val-data has several splits, so only the images whose %s is %s are used",
		d.field, plain.JoinTruncated(d.listValidationValues(), naming.MaxListedNames))
	return nil
}

// isNamedAfterSplit reports whether the table or the folder of s is named like val_1.csv or test_images.
// After a dataset is re-split, such a split may still have the original split column or split folders.
func (g *detector) isNamedAfterSplit(s *reading.Source) bool {
	folder := path.Dir(s.RowsFile())
	if s.RowsFile() == "" {
		folder = g.splitDirs[data.Val].RelPath
	}

	ofTable, _ := naming.SplitFromName(naming.Stem(s.RowsFile()))
	ofFolder, otherWords := naming.SplitFromName(naming.DisplayName(path.Base(folder)))
	return isEvaluationSplit(ofTable) || isEvaluationSplit(ofFolder) && otherWords == ""
}

// listDividingColumns returns the split columns of the table of s that set validation or test images apart.
func (g *detector) listDividingColumns(s, train *reading.Source) (divisions []division, _ error) {
	if s.RowsFile() == "" {
		return nil, nil
	}
	t, err := g.OpenImageList(s.RowsFile(), s)
	if err != nil {
		return nil, err
	}

	// The flags describe the training table first.
	var mapping map[string]string
	columns := t.SplitColumns()
	areFlagsTaken := train.RowsFile() != "" && g.hasChosenSplitColumn(train)
	if chosen := t.FieldIndex(g.Overrides.SplitColumn); chosen >= 0 && (!areFlagsTaken || slices.Contains(columns, chosen)) {
		columns = []int{chosen}
	}
	if !areFlagsTaken {
		mapping = g.Overrides.SplitValues
	}

	for _, column := range columns {
		values := map[string]bool{}
		err := t.ForEachRow(func(line int, cells []string) error {
			if line >= t.Start && !tables.IsComment(cells) && !slices.Equal(cells, t.Header) {
				values[tables.CellAt(cells, column)] = true
			}
			return nil
		})
		if err != nil {
			return nil, err
		}

		d := division{field: t.ColumnName(column), title: t.Title(column), values: slices.Sorted(maps.Keys(values)), mapping: mapping}
		if d.hasSeveralSplits() && !slices.Contains(s.LabelColumn, d.field) {
			divisions = append(divisions, d)
		}
	}
	return divisions, nil
}

// hasChosenSplitColumn reports whether the table of s has the column of --split-column or, without that flag, any split column.
func (g *detector) hasChosenSplitColumn(s *reading.Source) bool {
	t, err := g.OpenImageList(s.RowsFile(), s)
	if err != nil {
		return false // CompleteColumns reports it
	}
	if g.Overrides.SplitColumn == "" {
		return len(t.SplitColumns()) > 0
	}
	return t.FieldIndex(g.Overrides.SplitColumn) >= 0
}

// listDividingLevels returns the outermost level of folders in s, other than its classes, whose names are all splits.
func (g *detector) listDividingLevels(s *reading.Source) []division {
	folders := g.splitDirs[data.Val].ImageFolders()
	for isOutermost := true; len(folders) > 0; isOutermost = false {
		values := map[string]bool{}
		var inner []filetree.Node
		for _, p := range folders {
			values[naming.NormalizeName(p.DisplayName())] = true
			inner = append(inner, p.ImageFolders()...)
		}

		field := reading.FolderLevelName(folders[0].Depth())
		d := division{field: field, title: field, values: slices.Sorted(maps.Keys(values))}
		areClasses := isOutermost && s.Labels == reading.ByFolders
		hasOtherName := slices.ContainsFunc(d.values, func(value string) bool { return d.parseValue(value) == "" })
		if !areClasses && !hasOtherName && d.hasSeveralSplits() && !g.IsIgnored(field) {
			return []division{d}
		}
		folders = inner
	}
	return nil
}

func (d division) parseValue(value string) data.Split {
	return tables.ParseSplitValue(value, d.title, d.mapping)
}

// listValidationValues returns the values that mean validation or, if there are none, test.
func (d division) listValidationValues() []string {
	for _, split := range []data.Split{data.Val, data.Test} {
		values := slices.DeleteFunc(slices.Clone(d.values), func(value string) bool { return d.parseValue(value) != split })
		if len(values) > 0 {
			return values
		}
	}
	return nil
}

// hasSeveralSplits reports whether d has validation or test images, and also images of another split.
func (d division) hasSeveralSplits() bool {
	kept := d.listValidationValues()
	isOtherSplit := func(value string) bool { return d.parseValue(value) != "" && !slices.Contains(kept, value) }
	return len(kept) > 0 && slices.ContainsFunc(d.values, isOtherSplit)
}

// mapToValidation returns the split values that keep only the images of listValidationValues.
func (d division) mapToValidation() map[string]string {
	mapping := map[string]string{string(data.Train): reading.None, string(data.Test): reading.None, tables.AnyValue: reading.None}
	for _, value := range d.listValidationValues() {
		mapping[value] = string(data.Val)
	}

	// Mapping val to none would also drop the values that are mapped to val, so it becomes a split that is dropped.
	if _, isKept := mapping[string(data.Val)]; !isKept && slices.Contains(d.values, string(data.Val)) {
		mapping[string(data.Val)] = string(data.Train)
		if mapping[string(data.Train)] != reading.None {
			mapping[string(data.Val)] = string(data.Test)
		}
	}
	return mapping
}
