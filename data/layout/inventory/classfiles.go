package inventory

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/textfile"
)

// This file finds class files that detection does not know by name, such as class_to_idx.json. They are recognized by
// their content, so the classes must be known from a model or from the training split.

const maxClassFileBytes = 4 << 20

// classFileName matches a name in lower case, without separators other than dots, that is meant for a class file.
var classFileName = regexp.MustCompile(`\.names$|^(` +
	`(class(es)?|labels?|category|categories|names?)(to|2)(ids?|idx|index)|` +
	`(ids?|idx|index)(to|2)(class(es)?|labels?|category|categories|names?)|` +
	`(class|label|category)(names|map|mapping|indices)|classes|categories|synsets)\.`)

// mappingFileName is like classFileName, for names that only confirm the content, because other files have them too.
var mappingFileName = regexp.MustCompile(`^(id)?(map|mapping|mappings|names)\.|^data\.ya?ml$`)

// decimalFraction matches a value of a table of metrics, whose row numbers would pass for class numbers.
var decimalFraction = regexp.MustCompile(`^\d+\.\d+$`)

// classFileSearch describes the numeric labels for which a class file is sought.
type classFileSearch struct {
	files   []string
	numbers []int
	isClass func(name string) bool
	assumed map[int]string // the names that apply without a file; if nil, a doubtful file is no question
	parse   func(*tables.Table) (map[int]string, error)

	outputs []string // the model's classes, if the numbers are otherwise matched to them by position

	isForSplit bool // the file would name only one split's labels, so it does not belong in dataset.yaml
}

// adoptClassFile sets the description's class file, if it has none although the numbers of a split stand for known classes.
func (m *Labeler) adoptClassFile() error {
	if m.Description.Classes != nil {
		return nil
	}

	primary := m.Description.Primary()
	isNumbered := func(s *reading.Source) bool {
		return (s == primary || reading.IsTable(s.Labels) || m.hasValDataFolders(s)) && m.listNumbers(s) != nil
	}
	i := slices.IndexFunc(m.Description.Sources(), isNumbered)
	if i < 0 {
		return nil
	}
	s := m.Description.Sources()[i]

	search := classFileSearch{numbers: m.listNumbers(s), isClass: m.Options.IsModelClass}
	search.parse = func(t *tables.Table) (map[int]string, error) { return t.ParseClassNames(search.numbers) }
	if s != primary {
		search.isClass = newClassMatcher(slices.Values(m.listTexts(primary)))
	} else if m.Options.ClassOfNumber != nil {
		search.isClass = newClassMatcher(maps.Values(m.Options.ClassOfNumber))
	}
	if search.isClass == nil && m.Options.ModelClasses != nil {
		search.isClass = newClassMatcher(slices.Values(m.Options.ModelClasses))
	} else if search.isClass == nil {
		return nil
	}
	if s == primary && m.areKnownNumbers(search.numbers) {
		search.assumed = m.Options.ClassOfNumber
	} else if s == primary {
		search.outputs = m.Options.ModelClasses
	}

	var folders []string
	if reading.IsTable(s.Labels) || s != primary {
		folders = m.listLabelFolders(s)
	}
	for _, p := range m.EnclosingFolders() {
		folders = append(folders, path.Clean(p.RelPath))
	}
	search.files = m.listClassFileCandidates(s, folders, search.isClass)

	t, err := m.findUnusualClassFile(search)
	if t != nil && t.ResolvesColumns() {
		m.Description.Classes = []string{t.Name}
	}
	return err
}

func newClassMatcher(classes iter.Seq[string]) func(name string) bool {
	known := map[string]bool{}
	for name := range classes {
		known[foldName(name)] = true
	}
	return func(name string) bool { return known[foldName(name)] }
}

