package layout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/textfile"
)

// Values of assignment.label other than an index into labeler.labels.
const (
	unlabelled  = -1
	conflicting = -2 // the image has two labels and is skipped
)

// assignment is the split, label and group that a description gives one image.
type assignment struct {
	split  data.Split // empty: the image is not used
	group  uint64     // hash of the group; 0: none
	label  int32      // index in the labeler's labels; negative without a usable label
	line   int32      // line number in its table
	listed bool       // selected by a table row instead of by its folder
}

// label is a distinct label of one source.
type label struct {
	text     string
	from     *source
	firstUse string // the file and line of its first use
	rows     int    // number of images that have it
	class    int32  // index in the classes of its source, if that is embedded
}

// faultCounter counts the occurrences of a fault and keeps the first as an example.
type faultCounter struct {
	n       int
	example string
}

func (e *faultCounter) add(format string, args ...any) {
	if e.n++; e.n == 1 {
		e.example = fmt.Sprintf(format, args...)
	}
}

// labeler applies a complete description to the images. It uses no heuristics.
type labeler struct {
	*datasetReader
	d           description
	nodes       map[*source][]treeNode       // the folders or files with each source's images
	assignments []assignment                 // by index in the finder
	unscanned   map[string]*assignment       // listed images that are not in the finder
	labels      []label                      // the distinct labels of each source; several may share a class
	labelIDs    map[*source]map[string]int32 // index in labels, by source and text
	exclusions  []exclusion                  // by index in the finder
	fields      []*field
	inventoried map[string]bool // the tables whose columns are fields, by file
	keys        keyIndex        // nil until a table needs it

	unmatchedLabels string // a table that seems to label most images, but matches none
	groupErr        error  // the group column does not exist; reported unless the check has a question

	noLabel     faultCounter // listed images without a label
	conflicts   faultCounter // images with two labels
	overlaps    faultCounter // images listed for training and for another split
	invalidRows faultCounter // rows that name no image
	notFound    faultCounter // listed images that were not found
}

// newLabeler returns a labeler for a complete description, with its inventory.
func (r *datasetReader) newLabeler(d description) (*labeler, error) {
	m := &labeler{
		datasetReader: r, d: d, assignments: make([]assignment, len(r.finder.images)),
		nodes: map[*source][]treeNode{}, unscanned: map[string]*assignment{}, labelIDs: map[*source]map[string]int32{},
		inventoried: map[string]bool{},
	}
	for _, s := range d.splits {
		m.nodes[s], m.labelIDs[s] = r.imageNodes(s), map[string]int32{}
	}
	return m, m.buildInventory()
}

// readDataset returns the dataset that a complete description specifies.
func (r *datasetReader) readDataset(ctx context.Context, d description) (*Root, error) {
	m, err := r.newLabeler(d)
	if err != nil {
		return nil, err
	}
	if err := m.filterFields(); err != nil {
		return nil, err
	}
	hasProposedSplit, err := m.proposeContainerSplit()
	if err != nil {
		return nil, err
	}
	for _, split := range splitNames() {
		if s := d.splits[split]; s != nil {
			if err := cmp.Or(ctx.Err(), m.addSource(split, s)); err != nil {
				return nil, err
			}
		}
	}
	if hasProposedSplit {
		rows := d.splits[data.Train].embedded
		isMoved := func(k assignment) bool { return k.split != data.Train }
		m.differsFromLegacy = m.differsFromLegacy || slices.ContainsFunc(m.assignments[rows.first:rows.first+rows.total], isMoved)
	}
	if err := cmp.Or(m.checkExtraWords(), m.checkFolderEncoding()); err != nil {
		return nil, err
	}
	if err := cmp.Or(m.check(), m.groupErr); err != nil {
		return nil, err
	}
	m.d.filter, m.d.ignore = nil, nil
	for _, c := range m.filter {
		m.d.filter = append(m.d.filter, c.String())
	}
	for _, name := range m.ignored {
		m.d.ignore = append(m.d.ignore, joinEscaped([]string{name}))
	}
	return m.buildRoot()
}

