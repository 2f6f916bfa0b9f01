package layout

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/detect"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/internal/quantity"
)

// layout provides the images of a dataset.
type layout interface {
	// splits returns the splits that have images.
	splits() []data.Split
	// entries returns the images of a split. The caller must not modify them.
	entries(split data.Split) ([]data.Entry, error)
	// Path returns the file of an image.
	Path(name string) string
	// origin returns the list or folder that defines a split.
	origin(split data.Split) string
}

// listedLayout is the layout that results from applying a description.
type listedLayout struct {
	filetree.Mounts
	bySplit map[data.Split][]data.Entry
	origins map[data.Split]string
	indexed map[data.Split]indexedSplit // replaces bySplit if the dataset was opened from its index

	sampledVal bool // the validation images are taken from the training images
	testIsVal  bool // the test split is used for validation
}

func (l *listedLayout) splits() []data.Split {
	return slices.DeleteFunc(naming.SplitNames(), func(s data.Split) bool { return len(l.bySplit[s])+l.indexed[s].count == 0 })
}

func (l *listedLayout) entries(split data.Split) ([]data.Entry, error) {
	if s, ok := l.indexed[split]; ok {
		return s.entries()
	}
	if len(l.bySplit[split]) == 0 {
		return nil, data.Errorf("open dataset %s: it has no %s images", l.Dir, split)
	}
	return l.bySplit[split], nil
}

func (l *listedLayout) origin(split data.Split) string { return l.origins[split] }

