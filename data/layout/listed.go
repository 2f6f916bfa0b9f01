package layout

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/plain"
)

// layout provides the images of a dataset.
type layout interface {
	// splits returns the splits that have images.
	splits() []data.Split
	// entries returns the images of a split. The caller must not modify them.
	entries(split data.Split) ([]data.Entry, error)
	// path returns the file of an image.
	path(name string) string
	// origin returns the list or folder that defines a split.
	origin(split data.Split) string
}

// listedLayout is the layout that results from applying a description.
type listedLayout struct {
	mounts
	bySplit map[data.Split][]data.Entry
	origins map[data.Split]string

	sampledVal bool // the validation images are taken from the training images
	testIsVal  bool // the test split is used for validation
}

func (l *listedLayout) splits() []data.Split {
	return slices.DeleteFunc(splitNames(), func(s data.Split) bool { return len(l.bySplit[s]) == 0 })
}

func (l *listedLayout) entries(split data.Split) ([]data.Entry, error) {
	if len(l.bySplit[split]) == 0 {
		return nil, data.Errorf("open dataset %s: it has no %s images", l.dir, split)
	}
	return l.bySplit[split], nil
}

func (l *listedLayout) origin(split data.Split) string { return l.origins[split] }

// buildRoot turns the assignments into splits, and checks that they are usable for training. If
// there is no validation split, it uses a labelled test split or holds out training images.
func (m *labeler) buildRoot() (*Root, error) {
	l := &listedLayout{mounts: m.mounts, bySplit: map[data.Split][]data.Entry{}, origins: map[data.Split]string{}}
	groups, splitOfGroup, dividedGroups := []uint64(nil), map[uint64]data.Split{}, faultCounter{}
	hasGroups := m.allocateSplits(l)
	add := func(name string, k assignment) {
		if k.split == "" || k.label == conflicting {
			return
		}
		if l.bySplit[k.split] = append(l.bySplit[k.split], data.Entry{Name: name, Label: k.label}); hasGroups && k.split == data.Train {
			groups = append(groups, k.group)
		}
		if k.group == 0 {
			return
		}
		if splitOfGroup[k.group] = cmp.Or(splitOfGroup[k.group], k.split); splitOfGroup[k.group] != k.split {
			dividedGroups.add("%s", name)
		}
	}
	for i, k := range m.assignments {
		add(m.finder.images[i].Name, k)
	}
	absent := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(m.unscanned)) {
		if add(name, *m.unscanned[name]); !filepath.IsAbs(name) && !isFile(m.path(name)) {
			absent[name] = true
		}
	}
	if m.containers != nil {
		l.dir = m.containers.Dir
		for _, name := range m.containers.Missing {
			absent[name] = true
		}
	}
	for _, split := range splitNames() {
		s := cmp.Or(m.d.splits[split], m.d.primary())
		l.origins[split] = m.path(cmp.Or(s.rowsFile(), s.images[0]))
		if s.embedded != nil && s.embedded.split != "" {
			l.origins[split] = l.path(plain.JoinTruncated(s.images, 2))
		}
	}
	train := l.bySplit[data.Train]
	switch {
	case len(train) == 0 && m.overlaps.n > 0 && m.d.primary().list != "" && len(m.d.splits) == 1 && !m.summary.fromFile:
		list := m.d.primary().list // such as the folds of a cross-validation
		reason := fmt.Sprintf("%s lists each training image for another split too, such as %s; select its rows with --filter", list, m.overlaps.example)
		return nil, m.ambiguityError(reason, []Alternative{m.chooseIgnore(list, "ignore the file")})
	case len(train) == 0 && m.overlaps.n > 0:
		return nil, data.Errorf("open dataset %s: %s and %s list the same images, such as %s, for training and for validation; "+
			"remove the validation list to hold out images automatically",
			m.dir, relativePath(m.dir, l.origins[data.Train]), relativePath(m.dir, l.origins[data.Val]), m.overlaps.example)
	case m.conflicts.n > max(1, len(train)/1000):
		return nil, data.Errorf("open dataset %s: %s listed with two labels, such as %s; each image must have one class",
			m.dir, pluralize(m.conflicts.n, "image"), m.conflicts.example)
	case len(train) > data.MaxImages:
		return nil, data.Errorf("open dataset %s: %d images; the limit is %d", m.dir, len(train), data.MaxImages)
	case len(l.bySplit[data.Val]) == 0 && m.d.splits[data.Val] != nil:
		return nil, data.Errorf("open dataset %s: %s contains no labelled validation image", m.dir, l.origins[data.Val])
	}
	l.promoteTest(m.options)
	classes, err := m.assignClasses(l)
	if err != nil {
		return nil, err
	}
	// Names are hashed relative to the parent of the class folders or the table, so that an
	// enclosing folder does not affect the split.
	prefix := m.nodes[m.d.primary()][0].relPath
	if labels := m.d.primary().labels; isTable(labels) {
		prefix = path.Dir(labels)
	}
	valFraction, _ := m.options.valFraction() // Open has checked it
	m.summary.validation = l.holdOut(valFraction, func(fraction float64) (_, _ []data.Entry) {
		if len(splitOfGroup) > 0 {
			return splitByGroup(l.bySplit[data.Train], groups, len(classes), fraction)
		}
		return splitByName(l.bySplit[data.Train], strings.TrimPrefix(prefix+"/", "/"), len(classes), fraction)
	})
	if len(l.bySplit[data.Val]) == 0 && len(splitOfGroup) > 0 {
		return nil, data.Errorf("open dataset %s: no group can be held out for validation, because each has all images of a class", m.dir)
	}
	if dividedGroups.n > 0 {
		m.summary.addNote("the given splits divide groups: %s, such as %s, share a group with another split",
			pluralize(dividedGroups.n, "image"), dividedGroups.example)
	}
	m.summarize(classes)
	return &Root{
		dir: m.dir, classes: classes, layout: l, summary: m.summary, description: m.d.String(),
		containers: m.containers, validation: m.validation, missing: absent, differsFromLegacy: m.differsFromLegacy,
	}, nil
}

