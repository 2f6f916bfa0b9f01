package inventory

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
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/table"
)

// Values of Assignment.Label other than an index into Labeler.Labels.
const (
	unlabeled   = -1
	Conflicting = -2 // the image has two labels and is skipped
)

// Assignment is the split, label and group that a description gives one image.
type Assignment struct {
	Split  data.Split // empty: the image is not used
	Group  uint64     // hash of the group; 0: none
	Label  int32      // index in the labeler's labels; negative without a usable label
	line   int32      // line number in its table
	listed bool       // selected by a table row instead of by its folder
}

// label is a distinct label of one source.
type label struct {
	Text     string
	From     *reading.Source
	FirstUse string // the file and line of its first use
	Rows     int    // number of images that have it
	class    int32  // index in the classes of its source, if that is embedded
}

// FaultCounter counts the occurrences of a fault and keeps the first as an example.
type FaultCounter struct {
	Count   int
	Example string
}

func (e *FaultCounter) Add(format string, args ...any) {
	e.Count++
	if e.Count == 1 {
		e.Example = fmt.Sprintf(format, args...)
	}
}

// Labeler applies a complete description to the images. It uses no heuristics.
type Labeler struct {
	*dataset.Reader
	Description reading.Description
	Nodes       map[*reading.Source][]filetree.Node  // the folders or files with each source's images
	Assignments []Assignment                         // by index in the finder
	Unscanned   map[string]*Assignment               // listed images that are not in the finder
	Labels      []label                              // the distinct labels of each source; several may share a class
	labelIDs    map[*reading.Source]map[string]int32 // index in labels, by source and text
	Exclusions  []exclusion                          // by index in the finder
	Fields      []*Field
	inventoried map[string]bool // the tables whose columns are fields, by file
	GroupErr    error           // the group column does not exist; reported unless the check has a question

	NoLabel     FaultCounter // listed images without a label
	Conflicts   FaultCounter // images with two labels
	Overlaps    FaultCounter // images listed for training and for another split
	Relabeled   FaultCounter // training images to which another split gives another of the training labels
	InvalidRows FaultCounter // rows that name no image
	NotFound    FaultCounter // listed images that were not found
}

// Apply builds the inventory, and gives each image the split, label and group that d specifies.
func Apply(ctx context.Context, r *dataset.Reader, d reading.Description) (*Labeler, error) {
	m, err := NewLabeler(r, d)
	if err != nil {
		return nil, err
	}

	if err := m.filterFields(); err != nil {
		return nil, err
	}
	if err := m.findContainerSplit(); err != nil {
		return nil, err
	}

	for _, split := range naming.SplitNames() {
		if s := d.Splits[split]; s != nil {
			if err := ctx.Err(); err != nil {
				return nil, err
			}
			if err := m.addSource(split, s); err != nil {
				return nil, err
			}
		}
	}

	return m, nil
}

// NewLabeler returns a labeler for a complete description, with its inventory.
func NewLabeler(r *dataset.Reader, d reading.Description) (*Labeler, error) {
	m := &Labeler{
		Reader: r, Description: d, Assignments: make([]Assignment, len(r.Finder.Images)),
		Nodes: map[*reading.Source][]filetree.Node{}, Unscanned: map[string]*Assignment{}, labelIDs: map[*reading.Source]map[string]int32{},
		inventoried: map[string]bool{},
	}
	for _, s := range d.Splits {
		m.Nodes[s] = r.ImageNodes(s)
		m.labelIDs[s] = map[string]int32{}
	}
	return m, m.buildInventory()
}

// ImageMask returns, for each image, whether it is in the folders of one of sources.
func (m *Labeler) ImageMask(sources ...*reading.Source) []bool {
	in := make([]bool, len(m.Finder.Images))
	for _, s := range sources {
		for _, p := range m.Nodes[s] {
			for i := range p.Total {
				in[p.First+i] = true
			}
		}
	}
	return in
}

// addSource merges the split, label and group of each image of s into m.Assignments.
func (m *Labeler) addSource(split data.Split, s *reading.Source) error {
	// The first source and embedded ones cannot overlap with another, so they need no copy.
	isDirect := s == m.Description.Primary() || s.Embedded != nil
	assigned := m.Assignments
	if !isDirect {
		assigned = make([]Assignment, len(m.Assignments))
	}

	var err error
	if s.List == "" {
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
		if k.Split != "" {
			m.merge(&m.Assignments[at], k, m.Finder.Images[at].Name, cmp.Or(s.List, s.Labels))
		}
	}
	return nil
}

// labelImages stores the assignments that the labels of s give its images in assigned.
func (m *Labeler) labelImages(assigned []Assignment, split data.Split, s *reading.Source) error {
	switch {
	case reading.IsFieldName(s.Labels):
		return m.labelByField(assigned, split, s)
	case s.Embedded != nil && s.Labels != reading.None:
		m.labelEmbedded(assigned, split, s)
		return nil
	case !reading.IsTable(s.Labels):
		return m.labelByPath(assigned, split, s)
	}
	in := m.ImageMask(s)
	return m.readRows(s.Labels, split, s, func(at int, k Assignment) {
		if in[at] {
			m.merge(&assigned[at], k, m.Finder.Images[at].Name, s.Labels)
		}
	})
}

