package detect

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
)

// DescribeValidation infers the source of --val-data, which is a folder, an archive or a table. It
// may unpack the archive, add outside images to r.Finder and clear the cache r.Tables.
func DescribeValidation(ctx context.Context, r *dataset.Reader, train *reading.Source) (*reading.Source, error) {
	name := r.Options.ValData
	g := &detector{Reader: r, root: r.RootNode(), splitDirs: map[data.Split]filetree.Node{}, tablesBySplit: map[data.Split][]*tables.Table{}}
	trainDirs, err := r.LocateImages(ctx, train.Images[0])
	if err != nil {
		return nil, err
	}
	g.splitDirs[data.Train] = trainDirs[0]

	var valTable *tables.Table
	if naming.KindOfExtension(name) == naming.TextFile {
		if valTable, err = r.OpenTable(name, &reading.Source{}); err != nil {
			return nil, err
		}
		// A table outside the dataset usually lists the images next to it.
		listsSiblings := len(valTable.ImageCandidates) > 0 &&
			filetree.IsFile(filepath.Join(filepath.Dir(valTable.File), tables.CellAt(valTable.Sample[0], valTable.ImageCandidates[0])))
		name = filepath.Dir(name)
		listsScannedImages := valTable.ListsExisting && !listsSiblings
		if filepath.IsLocal(name) || listsScannedImages {
			name = ""
		}
	}

	var top filetree.Node // the folder of --val-data, or the one around its table
	if name != "" {
		found, err := r.LocateImages(ctx, name)
		if err != nil {
			return nil, err
		}
		top = found[0]
		p := top
		for len(p.Images) == 0 && len(p.ImageFolders()) == 1 && len(p.ImageFolders()[0].ImageFolders()) > 1 {
			p = p.ImageFolders()[0]
		}

		splitDirs, _, _ := r.FindSplitFolders(p)
		p = cmp.Or(splitDirs[data.Val], splitDirs[data.Test])
		lacksLabels := p.Folder != nil && len(p.ImageFolders())+len(p.TextFiles) == 0 && valTable == nil
		if p.Folder == nil || lacksLabels {
			p = top
		}

		g.splitDirs[data.Val] = p
		clear(r.Tables) // they were inspected without these images
		if valTable == nil {
			err = g.collectTables(top, data.Val, 2)
		}
		// In an export of several splits, each folder has its own table.
		hasLabelsInNames := train.Labels != reading.ByFolders && !reading.IsTable(train.Labels)
		lacksTable := valTable == nil && len(g.tablesBySplit[data.Val]) == 0
		needsOwnTable := p != top && len(p.ImageFolders()) <= 1 && !hasLabelsInNames
		if err == nil && lacksTable && needsOwnTable {
			err = g.collectTables(p, data.Val, 2)
		}
		if err != nil {
			return nil, err
		}
	}

	if valTable != nil {
		if valTable, err = r.OpenImageList(r.Options.ValData, &reading.Source{}); err != nil {
			return nil, err
		}
		valTable.Split = data.Val
		g.tablesBySplit[data.Val] = []*tables.Table{valTable}
		if splitDirs, _, _ := r.FindSplitFolders(r.EnclosingFolders()[len(r.EnclosingFolders())-1]); name == "" && splitDirs[data.Val].Folder != nil {
			g.splitDirs[data.Val] = splitDirs[data.Val]
		}
		if name != "" && g.listsOtherFolders(valTable, top) && r.AppliesRevision(reading.ResolvedColumns) {
			g.splitDirs[data.Val] = top
		}
	}

	s, err := g.proposeSource(data.Val, train)
	if s == nil && err == nil {
		s = &reading.Source{Images: []string{g.DescriptionPath(g.splitDirs[data.Val].RelPath)}, Labels: train.Labels, SplitColumn: reading.None}
	}
	if err != nil {
		return s, err
	}

	if s.RowsFile() != "" {
		s.SplitColumn = reading.None // it must not move images to another split
	}
	return s, g.selectValidationPart(s, train)
}

// listsOtherFolders reports whether t lists images in top that are outside the validation folder there.
func (g *detector) listsOtherFolders(t *tables.Table, top filetree.Node) bool {
	countListed := func(p filetree.Node) int {
		only, shared, _ := coverage(t, g.Reader, p)
		return only + shared
	}
	val := g.splitDirs[data.Val]
	return val != top && !refersOnlyTo(t, g.Reader, val) && countListed(top) > countListed(val)
}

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
	isTable := naming.KindOfExtension(g.Options.ValData) == naming.TextFile
	if len(divisions) == 0 && !isTable {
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
// If a dataset was divided anew, such a split may still have the column or the folders of the original ones.
func (g *detector) isNamedAfterSplit(s *reading.Source) bool {
	folder := path.Dir(s.RowsFile())
	if s.RowsFile() == "" {
		folder = g.splitDirs[data.Val].RelPath
	}

	ofTable, _ := naming.SplitFromName(naming.Stem(s.RowsFile()))
	ofFolder, otherWords := naming.SplitFromName(naming.DisplayName(path.Base(folder)))
	isEvaluated := func(split data.Split) bool { return split == data.Val || split == data.Test }
	return isEvaluated(ofTable) || isEvaluated(ofFolder) && otherWords == ""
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
