package detect

import (
	"cmp"
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/fspath"
	"mp/internal/plain"
	"mp/internal/shell"
)

// DescribeValidation returns the source of --val-data, which is a folder, an archive or a table. It may unpack the
// archive, and add outside images to r.Finder.
func DescribeValidation(ctx context.Context, r *dataset.Reader, train *reading.Source) (*reading.Source, error) {
	var s *reading.Source
	var err error
	if naming.KindOfExtension(r.Options.ValData) == naming.TextFile {
		s, err = describeValTable(ctx, r, train)
	} else {
		s, err = describeValFolder(ctx, r, r.Options.ValData, train)
	}
	if err != nil || s.RowsFile() == "" {
		return s, err
	}
	return s, selectValidationRows(r, s, train)
}

// describeValFolder reads a folder like any dataset, and returns its validation split, or else its labelled test split, or else all of it.
func describeValFolder(ctx context.Context, r *dataset.Reader, folder string, train *reading.Source) (*reading.Source, error) {
	found, err := r.LocateImages(ctx, folder)
	if err != nil {
		return nil, err
	}

	flags := reading.Source{Delimiter: r.Overrides.Delimiter}
	own, _ := r.FindTables(found[0])
	isLevel := reading.ParseFolderLevel(r.Overrides.Labels) > 0
	if own == nil && !reading.IsTable(r.Overrides.Labels) && !isLevel {
		flags.Labels = r.Overrides.Labels
	}
	if own == nil && filepath.IsLocal(folder) && labelsImagesIn(r, train, found[0]) {
		return &reading.Source{Images: []string{folder}, Labels: train.Labels}, nil
	}
	if folder != r.Options.ValData {
		flags.Labels = r.Options.ValData
	}

	// The dataset's flags name its own columns, which this one need not have.
	for _, columns := range [][]string{r.Overrides.LabelColumn, train.LabelColumn} {
		if slices.ContainsFunc(own, func(t *tables.Table) bool { return t.Header != nil && t.HasColumns(columns...) }) && len(columns) == 1 {
			flags.LabelColumn = columns
		}
	}
	if slices.ContainsFunc(own, func(t *tables.Table) bool { return t.ImageColumn < 0 && t.HasColumns(train.ImageColumn) }) {
		flags.ImageColumn = train.ImageColumn
	}

	if slices.ContainsFunc(own, func(t *tables.Table) bool { return t.Header != nil && t.HasColumns(r.Overrides.SplitColumn) }) {
		flags.SplitColumn = r.Overrides.SplitColumn
	}

	d, err := newDetector(r, found[0], flags, true).describe()
	if question, ok := errors.AsType[*reading.AmbiguityError](err); ok {
		return nil, data.Errorf("open dataset %s: --val-data %s: %s; name its table or its folder of class folders instead, or describe it in %s there "+
			"(`%s` shows how)", r.Dir, r.Options.ValData, question.Reason, naming.DescriptionFile, shell.Command("mp data describe {}", r.Path(r.Options.ValData)))
	} else if err != nil {
		return nil, err
	}

	for _, split := range []data.Split{data.Val, data.Test, data.Train} {
		if s := d.Splits[split]; s != nil && s.Labels != reading.None {
			return s, nil
		}
	}
	return nil, data.Errorf("open dataset %s: the images of --val-data %s have no labels", r.Dir, r.Options.ValData)
}

// labelsImagesIn reports whether the table of --labels has a row that can only mean an image in dir.
func labelsImagesIn(r *dataset.Reader, train *reading.Source, dir filetree.Node) bool {
	if !reading.IsTable(r.Overrides.Labels) {
		return false
	}
	t, err := r.OpenImageList(r.Overrides.Labels, train)
	return err == nil && slices.ContainsFunc(t.Sample, func(row []string) bool {
		at := t.FindImage(r, row, findImageColumn(t), filetree.Query{})
		return at >= 0 && dir.ContainsImage(at)
	})
}

