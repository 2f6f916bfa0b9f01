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
)

// embeddedImages are rows of the inventory that come with their labels: the Label of each is an
// index into classes.
type embeddedImages struct {
	treeNode
	classes []string
	split   data.Split // its split in r.containers; empty if it is from another dataset
}

// addEmbedded appends entries to the inventory. It takes ownership of them.
func (r *datasetReader) addEmbedded(entries []data.Entry, classes []string, split data.Split) *embeddedImages {
	rows := treeNode{folder: &folder{first: len(r.finder.images), total: len(entries)}}
	if r.finder.images == nil {
		r.finder.images = entries
	} else {
		r.finder.images = slices.Concat(r.finder.images, entries)
	}
	return &embeddedImages{rows, classes, split}
}

// openContainers opens a dataset whose images are stored in containers, such as CIFAR batches or
// Parquet. It returns nil for any other dataset.
func openContainers(ctx context.Context, dir string, o Options) (*Root, error) {
	given, common, err := readDescription(filepath.Join(dir, DescriptionFile))
	train := given.primary()
	labels, trainLabels := cmp.Or(o.Labels, common.labels, embedded), cmp.Or(cmp.Or(train, &source{}).labels, embedded)
	if labels == embedded {
		labels = trainLabels
	}
	hasArchives := func() bool { return kindOfExtension(dir) == archiveFile || len(archive.List(dir)) > 0 }
	areJoined := (isColumnField(labels) || isTable(labels) && !hasArchives()) && container.Exists(dir)
	if areEmbedded := labels == embedded; err != nil || !areEmbedded && !areJoined {
		return nil, nil // a dataset of image files; openFolder reports any error
	}
	if val := given.splits[data.Val]; val != nil && !filepath.IsLocal(val.images[0]) {
		o.ValData = cmp.Or(o.ValData, val.images[0])
	}
	r := newDatasetReader(strings.TrimSuffix(dir, "/"), o)
	if r.summary.fromFile = train != nil; train == nil {
		r.overrides = common
	}
	if err := r.readChoices(given); err != nil {
		return nil, labelsError{err}
	}
	settings := *cmp.Or(train, &source{})
	settings.override(r.overrides)
	if settings.labels = labels; isTable(labels) {
		err = data.Errorf("open dataset %s: the images are in containers, so --labels needs a column, as in %s:COLUMN", r.dir, labels)
	} else {
		r.containers, err = container.Open(ctx, dir, r.containerOptions(given, settings))
	}
	if choice, ok := errors.AsType[*container.ChoiceError](err); ok {
		err = r.convertChoice(choice)
	}
	if err != nil {
		err = r.offerJoinedLabels(ctx, err, given, settings)
		if _, isQuestion := errors.AsType[*AmbiguityError](err); isTable(labels) && !isQuestion {
			return nil, nil // the table may list image files elsewhere
		}
		return nil, labelsError{err}
	} else if r.containers == nil {
		return nil, nil
	}
	d, err := r.describeContainers(given, settings)
	if err != nil {
		return nil, labelsError{err}
	}
	root, err := r.read(ctx, d)
	if err != nil {
		return nil, labelsError{err}
	}
	return root, nil
}

// containerOptions returns the options for given, the content of dataset.yaml. settings has the
// labels and columns of all splits.
func (r *datasetReader) containerOptions(given description, settings source) container.Options {
	return container.Options{
		LabelColumn: strings.Join(settings.labelColumn, ","), ImageColumn: settings.imageColumn, Ignore: r.ignored,
		LabelTitles: labelTitles(), NoLabels: settings.labels != embedded, Unlabelled: true, KeepBlankClass: r.options.Mode == Legacy,
		Unpacked: r.options.unpacked, Assign: r.newSplitAssigner(given),
	}
}

// offerJoinedLabels adds the columns of tables that could label the containers to failure, the error
// of opening them. It returns failure unchanged if there are none.
func (r *datasetReader) offerJoinedLabels(ctx context.Context, failure error, given description, settings source) error {
	var err error
	settings.labels = none
	if r.containers, err = container.Open(ctx, r.dir, r.containerOptions(given, settings)); err != nil || r.containers == nil {
		return failure
	}
	d, err := r.describeContainers(given, settings)
	if err != nil {
		return failure
	}
	m, err := r.newLabeler(d)
	alternatives := m.suggestJoinedLabels()
	if err != nil || alternatives == nil {
		return failure
	}
	if question, ok := errors.AsType[*AmbiguityError](failure); ok {
		return r.ambiguityError(question.Reason, append(alternatives, question.Alternatives...))
	}
	return r.ambiguityError("the images are in containers, and their labels seem to be in a column of a table", alternatives)
}

// convertChoice returns the AmbiguityError that offers the readings of containers.
func (r *datasetReader) convertChoice(e *container.ChoiceError) error {
	var alternatives []Alternative
	for _, value := range e.Values {
		if e.Flag == "" {
			alternatives = append(alternatives, Alternative{Path: value})
		} else {
			alternatives = append(alternatives, choose(e.Flag, value, ""))
		}
	}
	return r.ambiguityError(e.Reason, alternatives)
}

// newSplitAssigner returns container.Options.Assign for the content of dataset.yaml.
func (r *datasetReader) newSplitAssigner(given description) func(file, name string) (data.Split, bool) {
	return func(file, name string) (data.Split, bool) {
		if file = relativePath(r.dir, file); strings.HasPrefix(file+"/", r.options.ValData+"/") {
			return "", false
		}
		selects := func(pattern string) bool {
			return pattern == "." || matchesPathOrParent(name, pattern) || matchesPathOrParent(file, pattern)
		}
		for _, split := range splitNames() {
			if s := given.splits[split]; s != nil && slices.ContainsFunc(s.images, selects) {
				return split, true
			}
		}
		return "", len(given.splits) == 0
	}
}