// labelListedImages is like labelImages, for the images that the list of s selects.
func (m *Labeler) labelListedImages(assigned []Assignment, split data.Split, s *reading.Source) error {
	labeled := make([]Assignment, len(assigned))
	if err := m.labelImages(labeled, split, s); err != nil {
		return err
	}
	return m.readRows(s.List, split, s, func(at int, k Assignment) {
		k.Label = labeled[at].Label
		k.Group = cmp.Or(labeled[at].Group, k.Group)
		switch isUnlabeled := labeled[at].Split == ""; {
		case isUnlabeled && m.Exclusions[at] != Included:
			return
		case isUnlabeled && k.Split == data.Test:
			k.Label = unlabeled
		case isUnlabeled:
			m.Exclusions[at] = Unlabeled
			m.NoLabel.Add("%s in line %d of %s", m.Finder.Images[at].Name, k.line, s.List)
			return
		}
		m.merge(&assigned[at], k, m.Finder.Images[at].Name, s.List)
	})
}

// merge updates old with k, another assignment of the same image. Evaluation splits take precedence
// over training, except that a missing label never replaces a listed one. Two different labels in
// one split mark the image as conflicting. merge counts such cases in m.Conflicts and m.Overlaps.
func (m *Labeler) merge(old *Assignment, k Assignment, name, file string) {
	addsLabel := old.Label == unlabeled && k.Label != unlabeled
	if old.Split == "" || addsLabel {
		*old = k
		return
	}
	if k.Label == unlabeled && old.listed {
		return
	}

	if old.Split != k.Split {
		involvesTrain := old.Split == data.Train || k.Split == data.Train
		if old.listed && k.listed && involvesTrain {
			m.Overlaps.Add("%s", name)
		}
		if old.Split == data.Train && m.isRelabeled(*old, k) {
			m.Relabeled.Add("%s", name)
		}
		takesPrecedence := k.Split == data.Val || k.Split == data.Test && !old.listed
		if old.Split == data.Train || k.listed && takesPrecedence {
			*old = k
		}
		return
	}

	if old.Label >= 0 && k.Label >= 0 && m.Labels[old.Label].Text != m.Labels[k.Label].Text {
		m.Conflicts.Add("%s, which is %s in line %d and %s in line %d of %s",
			name, m.Labels[old.Label].Text, old.line, m.Labels[k.Label].Text, k.line, file)
		old.Label = Conflicting
	}
}

// isRelabeled reports whether k has another label of the source of old.
func (m *Labeler) isRelabeled(old, k Assignment) bool {
	if old.Label < 0 || k.Label < 0 {
		return false
	}
	label, isKnown := m.labelIDs[m.Labels[old.Label].From][m.Labels[k.Label].Text]
	return isKnown && label != old.Label
}

// internLabel returns the index of a source's label in m.Labels, adding it if it is new. line is
// its line in the table, or 0. Each call counts one use of the label.
func (m *Labeler) internLabel(s *reading.Source, text string, line int) int32 {
	ids := m.labelIDs[s]
	id, ok := ids[text]
	if !ok {
		name := strings.Clone(naming.NormalizeName(text))
		if plain := table.UnescapeName(name); plain != name && line > 0 {
			name = plain // as in the predictions of mp
		}
		if id, ok = ids[name]; !ok {
			id = int32(len(m.Labels))
			ids[name] = id
			m.Labels = append(m.Labels, label{Text: name, From: s, FirstUse: strings.Join(s.Images, ", ")})
			if line > 0 {
				m.Labels[id].FirstUse = fmt.Sprintf("line %d of %s", line, s.Labels)
			}
		}
		ids[strings.Clone(text)] = id
	}
	m.Labels[id].Rows++
	return id
}

// labelByPath labels the images of a source by their folders or names, and stores the results in
// assigned.
func (m *Labeler) labelByPath(assigned []Assignment, split data.Split, s *reading.Source) error {
	pattern, err := compileLabelPattern(s.Labels, reading.IsPattern(s.Labels))
	if err != nil {
		return err
	}

	var listed []bool
	if s.List != "" && pattern != nil { // only the listed names must match
		listed = make([]bool, len(assigned))
		scratch := *m
		if err := scratch.readRows(s.List, split, s, func(at int, _ Assignment) { listed[at] = true }); err != nil {
			return err
		}
	}

	for _, p := range m.Nodes[s] {
		classes := []dataset.Class{{Name: "", Node: p}}
		if s.Labels == reading.ByFolders {
			classes = slices.DeleteFunc(dataset.ClassesIn(p), func(c dataset.Class) bool { return m.isOtherSplit(c.Node, s) })
		}
		for _, c := range classes {
			for at := c.First; at < c.First+c.Total; at++ {
				if m.Exclusions[at] == imageExcluded {
					continue
				}

				name := m.Finder.Images[at].Name
				text := c.Name
				assigned[at] = Assignment{Split: split, Label: unlabeled}
				switch {
				case s.Labels == reading.None && split != data.Test:
					text = data.NoLabel
				case s.Labels == reading.None || listed != nil && !listed[at]:
					continue
				case s.Labels == reading.ByParent:
					text = path.Base(path.Dir(m.Path(name)))
				case pattern != nil:
					if !strings.Contains(s.Labels, "/") {
						name = path.Base(name)
					}
					if text, assigned[at].Group = tables.ExtractLabel(pattern, name); text == "" && split == data.Test {
						continue
					} else if text == "" {
						return data.Errorf("open dataset %s: %s does not match the label pattern %s", m.Dir, m.Finder.Images[at].Name, s.Labels)
					}
				}
				assigned[at].Label = m.internLabel(s, text, 0)
			}
		}
	}
	return nil
}

// isOtherSplit reports whether a folder among the class folders of s belongs to another split.
func (m *Labeler) isOtherSplit(p filetree.Node, s *reading.Source) bool {
	for other, folders := range m.Nodes {
		if other != s && slices.ContainsFunc(folders, func(q filetree.Node) bool { return strings.HasPrefix(q.RelPath+"/", p.RelPath+"/") }) {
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
