package layout

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/data/container"
	"mp/data/layout/check"
	"mp/data/layout/dataset"
	"mp/data/layout/detect"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/lists"
)

// NeedsChoices reports whether err, from Open, is about a folder whose images could be labelled
// with different Choices.
func NeedsChoices(err error) bool {
	unlabeled, _ := errors.AsType[detect.UnlabeledError](err)
	return unlabeled.Images > 0 || errors.Is(err, reading.ErrLabels)
}

// opener runs the steps of opening one folder or one set of containers.
type opener struct {
	*dataset.Reader
	validation       *Root             // the dataset of embedded validation images; may be nil
	validationSource *validationSource // how validation was opened
	part             *container.Part   // the only containers to read; may be nil
}

// openFolder scans a folder, builds its description and applies that to the images. If the folder
// holds only archives, or a MiniPlaces dataset in a subfolder, it opens those instead.
func openFolder(ctx context.Context, dir string, o reading.Options) (*Root, error) {
	r := &opener{Reader: dataset.NewReader(dir, o)}
	var err error
	if r.Tree, err = filetree.Scan(ctx, dir); err != nil {
		return nil, err
	}

	if inside := r.findMiniPlacesRoots(); len(inside) == 1 {
		return openMiniPlaces(inside[0])
	} else if len(inside) > 1 {
		return nil, data.Errorf("open dataset %s: %d folders in it are MiniPlaces roots, such as %s; specify one of them",
			dir, len(inside), inside[0])
	}
	if archives := archivesToUnpack(r.Tree.Top); len(archives) > 0 && !o.Unpacked {
		return r.openArchives(ctx, archives)
	}

	var root *Root
	d, err := r.describeFolder(ctx)
	if err == nil {
		root, err = r.read(ctx, d)
	}
	if err := r.CheckEncodings(); err != nil {
		return nil, reading.LabelsError{Err: err}
	}

	if _, unlabeled := errors.AsType[detect.UnlabeledError](err); err != nil && !unlabeled && r.Tree.Top.Total+len(r.FilteredOut.Images) > 0 {
		return nil, reading.LabelsError{Err: err}
	}
	return root, err
}

// findMiniPlacesRoots returns the direct subfolders that have the lists of MiniPlaces.
func (r *opener) findMiniPlacesRoots() []string {
	var found []string
	for _, f := range r.Tree.Top.Folders {
		dir := r.Path(f.Name)
		if slices.Contains(f.TextFiles, "categories.txt") && readsAsMiniPlaces(r.Options, dir) && !filetree.IsFile(r.Path(naming.DescriptionFile)) {
			found = append(found, dir)
		}
	}
	return found
}

// describeFolder lists the image files that pass the filter, and returns their description from
// dataset.yaml or else from the rules.
func (r *opener) describeFolder(ctx context.Context) (reading.Description, error) {
	given, err := r.loadDescriptionFile(r.EnclosingFolders())
	if err != nil {
		return given, err
	}
	if err := r.readChoices(given); err != nil {
		return given, err
	}

	r.FilterPaths(r.RootNode())
	if r.Tree.Top.Total == 0 && len(r.FilteredOut.Images) > 0 {
		return given, data.Errorf("open dataset %s: the filter %s leaves no images", r.Dir, reading.FormatFilter(r.Filter))
	}

	if filepath.IsLocal(r.Options.ValData) && r.hasOwnDescription(ctx, r.Options.ValData) {
		r.RemoveValData() // embedValidation adds these images under other names
	}

	r.MarkLetterFolders(r.Tree.Top)
	r.Finder.Images = filetree.AppendEntries(nil, r.RootNode())
	if r.Summary.FromFile {
		r.LayoutRule = naming.DescriptionFile
		return given, nil
	}

	d, err := detect.Describe(r.Reader)
	if given.Classes != nil {
		d.Classes = given.Classes
	}
	r.DeclaresClasses = d.Classes != nil
	return d, err
}