// describeContainers adds the images of r.containers to the inventory, and returns their
// description. given is the content of dataset.yaml, and settings has the columns of all splits.
func (r *datasetReader) describeContainers(given description, settings source) (description, error) {
	c, d := r.containers, description{splits: map[data.Split]*source{}}
	r.tree, r.layoutRule, r.summary.notes = &tree{top: &folder{}}, embeddedRule, c.Notes
	if r.differsFromLegacy = c.HasBlankLabels; r.summary.fromFile {
		r.layoutRule = DescriptionFile
	}
	classes, err := r.nameContainerClasses(given.classes, &d)
	if err != nil {
		return d, err
	}
	r.countUnusedFiles()
	for _, split := range splitNames() {
		if c.Origins[split] == nil || split == data.Val && r.options.ValData != "" {
			continue
		}
		s := *cmp.Or(given.splits[split], &source{})
		s.images, s.labels, s.labelColumn, s.imageColumn = c.Origins[split], settings.labels, settings.labelColumn, settings.imageColumn
		s.embedded, d.splits[split] = r.addEmbedded(c.Entries[split], classes, split), &s
	}
	c.Entries = nil // the inventory has them
	if len(d.splits) == 0 {
		return d, data.Errorf("open dataset %s: --val-data %s leaves no images", r.dir, r.options.ValData)
	}
	return d, nil
}

// countUnusedFiles counts the files next to the containers. Tables are counted once it is known
// whether they are joined.
func (r *datasetReader) countUnusedFiles() {
	for _, name := range r.containers.Unused {
		kind := kindOf(path.Base(name))
		isRead := name == DescriptionFile || r.used[r.path(name)] || kind == archiveFile && r.options.unpacked
		switch {
		case kind == systemFile || isRead || strings.HasPrefix(name+"/", r.options.ValData+"/"):
		case kind != textFile:
			if r.tree.skipped[otherFile].add(name); mayAssignSplits(path.Base(name)) && isSplitFileName(name) {
				r.tree.splitFiles = append(r.tree.splitFiles, name)
			}
		default:
			if r.tree.top.textFiles = append(r.tree.top.textFiles, name); mayJoin(name) && !r.isIgnored(name) {
				r.otherTables = append(r.otherTables, name)
			}
		}
	}
}

// findClassList returns the classes.txt in the dataset's folder, or else in a folder that encloses
// the containers, or "".
func (r *datasetReader) findClassList() string {
	const name = "classes.txt"
	if isFile(r.path(name)) {
		return name
	}
	for dir := relativePath(r.dir, r.containers.Dir); dir != "." && filepath.IsLocal(dir); dir = path.Dir(dir) {
		if file := path.Join(dir, name); isFile(r.path(file)) && r.appliesRevisedRule() {
			return file
		}
	}
	return ""
}

// nameContainerClasses returns the class names of r.containers. given, from dataset.yaml, or
// classes.txt replaces them, which is recorded in d.
func (r *datasetReader) nameContainerClasses(given []string, d *description) (classes []string, err error) {
	for _, name := range r.containers.Classes {
		classes = append(classes, normalizeName(name))
	}
	file, needsFile := cellAt(given, 0), len(given) < 2 && r.containers.Unnamed
	if file == "" && needsFile {
		file = r.findClassList()
	}
	switch {
	case r.containers.NoLabels: // buildClasses names the labels of a table
		if d.classes = given; given == nil && file != "" {
			d.classes = []string{file}
		}
	case len(given) > 1 && len(given) == len(classes):
		d.classes = given
		return given, nil
	case needsFile && filepath.IsLocal(file) && isFile(r.path(file)):
		d.classes = []string{file}
		return classes, r.loadClassNames(classes, file)
	case given != nil:
		return nil, data.Errorf("open dataset %s: classes in %s must list %d names", r.dir, DescriptionFile, len(classes))
	}
	return classes, nil
}

// loadClassNames replaces the numeric classes of containers with the names in a file.
func (r *datasetReader) loadClassNames(classes []string, file string) (err error) {
	t := &imageTable{name: file, file: r.path(file)}
	if filepath.Ext(file) == ".json" {
		t.delimiter = "json"
	}
	if t.text, _, err = readText(t.file, maxJSON); err != nil {
		return err
	}
	labels := []int{len(classes) - 1, len(classes) - 1} // the lowest and the highest
	for _, entries := range r.containers.Entries {
		for _, e := range entries {
			if e.Label >= 0 {
				labels[0] = min(labels[0], int(e.Label))
			}
		}
	}
	named, err := t.parseClassNames(labels)
	if err != nil {
		return data.Errorf("read class names %s: %w", t.file, err)
	}
	for i := range classes {
		classes[i] = cmp.Or(normalizeName(named[i]), classes[i])
	}
	r.markUsed(t)
	r.summary.addNote("class names are from %s", file)
	return nil
}

// matchesPathOrParent reports whether a glob pattern matches a path or one of its parent folders.
func matchesPathOrParent(name, pattern string) bool {
	if ok, _ := path.Match(pattern, name); ok || name == pattern {
		return true
	}
	return strings.Contains(name, "/") && matchesPathOrParent(name[:strings.LastIndexByte(name, '/')], pattern)
}
