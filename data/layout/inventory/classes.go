package inventory

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/imagenet"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// DefinesClass reports whether a label contributes to the set of classes. The labels of the primary
// source do and, if that is a table, those of all tables.
func (m *Labeler) DefinesClass(l label) bool {
	primary := m.Description.Primary()
	areBothTables := reading.IsTable(l.From.Labels) && reading.IsTable(primary.Labels)
	return l.From == primary || areBothTables
}

// BuildClasses returns the class names and the class index of each label, which is -1 if the label
// matches no class.
func (m *Labeler) BuildClasses() (classes []string, classOfLabel []int32, err error) {
	if m.Description.Primary().Labels == reading.Embedded {
		return m.buildContainerClasses()
	}

	if err := m.nameNumbersOfSplits(); err != nil {
		return nil, nil, err
	}
	if err := m.checkForClassFiles(); err != nil {
		return nil, nil, err
	}

	// If the training labels are indices with names, another split's table may use the names.
	namesIndices := len(m.Description.Classes) > 0 && !slices.ContainsFunc(m.Labels, func(l label) bool {
		_, isIndex := textfile.ParseIndex(l.Text)
		return l.From == m.Description.Primary() && !isIndex
	})

	var texts []string
	for _, l := range m.Labels {
		_, isIndex := textfile.ParseIndex(l.Text)
		usesClassName := namesIndices && !isIndex && l.From != m.Description.Primary()
		isModelFolder := l.From.Labels == reading.ByFolders && m.Description.Primary().Labels == reading.ByFolders &&
			m.Options.IsForEvaluation() && m.Options.IsModelClass(l.Text)
		if m.DefinesClass(l) && !usesClassName || isModelFolder {
			texts = append(texts, l.Text)
		}
	}

	slices.Sort(texts)
	texts = slices.Compact(texts)
	numbers := naming.ParseIndices(texts)
	if err := m.checkLabels(texts); err != nil {
		return nil, nil, err
	}

	byNumber := map[int]int32{}
	switch names := m.Description.Classes; {
	case len(names) > 0 && numbers != nil:
		if classes, byNumber, err = m.nameNumbers(names, numbers); err != nil {
			return nil, nil, err
		}
		classes = m.distinguishClasses(m.adoptDistinctNames(classes, byNumber))
		m.Summary.ClassOfNumber = map[int]string{}
		for n, class := range byNumber {
			m.Summary.ClassOfNumber[n] = classes[class]
		}
	case len(names) > 1:
		classes = m.distinguishClasses(names)
	case m.areKnownNumbers(numbers):
		for i, n := range slices.Sorted(maps.Keys(m.Options.ClassOfNumber)) {
			classes = append(classes, m.Options.ClassOfNumber[n])
			byNumber[n] = int32(i)
		}
		m.noteAssumedNames(numbers)
	case numbers == nil || m.Description.Primary().Labels == reading.ByFolders:
		classes = texts
	case slices.Max(numbers) < 2*len(texts): // dense indices keep their gaps
		first := slices.Min(numbers)
		if m.Options.Legacy&reading.LabelsFromZero != 0 {
			first = 0
		}
		for i := first; i <= slices.Max(numbers); i++ {
			classes = append(classes, strconv.Itoa(i))
		}
	default:
		classes = texts
		slices.SortStableFunc(classes, func(a, b string) int {
			x, _ := textfile.ParseIndex(a)
			y, _ := textfile.ParseIndex(b)
			return x - y
		})
	}

	hasNumbers := len(m.Description.Classes) > 0 || len(byNumber) > 0
	exact := map[string]int32{}
	folded := map[string]int32{}
	for i, name := range slices.Backward(classes) {
		exact[name] = int32(i)
		folded[textfile.Fold(name)] = int32(i)
		if n, ok := textfile.ParseIndex(name); ok && !hasNumbers {
			byNumber[n] = int32(i)
		}
	}

	if numbers == nil {
		if err := m.mapIndicesToClasses(exact, folded, byNumber); err != nil {
			return nil, nil, err
		}
	}

	for _, l := range m.Labels {
		n, isNumber := textfile.ParseIndex(l.Text)
		class, ok := exact[l.Text]
		numbered, hasIndex := byNumber[n]
		preferIndex := !ok || numbers != nil && hasNumbers
		if isNumber && hasIndex && preferIndex {
			class = numbered
			ok = true
		}

		if !ok && l.From.Labels != reading.ByFolders {
			class, ok = folded[textfile.Fold(l.Text)]
		}
		if !ok && m.DefinesClass(l) {
			return nil, nil, data.Errorf("open dataset %s: the label %q in %s is not among the classes", m.Dir, l.Text, l.FirstUse)
		} else if !ok {
			class = -1
		}
		classOfLabel = append(classOfLabel, class)
	}
	return classes, classOfLabel, nil
}