// allocateSplits reserves the entries of each split in l, and reports whether any image has a group.
func (m *labeler) allocateSplits(l *listedLayout) (hasGroups bool) {
	for _, split := range splitNames() {
		n := 0
		for i := range m.assignments {
			if k := &m.assignments[i]; k.split == split {
				n, hasGroups = n+1, hasGroups || k.group != 0
			}
		}
		l.bySplit[split] = make([]data.Entry, 0, n)
	}
	for _, k := range m.unscanned {
		hasGroups = hasGroups || k.group != 0
	}
	return hasGroups
}

// assignClasses replaces the label index of every entry with its class index, and returns the class
// names. It drops test images of unknown classes, and rejects validation classes without training
// images.
func (m *labeler) assignClasses(l *listedLayout) ([]string, error) {
	classes, class, err := m.buildClasses()
	if err != nil {
		return nil, err
	}
	if len(classes) > maxClasses {
		return nil, data.Errorf("open dataset %s: %d classes; the limit is %d", m.dir, len(classes), maxClasses)
	}
	hasTrainImages, trainedClasses := make([]bool, len(classes)), 0
	for _, split := range splitNames() {
		kept := l.bySplit[split][:0]
		unknownClasses, dropped := map[string]bool{}, faultCounter{}
		for _, e := range l.bySplit[split] {
			if e.Label < 0 && split != data.Test {
				return nil, m.missingLabelError(e.Name)
			} else if e.Label < 0 {
				kept = append(kept, e)
				continue
			}
			c := class[e.Label]
			lacksTrainingImages := c >= 0 && !hasTrainImages[c] && trainedClasses > 0 && m.containers == nil // containers declare their classes
			if c < 0 || split == data.Val && lacksTrainingImages {
				label := m.labels[e.Label]
				unknownClasses[label.text] = true
				example := e.Name
				if isTable(label.from.labels) {
					example = label.firstUse
				}
				dropped.add("%s", example)
				continue
			}
			if split == data.Train && !hasTrainImages[c] {
				hasTrainImages[c], trainedClasses = true, trainedClasses+1
			}
			kept = append(kept, data.Entry{Name: e.Name, Label: c})
		}
		l.bySplit[split] = kept
		origin := relativePath(m.dir, l.origins[split])
		if dropped.n > 0 && split == data.Test {
			m.summary.addSkipped("%s in %s outside the training classes, such as %s", pluralize(dropped.n, "image"), origin, dropped.example)
		} else if dropped.n > 0 {
			names := slices.Sorted(maps.Keys(unknownClasses))
			reason := fmt.Sprintf("%s has %s missing from %s: %s (see %s); each validation class needs training images of the same name",
				origin, pluralize(len(names), "class"), relativePath(m.dir, l.origins[data.Train]), plain.JoinTruncated(names, maxListedNames), dropped.example)
			if name := m.tree.top.findInvalidName(); name != "" {
				reason += fmt.Sprintf("; the folder name %q is in an unknown encoding, so rename the folders in UTF-8", name)
			}
			if alternatives := m.suggestForUnknownClasses(names, classes); alternatives != nil {
				return nil, m.ambiguityError(reason, alternatives)
			}
			return nil, data.Errorf("open dataset %s: %s", m.dir, reason)
		}
		// The dataset is meant for training, not only evaluation, if it has training images, or
		// declares a training split and has no validation images.
		isForTraining := len(kept) > 0 || m.d.splits[data.Train] != nil && len(l.bySplit[data.Val]) == 0
		if split == data.Train && isForTraining && trainedClasses < 2 && (m.containers == nil || len(kept) == 0) {
			if m.tableErr != nil && m.d.primary().list != "" && !isTable(m.d.primary().labels) { // the list was meant to have the labels
				return nil, m.tableErr
			}
			return nil, data.Errorf("open dataset %s: %s has %s; training needs at least two",
				m.dir, origin, []string{"no class", "only one class"}[trainedClasses])
		}
	}
	if len(classes) == 0 {
		return nil, data.Errorf("open dataset %s: no image has a label", m.dir)
	}
	return classes, nil
}