// findUnusualClassFile returns the file that certainly names the labels, or nil. It asks about a file that may
// contradict the assumed names, and about files that contradict each other.
func (m *Labeler) findUnusualClassFile(s classFileSearch) (*tables.Table, error) {
	var found *tables.Table
	var foundNames map[int]string
	for _, name := range s.files {
		t, err := m.readClassFile(name)
		if err != nil {
			t = &tables.Table{Name: name} // such as a spreadsheet, which only its name describes
		}

		names, isCandidate := s.judgeFile(t)
		if isCandidate {
			m.MarkRelevant(t)
		}
		reordersOutputs := false
		if isCandidate && names == nil {
			names = s.parseReorderedOutputs(t)
			reordersOutputs = names != nil
		}

		isSurprising := func() bool { return reordersOutputs || !isNamedLikeClassFile(name) && !s.areExpectedNames(names) }

		switch {
		case !isCandidate:
		case names == nil && s.assumed != nil && !s.listsAssumedNames(t):
			advice := fmt.Sprintf("set classes in %s to a file of numbers and names", naming.DescriptionFile)
			if s.isForSplit {
				advice = SplitClassFileAdvice
			}
			reason := fmt.Sprintf("%s may name the numeric labels, but it does not clearly give each number a known class; if it names them, %s", name, advice)
			first := slices.Min(s.numbers)
			if err := m.askAboutClassFile(reason, m.ChooseIgnore(name, fmt.Sprintf("name them as in training: %d is %s", first, s.assumed[first]))); err != nil {
				return nil, err
			}
		case names == nil && s.mayCountFromOne(t):
			reason := fmt.Sprintf("%s may name the numeric labels, but without the label 0, its names may count from 0 or from 1; %v", name, tables.ErrFirstNumber)
			if err := m.askAboutClassFile(reason, m.ChooseIgnore(name, "it does not name them")); err != nil {
				return nil, err
			}
		case names == nil:
		case isSurprising() && !s.isPlainMapping(t):
			first := slices.Min(s.numbers)
			advice := fmt.Sprintf("write `classes: %s` in %s", name, naming.DescriptionFile)
			if s.isForSplit {
				advice = "rename it to classes" + path.Ext(name)
			}
			reason := fmt.Sprintf("%s may name the numeric labels, so that %d is %s; if it does, %s", name, first, names[first], advice)
			if err := m.askAboutClassFile(reason, m.ChooseIgnore(name, "it is another table")); err != nil {
				return nil, err
			}
		case found == nil:
			found = t
			foundNames = names
		case !s.areSameNames(names, foundNames):
			return nil, m.askAboutClassFile(fmt.Sprintf("%s and %s name the numeric labels differently", found.Name, name),
				m.ChooseIgnore(name, "use "+found.Name), m.ChooseIgnore(found.Name, "use "+name))
		}
	}
	return found, nil
}

// askAboutClassFile returns nil for the reading of an existing run.
func (m *Labeler) askAboutClassFile(reason string, alternatives ...reading.Alternative) error {
	if !m.AsksQuestions() || !m.AppliesRevision(reading.ResolvedColumns) {
		return nil
	}
	return m.AmbiguityError(reason, alternatives)
}

// listUnusedFiles returns the small files in folders of s that may have class names. Among many files, which are
// annotations, only those that are named like a class file count.
func (m *Labeler) listUnusedFiles(s *reading.Source, folders ...string) (names []string) {
	if m.Containers != nil || m.Summary.FromFile && !m.isValData(s) { // an index or dataset.yaml stands as it is
		return nil
	}

	for _, folder := range slices.Compact(slices.Sorted(slices.Values(folders))) {
		entries, _ := os.ReadDir(m.Path(folder)) // the scan has reported errors
		entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool {
			kind := naming.KindOf(e.Name())
			return e.IsDir() || kind != naming.TextFile && kind != naming.OtherFile
		})

		for _, e := range entries {
			name := path.Join(folder, e.Name())
			isAnnotation := len(entries) > tables.MaxTextFiles && !isNamedLikeClassFile(name)
			if isAnnotation || m.Used[m.Path(name)] || m.IsIgnored(name) || tables.IsDocument(name) {
				continue
			}
			if info, err := os.Stat(m.Path(name)); err == nil && info.Mode().IsRegular() && info.Size() > 0 && info.Size() <= maxClassFileBytes {
				names = append(names, name)
			}
		}
	}
	return names
}

func isNamedLikeClassFile(name string) bool { return classFileName.MatchString(simplifyFileName(name)) }

func simplifyFileName(name string) string {
	return strings.NewReplacer("_", "", "-", "", " ", "").Replace(strings.ToLower(path.Base(name)))
}