// adoptDistinctNames returns classes with the names that training has made distinct, since a later batch may have only one
// of the classes that share a name.
func (m *Labeler) adoptDistinctNames(classes []string, byNumber map[int]int32) []string {
	classes = slices.Clone(classes)
	for n, class := range byNumber {
		trained := m.Options.ClassOfNumber[n]
		if index, ok := strings.CutPrefix(trained, classes[class]+" ("); ok && naming.IsDigits(strings.TrimSuffix(index, ")")) {
			classes[class] = trained
		}
	}
	return classes
}

// distinguishClasses renames the classes that repeat a name, because a model needs a distinct one for each output.
func (m *Labeler) distinguishClasses(classes []string) []string {
	distinct := naming.DistinguishClasses(classes)
	if slices.Equal(distinct, classes) {
		return classes
	}

	var renamed []string
	for i, name := range distinct {
		if name != classes[i] {
			renamed = append(renamed, name)
		}
	}
	if !imagenet.IsStandardList(classes) { // it has two cranes
		m.Summary.AddWarning("classes that repeat a name stay separate, as %s; to merge classes, give their images the same label",
			plain.JoinTruncated(renamed, naming.MaxListedNames))
	}
	return distinct
}

// CheckExtraWords rejects a row with an extra word in a list without delimiters.
func (m *Labeler) CheckExtraWords() error {
	for _, l := range m.Labels {
		if !m.DefinesClass(l) || !reading.IsTable(l.From.Labels) {
			continue
		}
		first, _, spaced := strings.Cut(l.Text, " ")
		t, _ := m.OpenTable(l.From.Labels, l.From) // it has been read
		isUndelimited := t.Delimiter == tables.AfterImage
		split, _ := data.ParseSplit(l.Text[strings.LastIndexByte(l.Text, ' ')+1:])
		endsInSplit := spaced && split != "" && split != data.Train
		if endsInSplit && isUndelimited && m.AsksQuestions() {
			return data.Errorf("open dataset %s: the label %q in %s seems to end in a split, but the names have spaces; separate the columns with commas",
				m.Dir, l.Text, l.FirstUse)
		}

		id, ok := m.labelIDs[l.From][first]
		extendsCommonLabel := spaced && ok && m.Labels[id].Rows > 2
		if extendsCommonLabel && l.Rows == 1 && isUndelimited {
			return data.Errorf("open dataset %s: %s has an extra word after the label %s; if %q is a class, separate the columns with commas",
				m.Dir, l.FirstUse, first, l.Text)
		}
	}
	return nil
}

// checkLabels rejects a single word among indices, which indicates a malformed row. It adds a note
// to the summary if a few words make mostly numeric labels count as names.
func (m *Labeler) checkLabels(texts []string) error {
	var words []label
	rows := 0
	for _, l := range m.Labels {
		if !m.DefinesClass(l) || !reading.IsTable(l.From.Labels) {
			continue
		}
		if _, ok := textfile.ParseIndex(l.Text); !ok {
			words = append(words, l)
		}
		rows += l.Rows
	}

	hasSingleWord := len(words) == 1 && words[0].Rows == 1
	if hasSingleWord && len(texts) > 2 && rows > 2*len(texts) {
		return data.Errorf("open dataset %s: the label %q in %s is not a class index like all others", m.Dir, words[0].Text, words[0].FirstUse)
	}
	if len(words) > 0 && len(words) < len(texts)/2 {
		m.Summary.AddNote("labels are read as names, not indices, because %s is not an integer", words[0].Text)
	}
	return nil
}

// mapIndicesToClasses fills byNumber for a validation or test split that has numbers while the training
// labels are names. They refer to the description's classes.
func (m *Labeler) mapIndicesToClasses(exact, folded map[string]int32, byNumber map[int]int32) error {
	var texts []string
	for _, l := range m.Labels {
		if _, isClass := exact[l.Text]; !isClass && !m.DefinesClass(l) && l.From.Labels != reading.ByFolders {
			texts = append(texts, l.Text)
		}
	}
	numbers := naming.ParseIndices(texts)
	if numbers == nil || len(m.Description.Classes) == 0 {
		return nil
	}

	names, index, err := m.nameNumbers(m.Description.Classes, numbers)
	for n, i := range index {
		if class, ok := folded[textfile.Fold(names[i])]; ok {
			byNumber[n] = class
		}
	}
	return err
}

// areKnownNumbers reports whether there are numbers, and Options.ClassOfNumber names them all.
func (m *Labeler) areKnownNumbers(numbers []int) bool {
	return numbers != nil && !slices.ContainsFunc(numbers, func(n int) bool { return m.Options.ClassOfNumber[n] == "" })
}

func (m *Labeler) noteAssumedNames(numbers []int) {
	first := slices.Min(numbers)
	m.Summary.AssumedNames = fmt.Sprintf("numeric labels are named as in the training dataset: %d is %s", first, m.Options.ClassOfNumber[first])
	m.Summary.AddNote("%s", m.Summary.AssumedNames)
}