// buildRoot turns the assignments into splits, and checks that they are usable for training. If
// there is no validation split, it uses a labelled test split or holds out training images.
// validation provides the embedded validation images, and may be nil.
func buildRoot(ctx context.Context, m *inventory.Labeler, validation *Root) (*Root, error) {
	l := &listedLayout{Mounts: m.Mounts, bySplit: map[data.Split][]data.Entry{}, origins: map[data.Split]string{}}
	var groups []uint64
	splitOfGroup := map[uint64]data.Split{}
	var dividedGroups inventory.FaultCounter

	hasGroups := allocateSplits(m, l)
	add := func(name string, k inventory.Assignment) {
		if k.Split == "" || k.Label == inventory.Conflicting {
			return
		}
		l.bySplit[k.Split] = append(l.bySplit[k.Split], data.Entry{Name: name, Label: k.Label})
		if hasGroups && k.Split == data.Train {
			groups = append(groups, k.Group)
		}
		if k.Group == 0 {
			return
		}
		splitOfGroup[k.Group] = cmp.Or(splitOfGroup[k.Group], k.Split)
		if splitOfGroup[k.Group] != k.Split {
			dividedGroups.Add("%s", name)
		}
	}

	var unassigned []int
	for i, k := range m.Assignments {
		add(m.Finder.Images[i].Name, k)
		if k.Split == "" {
			unassigned = append(unassigned, i)
		}
	}

	absent := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(m.Unscanned)) {
		add(name, *m.Unscanned[name])
		if !filepath.IsAbs(name) && !filetree.IsFile(m.Path(name)) {
			absent[name] = true
		}
	}

	if m.Containers != nil {
		l.Dir = m.Containers.Dir
		for _, name := range m.Containers.Missing {
			absent[name] = true
		}
	}
	if validation != nil {
		for name := range validation.missing {
			absent[inventory.ValDataPrefix+name] = true
		}
	}

	for _, split := range naming.SplitNames() {
		s := cmp.Or(m.Description.Splits[split], m.Description.Primary())
		l.origins[split] = m.Path(cmp.Or(s.RowsFile(), s.Images[0]))
		if s.Embedded != nil && s.Embedded.Split != "" {
			l.origins[split] = l.Path(plain.JoinTruncated(s.Images, 2))
		}
	}

	train := l.bySplit[data.Train]
	switch {
	case len(train) == 0 && m.Overlaps.Count > 0 && m.Description.Primary().List != "" && len(m.Description.Splits) == 1 && !m.Summary.FromFile:
		list := m.Description.Primary().List // such as the folds of a cross-validation
		reason := fmt.Sprintf("%s lists each training image for another split too, such as %s; select its rows with --filter", list, m.Overlaps.Example)
		return nil, m.AmbiguityError(reason, []reading.Alternative{m.ChooseIgnore(list, "ignore the file")})
	case len(train) == 0 && m.Overlaps.Count > 0:
		return nil, data.Errorf("open dataset %s: %s and %s list the same images, such as %s, for training and for validation; "+
			"remove the validation list to hold out images automatically",
			m.Dir, filetree.RelativePath(m.Dir, l.origins[data.Train]), filetree.RelativePath(m.Dir, l.origins[data.Val]), m.Overlaps.Example)
	case m.Conflicts.Count > max(1, len(train)/1000):
		reason := fmt.Sprintf("%s listed with two labels, such as %s; each image must have one class",
			quantity.Count(m.Conflicts.Count, "image"), m.Conflicts.Example)
		if alternatives := m.SuggestAnnotators(); alternatives != nil {
			return nil, m.AmbiguityError(reason, alternatives)
		}
		return nil, data.Errorf("open dataset %s: %s", m.Dir, reason)
	case len(train) > data.MaxImages:
		return nil, data.Errorf("open dataset %s: %d images; the limit is %d", m.Dir, len(train), data.MaxImages)
	case len(l.bySplit[data.Val]) == 0 && m.Description.Splits[data.Val] != nil:
		return nil, data.Errorf("open dataset %s: %s contains no labelled validation image; restore its images, or pass --val-data none", m.Dir, l.origins[data.Val])
	}

	l.promoteTest(m)
	classes, err := assignClasses(m, l)
	if err != nil {
		return nil, err
	}
	versions, err := m.FindVersions()
	if err != nil {
		return nil, err
	}

	m.Assignments = nil // holding out images needs their memory

	// Names are hashed relative to the parent of the class folders or the table, so that an
	// enclosing folder does not affect the split.
	prefix := m.Nodes[m.Description.Primary()][0].RelPath
	if labels := m.Description.Primary().Labels; reading.IsTable(labels) {
		prefix = path.Dir(labels)
	}
	prefix = strings.TrimPrefix(prefix+"/", "/")

	groupsByName := nameGroups(l.bySplit[data.Train], groups)
	mayGroup := m.Description.Primary().GroupColumn != reading.None
	var copies map[string]uint64
	if mayGroup && len(l.bySplit[data.Val]) == 0 && m.Options.Legacy&reading.SeparateCopies == 0 {
		if copies, err = findCopies(ctx, &Root{layout: l, containers: m.Containers}, l.bySplit[data.Train]); err != nil {
			return nil, err
		}
	}

	valFraction, _ := m.Options.ValFraction() // Open has checked it
	m.Summary.Validation = l.holdOut(valFraction, func(fraction float64) (_, _ []data.Entry) {
		byName := splitByName
		byGroup := splitByGroup
		if m.Options.Legacy&reading.HashThreshold == 0 {
			byName = stratifyByName
			byGroup = stratifyByGroup
		}

		images := l.bySplit[data.Train]
		merged := groups
		var notes []string
		if mayGroup && hasVersions(images, versions) && m.Options.Legacy&reading.SeparateVersions == 0 {
			merged = mergeVersions(images, merged, versions, prefix)
			notes = append(notes, "images that are named as versions of one photo")
		}
		if len(copies) > 0 {
			merged = mergeVersions(images, merged, copies, prefix)
			notes = append(notes, "identical files")
		}
		if notes != nil {
			if train, val := byGroup(images, merged, len(classes), fraction); len(val) > 0 { // otherwise each class is one photo
				m.Summary.AddNote("%s are held out together", strings.Join(notes, " and "))
				return train, val
			}
		}
		if len(splitOfGroup) > 0 {
			return byGroup(l.bySplit[data.Train], groups, len(classes), fraction)
		}
		return byName(l.bySplit[data.Train], prefix, len(classes), fraction)
	})

	if len(l.bySplit[data.Val]) == 0 && len(splitOfGroup) > 0 && !m.Options.IsForEvaluation() {
		return nil, data.Errorf("open dataset %s: no group can be held out for validation, because each has all images of a class", m.Dir)
	}

	if dividedGroups.Count > 0 {
		m.Summary.AddNote("the given splits divide groups: %s, such as %s, share a group with another split",
			quantity.Count(dividedGroups.Count, "image"), dividedGroups.Example)
	}
	if m.Options.SplitValues != "" && cmp.Or(m.Description.Primary().SplitColumn, reading.None) == reading.None {
		m.Summary.AddWarning("--split-values has no effect, because no column assigns the splits; name one with --split-column")
	}

	l.warnOfSharedVersions(&m.Summary, versions)
	detect.NoteOtherSplit(m.Reader)
	summarize(m, classes, unassigned)

	return &Root{
		dir: m.Dir, classes: classes, layout: l, summary: m.Summary, description: m.Description.String(),
		containers: m.Containers, validation: validation, missing: absent, groups: groupsByName,
	}, nil
}

