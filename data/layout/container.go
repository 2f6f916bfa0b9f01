package layout

import (
	"cmp"
	"context"
	"errors"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/data/container"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// addEmbedded appends entries to the inventory. It takes ownership of them.
func (r *opener) addEmbedded(entries []data.Entry, classes []string, split data.Split) *reading.EmbeddedImages {
	rows := filetree.Node{Folder: &filetree.Folder{First: len(r.Finder.Images), Total: len(entries)}}
	if r.Finder.Images == nil {
		r.Finder.Images = entries
	} else {
		r.Finder.Images = slices.Concat(r.Finder.Images, entries)
	}
	return &reading.EmbeddedImages{Node: rows, Classes: classes, Split: split}
}

// openContainers opens a dataset whose images are stored in containers, such as CIFAR batches or
// Parquet. It returns nil for any other dataset. If part is not nil, the other files in dir are ignored.
func openContainers(ctx context.Context, dir string, part *container.Part, o reading.Options) (*Root, error) {
	given, common, err := o.ReadDescription(filepath.Join(dir, naming.DescriptionFile))
	train := given.Primary()
	labels := cmp.Or(o.Labels, common.Labels, reading.Embedded)
	trainLabels := cmp.Or(cmp.Or(train, &reading.Source{}).Labels, reading.Embedded)
	if labels == reading.Embedded {
		labels = trainLabels
	}

	hasArchives := func() bool { return naming.KindOfExtension(dir) == naming.ArchiveFile || len(archive.List(dir)) > 0 }
	areJoined := (labels == reading.None || reading.IsColumnField(labels) || reading.IsTable(labels) && !hasArchives()) && container.Exists(dir)
	areEmbedded := labels == reading.Embedded
	if err != nil || !areEmbedded && !areJoined {
		return nil, nil // a dataset of image files; openFolder reports any error
	}

	if val := given.Splits[data.Val]; val != nil && !filepath.IsLocal(val.Images[0]) {
		o.ValData = cmp.Or(o.ValData, val.Images[0])
	}

	index := locateIndex(dir, o)
	if root := index.load(ctx); root != nil {
		return root, nil
	}

	r := &opener{Reader: dataset.NewReader(strings.TrimSuffix(dir, "/"), o), part: part}
	r.Summary.FromFile = train != nil
	if train == nil {
		r.Overrides = common
	}
	if err := r.readChoices(given); err != nil {
		return nil, reading.LabelsError{Err: err}
	}

	settings := *cmp.Or(train, &reading.Source{})
	settings.Override(r.Overrides)
	settings.Labels = labels
	if reading.IsTable(labels) {
		err = data.Errorf("open dataset %s: the images are in containers, so --labels needs a column, as in %s:COLUMN", r.Dir, labels)
	} else {
		r.Containers, err = container.Open(ctx, dir, r.containerOptions(given, settings))
	}

	if choice, ok := errors.AsType[*container.ChoiceError](err); ok {
		err = r.convertChoice(choice)
	}
	if err != nil {
		if reading.IsTable(labels) && !filetree.IsFile(r.Path(labels)) {
			return nil, nil // the table may list image files
		}
		return nil, reading.LabelsError{Err: r.openQuestion(err)}
	} else if r.Containers == nil {
		return nil, nil
	}

	var sample []data.Entry
	if r.Containers.Rows != nil {
		sample = slices.Clone(r.Containers.Entries[data.Train])
	}
	d, err := r.describeContainers(given, settings)
	if err != nil {
		return nil, reading.LabelsError{Err: err}
	}

	root, err := r.read(ctx, d)
	if err := r.CheckEncodings(); err != nil {
		return nil, reading.LabelsError{Err: err}
	}
	hasMissingLabel := err != nil && slices.ContainsFunc(sample, func(e data.Entry) bool { return e.Label < 0 })
	if r.Containers.Rows != nil && !hasMissingLabel {
		if err == nil && !r.mayJoinTables() && root.expandRows(sample) {
			return root, nil
		}
		o.ForPackingOnly = false // the sample may not stand for all rows
		return openContainers(ctx, dir, r.part, o)
	}
	if err != nil {
		return nil, reading.LabelsError{Err: err}
	}

	if o.SaveIndex {
		root.keepSamples()
	}
	index.save(root, r)
	return root, nil
}

// containerOptions returns the options for given, the content of dataset.yaml. settings has the
// labels and columns of all splits.
func (r *opener) containerOptions(given reading.Description, settings reading.Source) container.Options {
	return container.Options{
		LabelColumn: strings.Join(settings.LabelColumn, ","), ImageColumn: settings.ImageColumn, Ignore: r.Ignored,
		LabelTitles: tables.LabelTitles(), NoLabels: settings.Labels != reading.Embedded, Unlabeled: true,
		PrefersRows: r.Options.ForPackingOnly && settings.Labels == reading.Embedded, IsExtra: r.Options.ForPackingOnly,
		Unpacked: r.Options.Unpacked, Part: r.part, Assign: r.newSplitAssigner(given), SpoolBytes: r.Options.SpoolBytes,
	}
}

// openQuestion lets the columns of tables next to the containers answer failure, the error of opening them.
func (r *opener) openQuestion(failure error) error {
	if question, ok := errors.AsType[*reading.AmbiguityError](failure); ok {
		question.IsOpen = true
		return question
	}
	reason, ok := errors.AsType[container.ContentError](failure)
	if !ok || !slices.ContainsFunc(filetree.SampleNames(r.Dir), func(name string) bool { return naming.KindOf(name) == naming.TextFile }) {
		return failure
	}
	return r.AskForLayout(string(reason))
}

// convertChoice returns the AmbiguityError that offers the readings of containers.
func (r *opener) convertChoice(e *container.ChoiceError) error {
	var alternatives []reading.Alternative
	for _, value := range e.Values {
		if e.Flag == "" {
			alternatives = append(alternatives, reading.Alternative{Path: value})
		} else {
			alternatives = append(alternatives, reading.Choose(e.Flag, value, ""))
		}
	}
	return r.AmbiguityError(e.Reason, alternatives)
}

// newSplitAssigner returns container.Options.Assign for the content of dataset.yaml.
func (r *opener) newSplitAssigner(given reading.Description) func(file, name string) (data.Split, bool) {
	return func(file, name string) (data.Split, bool) {
		if r.part != nil {
			return r.part.Split, true
		}
		if file = filetree.RelativePath(r.Dir, file); strings.HasPrefix(file+"/", r.Options.ValData+"/") {
			return "", false
		}

		selects := func(pattern string) bool {
			return pattern == "." || matchesPathOrParent(name, pattern) || matchesPathOrParent(file, pattern)
		}
		for _, split := range naming.SplitNames() {
			if s := given.Splits[split]; s != nil && slices.ContainsFunc(s.Images, selects) {
				return split, true
			}
		}
		return "", len(given.Splits) == 0
	}
}

// describeContainers adds the images of r.Containers to the inventory, and returns their
// description. given is the content of dataset.yaml, and settings has the columns of all splits.
func (r *opener) describeContainers(given reading.Description, settings reading.Source) (reading.Description, error) {
	c := r.Containers
	d := reading.Description{Splits: map[data.Split]*reading.Source{}}
	r.Tree = &filetree.Tree{Top: &filetree.Folder{}}
	r.LayoutRule = reading.EmbeddedRule
	r.Summary.Notes = c.Notes
	if r.Summary.FromFile {
		r.LayoutRule = naming.DescriptionFile
	}

	classes, err := r.nameContainerClasses(given.Classes, &d)
	if err != nil {
		return d, err
	}
	r.countUnusedFiles()
	r.Summary.Skipped = append(r.Summary.Skipped, c.MissingShards...)
	r.Summary.SkippedImages += c.OmittedImages

	for _, split := range naming.SplitNames() {
		if c.Origins[split] == nil || split == data.Val && r.Options.ValData != "" {
			continue
		}
		s := *cmp.Or(given.Splits[split], &reading.Source{})
		s.Images = c.Origins[split]
		s.Labels = settings.Labels
		s.LabelColumn = settings.LabelColumn
		s.ImageColumn = settings.ImageColumn
		s.Embedded = r.addEmbedded(c.Entries[split], classes, split)
		d.Splits[split] = &s
	}
	c.Entries = nil // the inventory has them

	if len(d.Splits) == 0 {
		return d, data.Errorf("open dataset %s: --val-data %s leaves no images", r.Dir, r.Options.ValData)
	}
	return d, nil
}

// countUnusedFiles counts the files next to the containers. Tables are counted once it is known
// whether they are joined.
func (r *opener) countUnusedFiles() {
	for _, name := range r.Containers.Unused {
		kind := naming.KindOf(path.Base(name))
		isUnpackedArchive := kind == naming.ArchiveFile && r.Options.Unpacked
		isRead := name == naming.DescriptionFile || r.Used[r.Path(name)] || isUnpackedArchive
		switch {
		case kind == naming.SystemFile || isRead || strings.HasPrefix(name+"/", r.Options.ValData+"/"):
		case kind != naming.TextFile:
			r.Tree.Skipped[naming.OtherFile].Add(name)
			if naming.MayAssignSplits(path.Base(name)) && naming.IsSplitFileName(name) {
				r.Tree.SplitFiles = append(r.Tree.SplitFiles, name)
			}
		default:
			r.Tree.Top.TextFiles = append(r.Tree.Top.TextFiles, name)
			if !tables.IsDocument(name) && !tables.IsClassFile(name) && !r.IsIgnored(name) {
				r.OtherFiles = append(r.OtherFiles, name)
			}
		}
	}
}

// findClassList returns the classes.txt in the dataset's folder, or else in a folder that encloses
// the containers, or "".
func (r *opener) findClassList() string {
	const name = "classes.txt"
	if filetree.IsFile(r.Path(name)) {
		return name
	}

	for dir := filetree.RelativePath(r.Dir, r.Containers.Dir); dir != "." && filepath.IsLocal(dir); dir = path.Dir(dir) {
		if file := path.Join(dir, name); filetree.IsFile(r.Path(file)) {
			return file
		}
	}
	return ""
}

// nameContainerClasses returns the class names of r.Containers. given, from dataset.yaml, or
// classes.txt replaces them, which is recorded in d.
func (r *opener) nameContainerClasses(given []string, d *reading.Description) (classes []string, err error) {
	for _, name := range r.Containers.Classes {
		classes = append(classes, naming.NormalizeName(name))
	}

	file := tables.CellAt(given, 0)
	needsFile := len(given) < 2 && r.Containers.Unnamed
	if file == "" && needsFile {
		file = r.findClassList()
	}

	switch {
	case r.Containers.NoLabels: // BuildClasses names the labels of a table
		d.Classes = given
		if given == nil && file != "" {
			d.Classes = []string{file}
		}
	case len(given) > 1 && len(given) == len(classes):
		d.Classes = given
		return given, nil
	case needsFile && filepath.IsLocal(file) && filetree.IsFile(r.Path(file)):
		d.Classes = []string{file}
		return classes, r.loadClassNames(classes, file)
	case given != nil:
		return nil, data.Errorf("open dataset %s: classes in %s must list %d names", r.Dir, naming.DescriptionFile, len(classes))
	}
	return classes, nil
}

// loadClassNames replaces the numeric classes of containers with the names in a file.
func (r *opener) loadClassNames(classes []string, file string) (err error) {
	t := &tables.Table{Name: file, File: r.Path(file)}
	if filepath.Ext(file) == ".json" {
		t.Delimiter = "json"
	}
	if t.Text, err = filetree.ReadText(t.File, tables.MaxJSON); err != nil {
		return err
	}

	labels := []int{len(classes) - 1, len(classes) - 1} // the lowest and the highest
	for _, entries := range r.Containers.Entries {
		for _, e := range entries {
			if e.Label >= 0 {
				labels[0] = min(labels[0], int(e.Label))
			}
		}
	}

	var named map[int]string
	list, err := t.ParseClassList()
	if err == nil {
		named, err = list.NameNumbers(labels, r.DeclaresClasses)
	}
	if err != nil {
		return data.Errorf("read class names %s: %w", t.File, err)
	}
	for i := range classes {
		classes[i] = cmp.Or(naming.NormalizeName(named[i]), classes[i])
	}

	r.MarkUsed(t)
	r.Summary.AddNote("class names are from %s", file)
	return nil
}

// matchesPathOrParent reports whether a glob pattern matches a path or one of its parent folders.
func matchesPathOrParent(name, pattern string) bool {
	if ok, _ := path.Match(pattern, name); ok || name == pattern {
		return true
	}
	return strings.Contains(name, "/") && matchesPathOrParent(name[:strings.LastIndexByte(name, '/')], pattern)
}
