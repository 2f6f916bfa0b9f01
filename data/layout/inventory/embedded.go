package inventory

import (
	"slices"

	"mp/data"
	"mp/data/layout/reading"
	"mp/internal/textfile"
)

// ValDataPrefix starts the names of the images that embedValidation takes from another dataset.
const ValDataPrefix = "val-data/"

// labelEmbedded gives the embedded images of s their split and their own labels.
func (m *Labeler) labelEmbedded(assigned []Assignment, split data.Split, s *reading.Source) {
	e := s.Embedded
	ids := slices.Repeat([]int32{unlabeled}, len(e.Classes))
	for at := e.First; at < e.First+e.Total; at++ {
		if m.Exclusions[at] != Included {
			continue
		}

		class := m.Finder.Images[at].Label
		assigned[at] = Assignment{Split: split, Label: unlabeled}
		if class < 0 {
			continue
		}

		if ids[class] == unlabeled { // not internLabel: two classes may have the same name
			ids[class] = int32(len(m.Labels))
			m.Labels = append(m.Labels, label{Text: e.Classes[class], From: s, FirstUse: s.Images[0], class: class})
		}
		assigned[at].Label = ids[class]
		m.Labels[ids[class]].Rows++
	}
}

// buildContainerClasses is BuildClasses for containers, which declare their classes in order.
func (m *Labeler) buildContainerClasses() (classes []string, classOfLabel []int32, err error) {
	declared := m.Description.Primary().Embedded.Classes
	isOwn := func(l label) bool { return l.From.Embedded.Split != "" }

	filtersLabels := slices.ContainsFunc(m.Filter, func(c reading.Clause) bool { return slices.Contains(m.Containers.Labels, c.Field) })
	isKept := slices.Repeat([]bool{!filtersLabels}, len(declared))
	for _, l := range m.Labels {
		if isOwn(l) {
			isKept[l.class] = true
		}
	}

	usesZero := slices.ContainsFunc(m.Labels, func(l label) bool { return l.Text == "0" })
	if m.Containers.Unnamed && len(declared) > 2 && declared[0] == "0" && !usesZero && m.Options.Legacy&reading.LabelsFromZero == 0 {
		isKept[0] = false
	}

	position := make([]int32, len(declared))
	byName := map[string]int32{}
	for i, name := range declared {
		if isKept[i] {
			position[i] = int32(len(classes))
			classes = append(classes, name)
		}
	}

	classes = m.distinguishClasses(classes)
	for i, name := range classes {
		byName[name] = int32(i)
	}

	if err := m.nameNumbersOfSplits(); err != nil {
		return nil, nil, err
	}

	for _, l := range m.Labels {
		class, ok := byName[l.Text]
		if isOwn(l) {
			class = position[l.class]
		} else if n, isNumber := textfile.ParseIndex(l.Text); !ok && isNumber && n < len(declared) && isKept[n] { // the containers define the numbers
			class = position[n]
		} else if !ok {
			return nil, nil, data.Errorf("open dataset %s: the validation class %s in %s has no training images", m.Dir, l.Text, l.FirstUse)
		}
		classOfLabel = append(classOfLabel, class)
	}
	return classes, classOfLabel, nil
}