// allocateSplits reserves the entries of each split in l, and reports whether any image has a group.
func allocateSplits(m *inventory.Labeler, l *listedLayout) (hasGroups bool) {
	for _, split := range naming.SplitNames() {
		n := 0
		for i := range m.Assignments {
			if k := &m.Assignments[i]; k.Split == split {
				n++
				hasGroups = hasGroups || k.Group != 0
			}
		}
		if split == data.Train && startsWithTrainingRows(m, n) {
			l.bySplit[split] = m.Finder.Images[:0:n] // only their labels change
		} else {
			l.bySplit[split] = make([]data.Entry, 0, n)
		}
	}

	for _, k := range m.Unscanned {
		hasGroups = hasGroups || k.Group != 0
	}
	return hasGroups
}

// startsWithTrainingRows reports whether the first n images are labelled training images in containers.
func startsWithTrainingRows(m *inventory.Labeler, n int) bool {
	isOther := func(k inventory.Assignment) bool { return k.Split != data.Train || k.Label < 0 }
	return m.Containers != nil && !slices.ContainsFunc(m.Assignments[:n], isOther)
}

// assignClasses replaces the label index of every entry with its class index, and returns the class
// names. It rejects classes of other splits that have no training images.
func assignClasses(m *inventory.Labeler, l *listedLayout) ([]string, error) {
	classes, class, err := m.BuildClasses()
	if err != nil {
		return nil, err
	}
	if len(classes) > naming.MaxClasses {
		return nil, data.Errorf("open dataset %s: %d classes; the limit is %d", m.Dir, len(classes), naming.MaxClasses)
	}

	hasTrainImages := make([]bool, len(classes))
	trainedClasses := 0
	for _, split := range naming.SplitNames() {
		kept := l.bySplit[split][:0]
		unknownClasses := map[string]bool{}
		var dropped inventory.FaultCounter

		for _, e := range l.bySplit[split] {
			if e.Label < 0 && split != data.Test {
				return nil, missingLabelError(m, e.Name)
			} else if e.Label < 0 {
				kept = append(kept, e)
				continue
			}

			c := class[e.Label]
			lacksTrainingImages := c >= 0 && !hasTrainImages[c] && trainedClasses > 0 && m.Containers == nil // containers declare their classes
			isUntrained := split != data.Train && lacksTrainingImages && !m.Options.IsForEvaluation()
			if c < 0 || isUntrained {
				label := m.Labels[e.Label]
				unknownClasses[label.Text] = true
				example := e.Name
				if reading.IsTable(label.From.Labels) {
					example = label.FirstUse
				}
				dropped.Add("%s", example)
				continue
			}

			if split == data.Train && !hasTrainImages[c] {
				hasTrainImages[c] = true
				trainedClasses++
			}
			kept = append(kept, data.Entry{Name: e.Name, Label: c})
		}

		l.bySplit[split] = kept
		origin := filetree.RelativePath(m.Dir, l.origins[split])
		if dropped.Count > 0 {
			names := slices.Sorted(maps.Keys(unknownClasses))
			reason := fmt.Sprintf("%s has %s missing from %s: %s (see %s); each class needs training images of the same name",
				origin, quantity.Count(len(names), "class"), filetree.RelativePath(m.Dir, l.origins[data.Train]), plain.JoinTruncated(names, naming.MaxListedNames), dropped.Example)
			val := m.Description.Splits[split]
			lacksNames := naming.ParseIndices(names) != nil && naming.ParseIndices(classes) == nil
			if lacksNames && val != nil {
				reason += "; if these are class numbers, save the numbers and names as classes.csv next to them"
			}
			if name := m.Tree.Top.FindInvalidName(); name != "" {
				reason += fmt.Sprintf("; the folder name %q is in an unknown encoding, so rename the folders in UTF-8", name)
			}
			return nil, m.AmbiguityError(reason, suggestForUnknownClasses(m, split, names, classes))
		}

		// The dataset is meant for training, not only evaluation, if it has training images, or
		// declares a training split and has no validation images.
		isForTraining := len(kept) > 0 || m.Description.Splits[data.Train] != nil && len(l.bySplit[data.Val]) == 0
		acceptsOneClass := m.Containers != nil || m.Options.IsForEvaluation() || data.IsUnlabeled(classes)
		hasTooFewClasses := trainedClasses < 2 && (!acceptsOneClass || len(kept) == 0)
		if split == data.Train && isForTraining && hasTooFewClasses {
			return nil, data.Errorf("open dataset %s: %s has %s; training needs at least two",
				m.Dir, origin, []string{"no class", "only one class"}[trainedClasses])
		}
	}

	if len(classes) == 0 {
		return nil, data.Errorf("open dataset %s: no image has a label", m.Dir)
	}
	return classes, nil
}