// imageMask returns, for each image, whether it is in the folders of one of sources.
func (m *labeler) imageMask(sources ...*source) []bool {
	in := make([]bool, len(m.assignments))
	for _, s := range sources {
		for _, p := range m.nodes[s] {
			for i := range p.total {
				in[p.first+i] = true
			}
		}
	}
	return in
}

// addSource merges the split, label and group of each image of s into m.assignments.
func (m *labeler) addSource(split data.Split, s *source) error {
	// The first source and embedded ones cannot overlap with another, so they need no copy.
	isDirect := s == m.d.primary() || s.embedded != nil
	assigned := m.assignments
	if !isDirect {
		assigned = make([]assignment, len(m.assignments))
	}
	var err error
	if s.list == "" {
		err = m.labelImages(assigned, split, s)
	} else {
		err = m.labelListedImages(assigned, split, s)
	}
	if err != nil {
		return err
	}
	if err := m.applyFieldRoles(assigned, s); err != nil || isDirect {
		return err
	}
	for at, k := range assigned {
		if k.split != "" {
			m.merge(&m.assignments[at], k, m.finder.images[at].Name, cmp.Or(s.list, s.labels))
		}
	}
	return nil
}

// labelImages stores the assignments that the labels of s give its images in assigned.
func (m *labeler) labelImages(assigned []assignment, split data.Split, s *source) error {
	switch {
	case isFieldName(s.labels):
		return m.labelByField(assigned, split, s)
	case s.embedded != nil:
		m.labelEmbedded(assigned, split, s)
		return nil
	case !isTable(s.labels):
		return m.labelByPath(assigned, split, s)
	}
	in := m.imageMask(s)
	return m.readRows(s.labels, split, s, func(at int, k assignment) {
		if in[at] {
			m.merge(&assigned[at], k, m.finder.images[at].Name, s.labels)
		}
	})
}

// labelListedImages is like labelImages, for the images that the list of s selects.
func (m *labeler) labelListedImages(assigned []assignment, split data.Split, s *source) error {
	labelled := make([]assignment, len(assigned))
	if err := m.labelImages(labelled, split, s); err != nil {
		return err
	}
	return m.readRows(s.list, split, s, func(at int, k assignment) {
		k.label, k.group = labelled[at].label, cmp.Or(labelled[at].group, k.group)
		switch isUnlabelled := labelled[at].split == ""; {
		case isUnlabelled && m.exclusions[at] != included:
			return
		case isUnlabelled && k.split == data.Test:
			k.label = unlabelled
		case isUnlabelled:
			m.noLabel.add("%s in line %d of %s", m.finder.images[at].Name, k.line, s.list)
			return
		}
		m.merge(&assigned[at], k, m.finder.images[at].Name, s.list)
	})
}

// merge updates old with k, another assignment of the same image. Evaluation splits take precedence
// over training, except that a missing label never replaces a listed one. Two different labels in
// one split mark the image as conflicting. merge counts such cases in m.conflicts and m.overlaps.
func (m *labeler) merge(old *assignment, k assignment, name, file string) {
	if old.split == "" || old.label == unlabelled && k.label != unlabelled {
		*old = k
		return
	}
	if k.label == unlabelled && old.listed {
		return
	}
	if old.split != k.split {
		involvesTrain := old.split == data.Train || k.split == data.Train
		if old.listed && k.listed && involvesTrain {
			m.overlaps.add("%s", name)
		}
		takesPrecedence := k.split == data.Val || k.split == data.Test && !old.listed
		if old.split == data.Train || k.listed && takesPrecedence {
			*old = k
		}
		return
	}
	if old.label >= 0 && k.label >= 0 && m.labels[old.label].text != m.labels[k.label].text {
		m.conflicts.add("%s, which is %s in line %d and %s in line %d of %s",
			name, m.labels[old.label].text, old.line, m.labels[k.label].text, k.line, file)
		old.label = conflicting
	}
}

