package layout

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/internal/textfile"
)

// maxClasses is the limit on the number of classes in a dataset.
const maxClasses = 100_000

// primary returns the source whose labels define the classes: that of the training split, or else
// the first that exists.
func (d description) primary() *source {
	return cmp.Or(d.splits[data.Train], d.splits[data.Val], d.splits[data.Test])
}

// definesClass reports whether a label contributes to the set of classes. The labels of the primary
// source do and, if that is a table, those of all tables.
func (m *labeler) definesClass(l label) bool {
	return l.from == m.d.primary() || isTable(l.from.labels) && isTable(m.d.primary().labels)
}

// buildClasses returns the class names and the class index of each label, which is -1 if the label
// matches no class.
func (m *labeler) buildClasses() (classes []string, classOfLabel []int32, err error) {
	if m.d.primary().labels == embedded {
		return m.buildContainerClasses()
	}
	// If the training labels are indices with names, another split's table may use the names.
	namesIndices := len(m.d.classes) > 0 && !slices.ContainsFunc(m.labels, func(l label) bool {
		_, isIndex := textfile.ParseIndex(l.text)
		return l.from == m.d.primary() && !isIndex
	})
	var texts []string
	for _, l := range m.labels {
		_, isIndex := textfile.ParseIndex(l.text)
		usesClassName := namesIndices && !isIndex && l.from != m.d.primary()
		if m.definesClass(l) && !usesClassName {
			texts = append(texts, l.text)
		}
	}
	slices.Sort(texts)
	texts = slices.Compact(texts)
	numbers := parseIndices(texts)
	if err := m.checkLabels(texts); err != nil {
		return nil, nil, err
	}
	byNumber := map[int]int32{}
	switch names := m.d.classes; {
	case len(names) > 0 && numbers != nil:
		if classes, byNumber, err = m.namesForIndices(numbers); err != nil {
			return nil, nil, err
		}
	case len(names) > 1:
		classes = names
	case numbers == nil || m.d.primary().labels == byFolders:
		classes = texts
	case slices.Max(numbers) < 2*len(texts): // dense indices are used unchanged
		for i := range slices.Max(numbers) + 1 {
			classes = append(classes, strconv.Itoa(i))
		}
	default:
		classes = texts
		slices.SortStableFunc(classes, func(a, b string) int { x, _ := textfile.ParseIndex(a); y, _ := textfile.ParseIndex(b); return x - y })
	}
	exact, folded := map[string]int32{}, map[string]int32{}
	for i, name := range slices.Backward(classes) {
		exact[name], folded[textfile.Fold(name)] = int32(i), int32(i)
		if n, ok := textfile.ParseIndex(name); ok && len(m.d.classes) == 0 {
			byNumber[n] = int32(i)
		}
	}
	if numbers == nil {
		if err := m.mapIndicesToClasses(classes, exact, folded, byNumber); err != nil {
			return nil, nil, err
		}
	}
	for _, l := range m.labels {
		n, isNumber := textfile.ParseIndex(l.text)
		class, ok := exact[l.text]
		numbered, hasIndex := byNumber[n]
		preferIndex := !ok || numbers != nil && len(m.d.classes) > 0
		if isNumber && hasIndex && preferIndex {
			class, ok = numbered, true
		}
		if !ok && l.from.labels != byFolders {
			class, ok = folded[textfile.Fold(l.text)]
		}
		if !ok && m.definesClass(l) {
			return nil, nil, data.Errorf("open dataset %s: the label %q in %s is not among the classes", m.dir, l.text, l.firstUse)
		} else if !ok {
			class = -1
		}
		classOfLabel = append(classOfLabel, class)
	}
	return classes, classOfLabel, nil
}

// parseIndices returns labels as numbers, or nil unless all are numbers.
func parseIndices(labels []string) (numbers []int) {
	for _, text := range labels {
		n, ok := textfile.ParseIndex(text)
		if !ok {
			return nil
		}
		numbers = append(numbers, n)
	}
	return numbers
}