// judgeFile reports whether t may be a class file, and returns its names if it certainly is one.
func (s classFileSearch) judgeFile(t *tables.Table) (names map[int]string, isCandidate bool) {
	isNamed := isNamedLikeClassFile(t.Name)
	classes := map[string]bool{}
	var numbers []int
	for _, cell := range s.splitCells(t.Text) {
		if n, ok := textfile.ParseIndex(cell); ok {
			numbers = append(numbers, n)
		} else if naming.IsImageName(cell) || !isNamed && decimalFraction.MatchString(cell) {
			return nil, false
		} else if s.isClass(cell) {
			classes[cell] = true
		}
	}

	if len(classes) < 2 {
		return nil, isNamed
	}

	// Other numbers than the labels, as in a table of counts, make it something else.
	isNumbered := len(numbers) >= len(classes)
	slices.Sort(numbers)
	hasLabels := !slices.ContainsFunc(s.numbers, func(n int) bool {
		_, ok := slices.BinarySearch(numbers, n)
		return !ok
	})
	if isNumbered && !hasLabels && !isNamed {
		return nil, false
	}

	unparsed := *t // parsing selects a delimiter
	names, err := s.parse(&unparsed)
	isUnknown := func(n int) bool { return !s.isClass(naming.NormalizeName(names[n])) }
	isStray := func(n int) bool { return names[n] == "" }
	hasOnlyNumbering := isNumbered && !slices.ContainsFunc(numbers, isStray)
	isConfirmed := isNamed || hasOnlyNumbering || s.isPlainMapping(t)
	if err != nil || slices.ContainsFunc(s.numbers, isUnknown) || !isConfirmed {
		return nil, true
	}
	return names, true
}

// mayCountFromOne reports whether t is a class file with known classes, whose first number the labels leave open.
func (s classFileSearch) mayCountFromOne(t *tables.Table) bool {
	if s.assumed != nil || !isNamedLikeClassFile(t.Name) || !slices.ContainsFunc(s.splitCells(t.Text), s.isClass) {
		return false
	}
	unparsed := *t
	_, err := s.parse(&unparsed)
	return errors.Is(err, tables.ErrFirstNumber)
}

// isPlainMapping reports whether t is named like a mapping and has only one reading, unlike a table of old and new numbers.
func (s classFileSearch) isPlainMapping(t *tables.Table) bool {
	if !mappingFileName.MatchString(simplifyFileName(t.Name)) {
		return false
	}

	numbers := 0
	classes := 0
	for _, cell := range s.splitCells(t.Text) {
		if naming.IsDigits(cell) {
			numbers++
		} else if s.isClass(cell) {
			classes++
		}
	}
	return numbers == 0 || numbers == classes || t.ParseYOLONames() != nil
}

// splitCells returns the values in a list, a table, JSON or YAML. A space separates only a number or an image from the rest.
func (s classFileSearch) splitCells(text string) (cells []string) {
	isKey := func(word string) bool { return naming.IsDigits(word) || naming.IsImageName(word) }
	for _, cell := range strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune("\r\n\t,;:|=\"[]{}", r) }) {
		words := strings.Fields(strings.Trim(cell, " '-"))
		switch last := len(words) - 1; {
		case s.isClass(strings.Join(words, " ")): // such as "stage 1"
			cells = append(cells, strings.Join(words, " "))
		case last > 0 && isKey(words[0]):
			cells = append(cells, words[0], strings.Join(words[1:], " "))
		case last > 0 && isKey(words[last]):
			cells = append(cells, strings.Join(words[:last], " "), words[last])
		default:
			cells = append(cells, strings.Join(words, " "))
		}
	}
	return cells
}

// listsAssumedNames reports whether t, a doubtful file, changes nothing if it is a class file.
func (s classFileSearch) listsAssumedNames(t *tables.Table) bool {
	if t.Text == "" {
		return false
	}
	unparsed := *t
	names, err := unparsed.ParseClassNames(slices.Sorted(maps.Keys(s.assumed)))
	return err == nil && s.areSameNames(normalizeNames(names), s.assumed)
}

// parseReorderedOutputs returns the names in t if it lists the model's classes in another order, or else nil.
func (s classFileSearch) parseReorderedOutputs(t *tables.Table) map[int]string {
	if s.outputs == nil || t.Text == "" {
		return nil
	}
	unparsed := *t
	names, err := s.parse(&unparsed)
	if err != nil || len(names) != len(s.outputs) {
		return nil
	}

	names = normalizeNames(names)
	isOutput := newClassMatcher(slices.Values(s.outputs))
	hasOtherClass := slices.ContainsFunc(s.numbers, func(n int) bool { return !isOutput(names[n]) })
	if hasOtherClass || s.areSameNames(names, maps.Collect(slices.All(s.outputs))) {
		return nil
	}
	return names
}

// areExpectedNames reports whether names are the assumed ones or, without those, in the order of class folders.
func (s classFileSearch) areExpectedNames(names map[int]string) bool {
	if s.assumed != nil {
		return s.areSameNames(names, s.assumed)
	}
	numbers := slices.Sorted(maps.Keys(names))
	return slices.IsSortedFunc(numbers, func(a, b int) int { return strings.Compare(names[a], names[b]) })
}

func (s classFileSearch) areSameNames(a, b map[int]string) bool {
	return !slices.ContainsFunc(s.numbers, func(n int) bool { return foldName(a[n]) != foldName(b[n]) })
}