// missingLabelError returns the error for a training or validation image without a label. If that is a
// cell of a container, such as -1, it suggests a filter.
func missingLabelError(m *inventory.Labeler, image string) error {
	reason := image + " has no label, but only test images may lack one"
	var alternatives []reading.Alternative
	for _, f := range m.Fields {
		if f.Role != reading.LabelRole || m.Containers == nil {
			continue
		}
		_ = f.ForEach(func(at int, value string) error { // the cell only improves the error
			if m.Finder.Images[at].Name == image {
				alternatives = append(alternatives, m.ChooseFilter(reading.Clause{Field: f.Name, Values: []string{value}, Excludes: true}, "leave out the images without a label"))
			}
			return nil
		})
	}

	if len(alternatives) == 1 {
		return m.AmbiguityError(reason, alternatives)
	}
	return data.Errorf("open dataset %s: %s", m.Dir, reason)
}

// suggestForUnknownClasses returns the readings in which validation classes without training images
// are no error: the training folder is one of them, letter case is ignored, or their folders are left out.
func suggestForUnknownClasses(m *inventory.Labeler, split data.Split, names, classes []string) (alternatives []reading.Alternative) {
	if train := m.Nodes[m.Description.Primary()][0]; !m.Summary.FromFile && slices.Contains(names, train.DisplayName()) {
		alternatives = append(alternatives, reading.Choose("labels", reading.FolderLevelName(train.Depth()), train.RelPath+" is a class, not a split"))
	}

	isNew := func(name string) bool {
		return !slices.ContainsFunc(classes, func(class string) bool { return strings.EqualFold(class, name) })
	}
	hasSubfolders := func(f filetree.Node) bool { return len(f.Images) < f.Total }
	if train := m.Description.Primary(); train.Labels == reading.ByFolders && !slices.ContainsFunc(names, isNew) && !slices.ContainsFunc(m.Nodes[train][0].ImageFolders(), hasSubfolders) {
		alternatives = append(alternatives, reading.Choose("labels", reading.ByParent, "match the names in any letter case"))
	}

	if s := m.Description.Splits[split]; s != nil && split == data.Test && m.Containers == nil {
		if reading.IsTable(s.Labels) && s.Labels != m.Description.Primary().Labels {
			alternatives = append(alternatives, m.ChooseIgnore(s.Labels, "ignore the file"))
		}
	}
	if s := cmp.Or(m.Description.Splits[split], m.Description.Primary()); len(s.LabelColumn) == 1 && m.Options.SplitValues == "" {
		alternatives = append(alternatives, m.ChooseFilter(reading.Clause{Field: s.LabelColumn[0], Values: names, Excludes: true}, "leave out these classes"))
	}
	alternatives = append(alternatives, m.SuggestClassFiles(split)...)

	isUnknown := func(f filetree.Node) bool { return naming.NormalizeName(f.DisplayName()) == names[0] }
	for _, f := range m.Fields {
		if slices.ContainsFunc(f.ClassFolders, isUnknown) {
			return append(alternatives, m.ChooseFilter(reading.Clause{Field: f.Name, Values: names, Excludes: true}, "leave out these folders"))
		}
	}
	return alternatives
}

// promoteTest uses a fully labelled test split for validation if there is no validation split, unless
// the user has asked to hold out training images.
func (l *listedLayout) promoteTest(m *inventory.Labeler) {
	test := l.bySplit[data.Test]
	needsVal := len(l.bySplit[data.Val]) == 0 && m.Options.ValData != reading.None
	if !needsVal || len(test) == 0 || slices.ContainsFunc(test, func(e data.Entry) bool { return e.Label < 0 }) {
		return
	}

	fraction, _ := m.Options.ValFraction() // Open has checked it
	canHoldOut := fraction > 0 && len(l.bySplit[data.Train]) > 0
	if canHoldOut && m.Options.ReservesTest() {
		return
	}

	l.bySplit[data.Val] = test
	l.bySplit[data.Test] = nil
	l.origins[data.Val] = l.origins[data.Test]
	l.testIsVal = true
}

// holdOut creates a validation split with divide if there is none. If fraction is 0, the validation
// images also remain training images. It returns the origin of the validation images, for the
// summary.
func (l *listedLayout) holdOut(fraction float64, divide func(share float64) (train, val []data.Entry)) string {
	if len(l.bySplit[data.Val]) > 0 {
		return "from " + filetree.RelativePath(l.Dir, l.origins[data.Val])
	}

	train, val := divide(cmp.Or(fraction, reading.DefaultValFraction))
	if fraction == 0 && len(val) == 0 { // each class has one image
		val = train
	}

	l.bySplit[data.Val] = val
	l.origins[data.Val] = l.origins[data.Train] + " (for validation)"
	l.sampledVal = true
	if fraction == 0 {
		return sampledNote
	}
	l.bySplit[data.Train] = train
	return heldOutNote
}