// describeValTable returns the source of a table. It sees only the folder of the split in its name, if there is one.
func describeValTable(ctx context.Context, r *dataset.Reader, train *reading.Source) (*reading.Source, error) {
	name := r.Options.ValData
	top := r.RootNode()
	folder, err := findOutsideFolder(ctx, r, train)
	if err != nil {
		return nil, err
	}
	split := tables.SplitOfTable(name)
	if folder != "" && split == "" {
		return describeValFolder(ctx, r, folder, train)
	}
	if folder != "" {
		found, err := r.LocateImages(ctx, folder)
		if err != nil {
			return nil, err
		}
		top = found[0]
	}

	t, err := r.OpenImageList(name, &reading.Source{})
	if err != nil {
		return nil, err
	}
	g := newDetector(r, top, reading.Source{}, true)
	dir := g.root
	hasPaths := strings.ContainsAny(tables.CellAt(t.Sample[0], findImageColumn(t)), `/\`)
	for _, wanted := range []data.Split{data.Train, split} {
		for _, f := range g.root.ImageFolders() {
			isNamed := split != "" && naming.ParseSplitName(f.DisplayName()) == wanted
			if isNamed && g.namesImageIn(t, f) && (g.namesOnlyImagesIn(t, f) || wanted == split && !hasPaths) {
				dir = f
			}
		}
	}

	if g.hasLabels(t) {
		return g.newSource(dir, name), nil
	}
	s := g.newSource(dir, train.Labels)
	s.List = name
	if dir == g.root && folder == "" {
		s.Images = slices.Clone(train.Images)
	}
	return s, nil
}

// findOutsideFolder returns the folder of the images that the table of --val-data lists, or "" if they are the dataset's.
// That is the table's own folder if it has images. If it also has the dataset or its table, it is the subfolder in the table's paths or name.
func findOutsideFolder(ctx context.Context, r *dataset.Reader, train *reading.Source) (string, error) {
	name := r.Options.ValData
	if filepath.IsLocal(name) {
		return "", nil
	}
	t, err := r.ReadTable(name)
	if err != nil {
		return "", err
	}
	dir := filepath.Dir(t.File)
	hasImages := func(folder string) bool {
		tree, err := filetree.Scan(ctx, folder)
		return err == nil && tree.Top.Total > 0
	}
	isNextToTraining := train.RowsFile() != "" && filepath.Dir(r.Path(train.RowsFile())) == dir
	if !isWithin(r.Dir, dir) && !isNextToTraining && hasImages(dir) {
		return dir, nil
	}

	if t.ParseWithoutImages() {
		for _, cell := range t.Sample[0] {
			first, _, isPath := strings.Cut(filetree.NormalizePath(cell), "/")
			for _, base := range []string{dir, filepath.Dir(dir)} {
				file := filepath.Join(base, cell)
				if folder := filepath.Join(base, first); isPath && filetree.IsFile(file) && !isWithin(file, r.Dir) && !isWithin(r.Dir, folder) {
					return folder, nil
				}
			}
		}
	}
	if folder := filepath.Join(dir, naming.Stem(name)); !isWithin(r.Dir, folder) && hasImages(folder) {
		return folder, nil
	}
	return "", nil
}

// isWithin reports whether the path inner is outer, or is below it.
func isWithin(inner, outer string) bool {
	return strings.HasPrefix(fspath.Resolve(inner)+"/", strings.TrimSuffix(fspath.Resolve(outer), "/")+"/")
}

// selectValidationRows limits s to the validation rows of its split column, or else the test rows. A table that is
// named for one of these splits is used completely.
func selectValidationRows(r *dataset.Reader, s, train *reading.Source) error {
	t, err := r.OpenImageList(s.RowsFile(), s)
	if err != nil {
		return err
	}
	s.SplitColumn = reading.None
	s.SplitValues = nil

	columns := t.SplitColumns()
	mapping := r.Overrides.SplitValues
	areFlagsTaken := train.RowsFile() != "" && train.SplitColumn != "" // they describe the training table
	if areFlagsTaken {
		mapping = nil
	}
	if chosen := t.FieldIndex(r.Overrides.SplitColumn); chosen >= 0 && (!areFlagsTaken || slices.Contains(columns, chosen)) {
		columns = []int{chosen}
	}
	named := cmp.Or(tables.SplitOfTable(t.Name), naming.ParseSplitName(path.Base(path.Dir(t.File))))
	if len(columns) == 0 || named == data.Val || named == data.Test || r.Overrides.SplitColumn == reading.None {
		return nil
	}
	if len(columns) > 1 {
		return r.AmbiguityError("several columns of "+t.Name+" may assign its splits", t.ColumnAlternatives("split-column", columns))
	}

	values := map[data.Split][]string{}
	isSeen := map[string]bool{}
	err = t.ForEachRecord(func(_ int, cells []string) error {
		if value := tables.CellAt(cells, columns[0]); !isSeen[value] {
			isSeen[value] = true
			split := tables.ParseSplitValue(value, t.Title(columns[0]), mapping)
			values[split] = append(values[split], value)
		}
		return nil
	})
	kept := values[data.Val]
	if kept == nil {
		kept = values[data.Test]
	}
	if err != nil || kept == nil {
		return err
	}

	s.SplitColumn = t.ColumnName(columns[0])
	s.SplitValues = map[string]string{}
	for value := range isSeen {
		s.SplitValues[value] = reading.None
	}
	for _, value := range kept {
		s.SplitValues[value] = string(data.Val)
	}
	r.Summary.AddNote("--val-data has several splits, so only the images whose %s is %s are used", s.SplitColumn, plain.JoinTruncated(kept, naming.MaxListedNames))
	return nil
}