// missingLabelError returns the error for a training or validation image without a label. If that is a
// cell of a container, such as -1, it suggests a filter.
func (m *labeler) missingLabelError(image string) error {
	reason := image + " has no label, but only test images may lack one"
	var alternatives []Alternative
	for _, f := range m.fields {
		if f.role != labelRole || m.containers == nil {
			continue
		}
		_ = f.forEach(func(at int, value string) error { // the cell only improves the error
			if m.finder.images[at].Name == image {
				alternatives = append(alternatives, m.chooseFilter(clause{f.name, []string{value}, true}, "leave out the images without a label"))
			}
			return nil
		})
	}
	if len(alternatives) == 1 {
		return m.ambiguityError(reason, alternatives)
	}
	return data.Errorf("open dataset %s: %s", m.dir, reason)
}

// suggestForUnknownClasses returns the readings in which validation classes without training images
// are no error: the training folder is one of them, letter case is ignored, or their folders are left out.
func (m *labeler) suggestForUnknownClasses(names, classes []string) (alternatives []Alternative) {
	if train := m.nodes[m.d.primary()][0]; !m.summary.fromFile && slices.Contains(names, train.displayName()) {
		alternatives = append(alternatives, choose("labels", folderLevelName(train.depth()), train.relPath+" is a class, not a split"))
	}
	isNew := func(name string) bool {
		return !slices.ContainsFunc(classes, func(class string) bool { return strings.EqualFold(class, name) })
	}
	hasSubfolders := func(f treeNode) bool { return len(f.images) < f.total }
	if train := m.d.primary(); train.labels == byFolders && !slices.ContainsFunc(names, isNew) && !slices.ContainsFunc(m.nodes[train][0].imageFolders(), hasSubfolders) {
		alternatives = append(alternatives, choose("labels", byParent, "match the names in any letter case"))
	}
	isUnknown := func(f treeNode) bool { return normalizeName(f.displayName()) == names[0] }
	for _, f := range m.fields {
		if len(names) <= maxListedNames && slices.ContainsFunc(f.classFolders, isUnknown) {
			return append(alternatives, m.chooseFilter(clause{f.name, names, true}, "leave out these folders"))
		}
	}
	return alternatives
}

// promoteTest uses a fully labelled test split for validation if there is no validation split.
func (l *listedLayout) promoteTest(o Options) {
	test := l.bySplit[data.Test]
	needsVal := len(l.bySplit[data.Val]) == 0 && o.ValData != none
	if needsVal && len(test) > 0 && !slices.ContainsFunc(test, func(e data.Entry) bool { return e.Label < 0 }) {
		l.bySplit[data.Val], l.bySplit[data.Test], l.origins[data.Val], l.testIsVal = test, nil, l.origins[data.Test], true
	}
}

// holdOut creates a validation split with divide if there is none. If fraction is 0, the validation
// images also remain training images. It returns the origin of the validation images, for the
// summary.
func (l *listedLayout) holdOut(fraction float64, divide func(share float64) (train, val []data.Entry)) string {
	if len(l.bySplit[data.Val]) > 0 {
		return "from " + relativePath(l.dir, l.origins[data.Val])
	}
	train, val := divide(cmp.Or(fraction, defaultValFraction))
	l.bySplit[data.Val], l.origins[data.Val], l.sampledVal = val, l.origins[data.Train]+" (for validation)", true
	if fraction == 0 {
		return sampledNote
	}
	l.bySplit[data.Train] = train
	return heldOutNote
}