// readChoices adds the flags to r.Overrides, and sets the filter and the ignored fields from the
// flags or else from given, the content of dataset.yaml.
func (r *opener) readChoices(given reading.Description) error {
	c := r.Options.Choices
	flags := reading.Source{Labels: c.Labels, ImageColumn: c.ImageColumn, SplitColumn: c.SplitColumn, GroupColumn: c.GroupColumn}
	if c.LabelColumn != "" {
		flags.LabelColumn = strings.Split(c.LabelColumn, ",")
	}

	r.ChosenLabelColumns = slices.Concat(flags.LabelColumn, r.Overrides.LabelColumn)
	for _, s := range given.Sources() {
		r.ChosenLabelColumns = append(r.ChosenLabelColumns, s.LabelColumn...)
	}

	if r.Ignored = reading.ParseNames(c.Ignore); r.Ignored == nil {
		for _, names := range given.Ignore {
			r.Ignored = append(r.Ignored, reading.ParseNames(names)...)
		}
	}
	slices.Sort(r.Ignored)
	r.Ignored = slices.Compact(r.Ignored)

	var filterErr, valuesErr error
	r.Filter, filterErr = reading.ParseFilter(cmp.Or(c.Filter, strings.Join(given.Filter, ";")))
	flags.SplitValues, valuesErr = reading.ParseSplitValues(c.SplitValues)
	if err := cmp.Or(filterErr, valuesErr); err != nil {
		return data.Errorf("open dataset %s: %w", r.Dir, err)
	}

	r.Overrides.Override(flags)

	r.DeclaresClasses = given.Classes != nil
	for _, text := range given.Join {
		j, err := reading.ParseJoin(text)
		if err != nil {
			return data.Errorf("open dataset %s: %w", r.Dir, err)
		}
		r.Joins = append(r.Joins, j)
	}
	return nil
}

// read applies the user's choices to d, completes it, and returns the dataset that it specifies.
func (r *opener) read(ctx context.Context, d reading.Description) (*Root, error) {
	if err := r.applyChoices(ctx, &d); err != nil {
		return nil, err
	}
	if err := r.locateSources(ctx, d); err != nil {
		return nil, err
	}

	for _, split := range naming.SplitNames() {
		s := d.Splits[split]
		if s == nil || s.Embedded != nil {
			continue
		}
		if s.Labels == "" && split == data.Test && len(r.ImageNodes(s)[0].ImageFolders()) == 0 {
			s.Labels = reading.None
		}
		s.Labels = cmp.Or(s.Labels, reading.ByFolders)
		if s.Labels == reading.Embedded {
			return nil, data.Errorf("open dataset %s: the %s images are files, which have no embedded labels", r.Dir, split)
		}
		if err := detect.CompleteColumns(r.Reader, s, d.Primary()); err != nil {
			return nil, err
		}
	}

	if err := detect.FindClassFiles(r.Reader, &d); err != nil {
		return nil, err
	}
	return r.readDataset(ctx, d)
}

// locateSources adds the images that d names outside the dataset to the inventory.
func (r *opener) locateSources(ctx context.Context, d reading.Description) (err error) {
	val := d.Splits[data.Val]
	embedsVal := val != nil && val != d.Primary() && val.Embedded == nil && r.needsEmbedding(ctx, val)
	for _, s := range d.Sources() {
		if s.Embedded != nil || s == val && embedsVal {
			continue
		}
		for _, name := range s.Images {
			if r.Folders[name], err = r.LocateImages(ctx, name); err != nil {
				return err
			}
		}
	}

	if embedsVal {
		return r.embedValidation(ctx, val, d.Primary())
	}
	return nil
}

// loadDescriptionFile reads the outermost dataset.yaml in chain, and makes its paths relative to
// the dataset. If the file names no images, its keys are stored in r.Overrides, like flags, and the
// returned description has no splits.
func (r *opener) loadDescriptionFile(chain []filetree.Node) (reading.Description, error) {
	if r.Options.Description != "" {
		chain = chain[:1]
	}
	for _, p := range chain {
		file := r.Path(path.Join(p.RelPath, naming.DescriptionFile))
		if !filetree.IsFile(file) && r.Options.Description == "" {
			continue
		}
		d, common, err := r.Options.ReadDescription(file)
		if errors.Is(err, reading.ErrYOLOFile) {
			r.Summary.AddNote("%s is ignored, because it describes a YOLO dataset", path.Join(p.RelPath, naming.DescriptionFile))
			break
		} else if err != nil {
			return d, err
		}

		d.Rebase(p.RelPath)
		r.Summary.FromFile = len(d.Splits) > 0
		if !r.Summary.FromFile {
			common.Rebase(p.RelPath)
			r.Overrides = common
		}
		r.Used[file] = true

		isFromArchive := r.Options.Unpacked && r.Options.Description == "" && strings.Contains(file, archive.UnpackedSuffix)
		for _, s := range append(slices.Collect(maps.Values(d.Splits)), &r.Overrides) {
			for _, name := range slices.Concat(s.Images, d.Classes[:min(len(d.Classes), 1)], []string{s.ColumnsFile(), s.List, s.IDs, s.ClassFile}, d.Join) {
				if isFromArchive && name != "" && !filepath.IsLocal(name) {
					return d, data.Errorf("read %s: it comes from an archive, and must not refer to %s outside it", file, name)
				}
			}
		}
		return d, nil
	}
	return reading.Description{}, nil
}