// internLabel returns the index of a source's label in m.labels, adding it if it is new. line is
// its line in the table, or 0. Each call counts one use of the label.
func (m *labeler) internLabel(s *source, text string, line int) int32 {
	ids := m.labelIDs[s]
	id, ok := ids[text]
	if !ok {
		name := strings.Clone(normalizeName(text))
		if id, ok = ids[name]; !ok {
			id, ids[name] = int32(len(m.labels)), int32(len(m.labels))
			m.labels = append(m.labels, label{text: name, from: s, firstUse: strings.Join(s.images, ", ")})
			if line > 0 {
				m.labels[id].firstUse = fmt.Sprintf("line %d of %s", line, s.labels)
			}
		}
		ids[strings.Clone(text)] = id
	}
	m.labels[id].rows++
	return id
}

// labelByPath labels the images of a source by their folders or names, and stores the results in
// assigned.
func (m *labeler) labelByPath(assigned []assignment, split data.Split, s *source) error {
	pattern, err := compileLabelPattern(s.labels, isPattern(s.labels))
	if err != nil {
		return err
	}
	var listed []bool
	if s.list != "" && pattern != nil { // only the listed names must match
		listed = make([]bool, len(assigned))
		scratch := *m
		if err := scratch.readRows(s.list, split, s, func(at int, _ assignment) { listed[at] = true }); err != nil {
			return err
		}
	}
	for _, p := range m.nodes[s] {
		classes := []class{{"", p}}
		if s.labels == byFolders {
			classes = slices.DeleteFunc(classesIn(p), func(c class) bool { return m.isOtherSplit(c.treeNode, s) })
		}
		for _, c := range classes {
			for at := c.first; at < c.first+c.total; at++ {
				if m.exclusions[at] == imageExcluded {
					continue
				}
				name, text := m.finder.images[at].Name, c.name
				assigned[at] = assignment{split: split, label: unlabelled}
				switch {
				case s.labels == none || listed != nil && !listed[at]:
					continue
				case s.labels == byParent:
					text = path.Base(path.Dir(m.path(name)))
				case pattern != nil:
					if !strings.Contains(s.labels, "/") {
						name = path.Base(name)
					}
					if text, assigned[at].group = extractLabel(pattern, name); text == "" && split == data.Test {
						continue
					} else if text == "" {
						return data.Errorf("open dataset %s: %s does not match the label pattern %s", m.dir, m.finder.images[at].Name, s.labels)
					}
				}
				assigned[at].label = m.internLabel(s, text, 0)
			}
		}
	}
	return nil
}

// isOtherSplit reports whether a folder among the class folders of s belongs to another split.
func (m *labeler) isOtherSplit(p treeNode, s *source) bool {
	for other, folders := range m.nodes {
		if other != s && slices.ContainsFunc(folders, func(q treeNode) bool { return strings.HasPrefix(q.relPath+"/", p.relPath+"/") }) {
			return true
		}
	}
	return false
}

// compileLabelPattern compiles a regular expression that must capture a label. It returns nil if
// wanted is false.
func compileLabelPattern(pattern string, wanted bool) (*regexp.Regexp, error) {
	if !wanted {
		return nil, nil
	}
	re, err := regexp.Compile(pattern)
	if err == nil && re.NumSubexp() <= min(1, re.SubexpIndex("group")+1) {
		err = errors.New("it needs parentheses around the label")
	}
	if err != nil {
		return nil, data.Errorf("invalid label pattern %s: %w", pattern, err)
	}
	return re, nil
}

// extractLabel returns the submatch named "label", or else the first one not named "group", and the
// hash of the submatch named "group".
func extractLabel(re *regexp.Regexp, text string) (label string, group uint64) {
	found := re.FindStringSubmatch(text)
	labelIndex, groupIndex := re.SubexpIndex("label"), re.SubexpIndex("group")
	if labelIndex < 0 {
		if labelIndex = 1; groupIndex == 1 {
			labelIndex = 2
		}
	}
	return cellAt(found, labelIndex), groupHash(cellAt(found, groupIndex))
}

func groupHash(name string) uint64 {
	if isMissing(name) {
		return 0
	}
	return nameHash(textfile.Fold(name))
}