// checkExtraWords rejects a row with an extra word in a list without delimiters.
func (m *labeler) checkExtraWords() error {
	for _, l := range m.labels {
		if !m.definesClass(l) || !isTable(l.from.labels) {
			continue
		}
		first, _, spaced := strings.Cut(l.text, " ")
		isUndelimited := m.tables[[3]string{l.from.labels, l.from.delimiter, l.from.ids}].delimiter == afterImage
		if split, _ := data.ParseSplit(l.text[strings.LastIndexByte(l.text, ' ')+1:]); spaced && isUndelimited && split != "" && split != data.Train && m.asksQuestions() {
			return data.Errorf("open dataset %s: the label %q in %s seems to end in a split, but the names have spaces; separate the columns with commas",
				m.dir, l.text, l.firstUse)
		}
		id, ok := m.labelIDs[l.from][first]
		extendsCommonLabel := spaced && ok && m.labels[id].rows > 2
		if extendsCommonLabel && l.rows == 1 && isUndelimited {
			return data.Errorf("open dataset %s: %s has an extra word after the label %s; if %q is a class, separate the columns with commas",
				m.dir, l.firstUse, first, l.text)
		}
	}
	return nil
}

// checkLabels rejects a single word among indices, which indicates a malformed row. It adds a note
// to the summary if a few words make mostly numeric labels count as names.
func (m *labeler) checkLabels(texts []string) error {
	var words []label
	rows := 0
	for _, l := range m.labels {
		if !m.definesClass(l) || !isTable(l.from.labels) {
			continue
		}
		if _, ok := textfile.ParseIndex(l.text); !ok {
			words = append(words, l)
		}
		rows += l.rows
	}
	hasSingleWord := len(words) == 1 && words[0].rows == 1
	if hasSingleWord && len(texts) > 2 && rows > 2*len(texts) {
		return data.Errorf("open dataset %s: the label %q in %s is not a class index like all others", m.dir, words[0].text, words[0].firstUse)
	}
	if len(words) > 0 && len(words) < len(texts)/2 {
		m.summary.addNote("labels are read as names, not indices, because %s is not an integer", words[0].text)
	}
	return nil
}

// mapIndicesToClasses fills byNumber for a validation or test table that uses indices while the
// training labels are names. The indices refer to the file of class names or else, if they start at
// 0, to the classes in order.
func (m *labeler) mapIndicesToClasses(classes []string, exact, folded map[string]int32, byNumber map[int]int32) error {
	numbers := m.foreignIndices(exact)
	if numbers == nil || len(m.d.classes) == 0 {
		m.mapIndicesInOrder(numbers, classes, byNumber)
		return nil
	}
	names, index, err := m.namesForIndices(numbers)
	for n, i := range index {
		if class, ok := folded[textfile.Fold(names[i])]; ok {
			byNumber[n] = class
		}
	}
	return err
}

// foreignIndices returns the labels of other splits' tables and containers that are not among the
// classes, as numbers. It returns nil unless all are numbers.
func (m *labeler) foreignIndices(classes map[string]int32) []int {
	var texts []string
	for _, l := range m.labels {
		_, named := classes[l.text]
		isForeign := isTable(l.from.labels) || l.from.embedded != nil && l.from.embedded.split == ""
		if !m.definesClass(l) && isForeign && !named {
			texts = append(texts, l.text)
		}
	}
	return parseIndices(texts)
}

// mapIndicesInOrder fills an empty byNumber with the positions of the classes, if numbers start at 0
// and fit.
func (m *labeler) mapIndicesInOrder(numbers []int, classes []string, byNumber map[int]int32) {
	if numbers == nil || slices.Min(numbers) != 0 || slices.Max(numbers) >= len(classes) || len(byNumber) > 0 {
		return
	}
	for i := range classes {
		byNumber[i] = int32(i)
	}
	m.summary.addNote("numeric labels are read as indices into the training classes, as in torchvision: 0 is %s", classes[0])
}

// namesForIndices returns the class names that the description gives to numeric labels, and each
// number's position among them. If it reads a file of class names, it notes that in the summary.
func (m *labeler) namesForIndices(numbers []int) (names []string, index map[int]int32, err error) {
	origin, named := DescriptionFile, map[int]string(nil)
	if len(m.d.classes) > 1 {
		named, err = numberLines(m.d.classes, numbers)
	} else {
		var t *imageTable
		if t, err = m.readTable(m.d.classes[0]); err != nil {
			return nil, nil, err
		}
		m.markUsed(t)
		m.summary.addNote("class names are from %s", t.name)
		origin = t.file
		named, err = t.parseClassNames(numbers)
	}
	if err != nil {
		return nil, nil, data.Errorf("read class names %s: %w", origin, err)
	}
	index = map[int]int32{}
	for i, n := range slices.Sorted(maps.Keys(named)) {
		name := normalizeName(named[n])
		if strings.HasPrefix(path.Base(origin), "categories") && strings.HasPrefix(name, "/") { // the format of Places
			name = className(name)
		}
		names, index[n] = append(names, name), int32(i)
	}
	return names, index, nil
}