// applyChoices overrides d with the user's choices. They apply to the training split, and to the
// splits that have the same source of labels. --val-data replaces or removes the validation split.
func (r *opener) applyChoices(ctx context.Context, d *reading.Description) error {
	train := d.Primary()
	overrides := r.Overrides
	switchesToPathLabels := overrides.Labels != "" && overrides.Labels != train.Labels && !reading.IsTable(overrides.Labels)
	if switchesToPathLabels && train.List == "" && train.SplitColumn != "" {
		train.List = train.Labels // the table still assigns the splits
	}

	oldLabels := train.Labels
	labelTable := ""
	for _, s := range d.Splits {
		if s != train && s.Labels != oldLabels {
			if overrides.LabelColumn != nil && reading.IsTable(s.Labels) {
				s.LabelColumn = nil // CompleteColumns prefers that of the training split
				if !reading.IsTable(oldLabels) && overrides.Labels == "" {
					s.LabelColumn = overrides.LabelColumn
					labelTable = s.Labels
				}
			}
			continue
		}
		if overrides.Labels != "" && overrides.Labels != s.Labels {
			s.LabelColumn = nil
			s.LabelRegexp = ""
			if reading.IsTable(overrides.Labels) {
				s.ImageColumn = ""
			}
		}
		s.Override(overrides)
	}

	if !reading.IsTable(train.Labels) && train.Embedded == nil {
		train.LabelColumn = nil
	}
	for _, c := range []struct{ flag, column, table string }{
		{"label-column", strings.Join(overrides.LabelColumn, ","), cmp.Or(labelTable, train.Labels)},
		{"image-column", overrides.ImageColumn, train.ColumnsFile()},
	} {
		mayApplyToValData := c.flag == "label-column" && r.Options.ValData != ""
		if c.column != "" && !reading.IsTable(c.table) && train.Embedded == nil && !mayApplyToValData {
			return data.Errorf("open dataset %s: --%s %s: no table with this column was found; specify one with --labels FILE",
				r.Dir, c.flag, c.column)
		}
	}

	if r.Options.ValData == "" {
		return nil
	}

	delete(d.Splits, data.Val)
	hasSplitColumn := train.SplitColumn != ""
	if train.RowsFile() != "" {
		t, err := r.OpenImageList(train.RowsFile(), train)
		if err != nil {
			return err
		}
		hasSplitColumn = hasSplitColumn || len(t.SplitColumns()) > 0
	}
	if hasSplitColumn {
		train.DropValidationRows()
	}

	if r.Options.ValData == reading.None && len(d.Splits) == 0 {
		return data.Errorf("open dataset %s: --val-data none leaves no images", r.Dir)
	} else if r.Options.ValData == reading.None {
		return nil
	}

	hasOfficialLabels := train.Labels == reading.ByFolders && isBareImageNetValidation(r.Path(r.Options.ValData))
	if hasOfficialLabels || r.isDatasetOfItsOwn(ctx, r.Options.ValData) {
		d.Splits[data.Val] = &reading.Source{Images: []string{r.Options.ValData}, Labels: reading.Embedded}
		if !reading.IsTable(train.Labels) {
			d.Splits[data.Val].LabelColumn = overrides.LabelColumn
		}
		return nil
	}

	val, err := detect.DescribeValidation(ctx, r.Reader, train)
	d.Splits[data.Val] = val
	if err == nil && reading.IsTable(val.Labels) && !reading.IsTable(train.Labels) && overrides.LabelColumn != nil {
		val.LabelColumn = overrides.LabelColumn
	}
	return err
}

// readDataset returns the dataset that a complete description specifies.
func (r *opener) readDataset(ctx context.Context, d reading.Description) (*Root, error) {
	m, err := inventory.Apply(ctx, r.Reader, d)
	if err != nil {
		return nil, err
	}

	if err := m.CheckExtraWords(); err != nil {
		return nil, err
	}
	if err := check.ValidateFolderEncoding(m); err != nil {
		return nil, err
	}
	if err := check.Run(m); err != nil {
		return nil, err
	}
	if err := m.CheckCoverage(); err != nil {
		return nil, err
	}
	if m.GroupErr != nil {
		return nil, m.GroupErr
	}

	m.Description.Filter = nil
	m.Description.Ignore = nil
	m.Description.Join = lists.Map(m.Joins, reading.Join.String)
	for _, c := range m.Filter {
		m.Description.Filter = append(m.Description.Filter, c.String())
	}
	for _, name := range m.Ignored {
		m.Description.Ignore = append(m.Description.Ignore, reading.JoinEscaped([]string{name}))
	}

	return buildRoot(ctx, m, r.validation)
}
