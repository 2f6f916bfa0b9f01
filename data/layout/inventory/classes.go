package inventory

import (
	"errors"
	"fmt"
	"maps"
	"path"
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

	if err := m.adoptClassFile(); err != nil {
		return nil, nil, err
	}
	if err := m.renumberSplits(); err != nil {
		return nil, nil, err
	}
	m.warnOfUnreadClassFile()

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
		if classes, byNumber, err = m.namesForIndices(numbers); err != nil {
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
		if first > 0 && !m.AppliesRevision(reading.LabelsFromOne) {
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
		if err := m.mapIndicesToClasses(classes, exact, folded, byNumber); err != nil {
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
	if slices.Equal(distinct, classes) || !m.AppliesRevision(reading.ResolvedColumns) {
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
		isUndelimited := m.Tables[[3]string{l.From.Labels, l.From.Delimiter, l.From.IDs}].Delimiter == tables.AfterImage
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

// mapIndicesToClasses fills byNumber for a validation or test table that uses indices while the
// training labels are names. The indices refer to the file of class names or else, if they start at
// 0, to the classes in order.
func (m *Labeler) mapIndicesToClasses(classes []string, exact, folded map[string]int32, byNumber map[int]int32) error {
	numbers := m.foreignIndices(exact)
	if numbers == nil || len(m.Description.Classes) == 0 {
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

// foreignIndices returns the labels of other splits' tables, containers and named folders that are not among the
// classes, as numbers. It returns nil unless all are numbers.
func (m *Labeler) foreignIndices(classes map[string]int32) []int {
	var texts []string
	for _, l := range m.Labels {
		_, named := classes[l.Text]
		isForeign := reading.IsTable(l.From.Labels) || l.From.Embedded != nil && l.From.Embedded.Split == ""
		isNamedByFile := m.hasValDataFolders(l.From) && len(m.Description.Classes) == 1 && m.isClassFileOf(l.From, m.Description.Classes[0])
		if !m.DefinesClass(l) && (isForeign || isNamedByFile) && !named {
			texts = append(texts, l.Text)
		}
	}
	return naming.ParseIndices(texts)
}

// mapIndicesInOrder fills an empty byNumber with the positions of the classes, if numbers start at 0
// and fit.
func (m *Labeler) mapIndicesInOrder(numbers []int, classes []string, byNumber map[int]int32) {
	if numbers == nil || slices.Min(numbers) != 0 || slices.Max(numbers) >= len(classes) || len(byNumber) > 0 {
		return
	}
	for i := range classes {
		byNumber[i] = int32(i)
	}
	m.Summary.AddNote("numeric labels are read as indices into the training classes, as in torchvision: 0 is %s", classes[0])
}

// namesForIndices returns the class names that the description gives to numeric labels, and each
// number's position among them. If it reads a file of class names, it notes that in the summary.
func (m *Labeler) namesForIndices(numbers []int) (names []string, index map[int]int32, err error) {
	origin := naming.DescriptionFile
	var named map[int]string
	if len(m.Description.Classes) > 1 {
		named, err = tables.NumberLines(m.Description.Classes, numbers)
	} else {
		var t *tables.Table
		if t, err = m.readClassFile(m.Description.Classes[0]); err != nil {
			return nil, nil, err
		}
		m.MarkUsed(t)
		m.Summary.AddNote("class names are from %s", t.Name)
		origin = t.File
		named, err = m.parseClassFile(t, numbers)
		m.NoteDoubtfulTitle(t)
	}
	if errors.Is(err, tables.ErrFirstNumber) && len(m.Description.Classes) > 1 {
		return nil, nil, data.Errorf("read class names %s: %w, in a file such as classes.txt, and set classes to that file", origin, err)
	} else if err != nil {
		return nil, nil, data.Errorf("read class names %s: %w", origin, err)
	}

	index = map[int]int32{}
	for i, n := range slices.Sorted(maps.Keys(named)) {
		name := naming.NormalizeName(named[n])
		if strings.HasPrefix(path.Base(origin), "categories") && strings.HasPrefix(name, "/") { // the format of Places
			name = naming.ClassName(name)
		}
		names = append(names, name)
		index[n] = int32(i)
	}
	return names, index, nil
}

// parseClassFile returns the names in t by number. The labels of a few classes may leave open whether its
// lines count from 0 or from 1. Options.ClassOfNumber then decides, if it has the same names.
func (m *Labeler) parseClassFile(t *tables.Table, numbers []int) (map[int]string, error) {
	named, err := t.ParseClassNames(numbers)
	known := m.Options.ClassOfNumber
	if err == nil || !m.areKnownNumbers(numbers) {
		return named, err
	}

	named, _ = t.ParseClassNames(slices.Sorted(maps.Keys(known))) // the first error describes the dataset's labels
	if !maps.Equal(normalizeNames(named), known) {
		return nil, err
	}
	m.noteAssumedNames(numbers)
	return named, nil
}

// normalizeNames returns the names in a class file as a model has them.
func normalizeNames(named map[int]string) map[int]string {
	numbers := slices.Sorted(maps.Keys(named))
	var names []string
	for _, n := range numbers {
		names = append(names, naming.NormalizeName(named[n]))
	}

	normalized := map[int]string{}
	for i, name := range naming.DistinguishClasses(names) {
		normalized[numbers[i]] = name
	}
	return normalized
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

func (m *Labeler) readClassFile(name string) (*tables.Table, error) {
	t, err := m.ReadTable(name)
	if columns := m.Description.Primary().LabelColumn; err == nil && len(columns) == 1 && !naming.IsDigits(columns[0]) {
		t.LabelTitle = columns[0]
	}
	return t, err
}
