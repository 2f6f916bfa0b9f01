package inventory

import (
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"unicode"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/lists"
	"mp/internal/textfile"
)

// This file gives names to numeric labels.

const maxClassFileBytes = 4 << 20

// nameNumbers returns the class names for numeric labels, and each number's position among them. classes is a file or a list.
func (m *Labeler) nameNumbers(classes []string, numbers []int) (names []string, index map[int]int32, err error) {
	origin := naming.DescriptionFile
	list := tables.ClassList{Lines: classes}
	if len(classes) == 1 {
		t, err := m.ReadTable(classes[0])
		if err != nil {
			return nil, nil, err
		}
		m.MarkUsed(t)
		m.Summary.AddNote("class names are from %s", t.Name)
		origin = t.File
		if list, err = t.ParseClassList(); err != nil {
			return nil, nil, data.Errorf("read class names %s: %w", origin, err)
		}
	}

	named, err := list.NameNumbers(m.completeNumbers(list, numbers), m.DeclaresClasses || slices.Equal(list.Lines, m.Options.ModelClasses))
	if err != nil {
		var alternatives []reading.Alternative
		if len(classes) == 1 && !m.DeclaresClasses {
			alternatives = append(alternatives, reading.ChooseKey("classes", classes, "its lines count from 0"), m.ChooseIgnore(classes[0], "it does not name the labels"))
		}
		return nil, nil, m.AmbiguityError(fmt.Sprintf("%s does not name the numeric labels: %v", filetree.RelativePath(m.Dir, origin), err), alternatives)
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

// completeNumbers adds the numbers of the training dataset to those of a few classes, if the list has a line for each.
func (m *Labeler) completeNumbers(list tables.ClassList, numbers []int) []int {
	trained := slices.Compact(slices.Sorted(slices.Values(m.listNumbers(m.Description.Primary()))))
	if len(trained) == len(list.Lines) && !slices.ContainsFunc(numbers, func(n int) bool { return !slices.Contains(trained, n) }) {
		return trained
	}

	known := slices.Sorted(maps.Keys(m.Options.ClassOfNumber))
	names := lists.Map(known, func(n int) string { return m.Options.ClassOfNumber[n] })
	if m.areKnownNumbers(numbers) && slices.Equal(names, naming.DistinguishClasses(lists.Map(list.Lines, naming.NormalizeName))) {
		return known
	}
	return numbers
}

// nameNumbersOfSplits replaces the numeric labels of each split that has its own class file with their names.
func (m *Labeler) nameNumbersOfSplits() error {
	for _, s := range m.Description.Sources() {
		numbers := m.listNumbers(s)
		if s.ClassFile == "" || numbers == nil {
			continue
		}
		names, index, err := m.nameNumbers([]string{s.ClassFile}, numbers)
		if err != nil {
			return err
		}
		names = naming.DistinguishClasses(names)
		for i, l := range m.Labels {
			if n, _ := textfile.ParseIndex(l.Text); l.From == s {
				m.Labels[i].Text = names[index[n]]
			}
		}
	}
	return nil
}

// listNumbers returns the labels of s, or nil unless all are numbers.
func (m *Labeler) listNumbers(s *reading.Source) []int { return naming.ParseIndices(m.listTexts(s)) }

func (m *Labeler) listTexts(s *reading.Source) (texts []string) {
	for _, l := range m.Labels {
		if l.From == s {
			texts = append(texts, l.Text)
		}
	}
	return texts
}

// checkForClassFiles stops if numbers would get the names that a model or the training split has for them,
// although an unused file next to them may number these classes differently.
func (m *Labeler) checkForClassFiles() error {
	primary := m.Description.Primary()
	assumed := m.Options.ClassOfNumber
	if assumed == nil {
		assumed = maps.Collect(slices.All(m.Options.ModelClasses))
	}
	if numbers := m.listNumbers(primary); m.Description.Classes != nil && numbers != nil {
		return m.checkOtherSplits(numbers)
	} else if numbers == nil || m.Options.IsRecorded {
		return nil
	}

	name := m.findRivalClassFile(append(m.listPossibleClassFiles(primary, true), m.OtherFiles...), assumed)
	if name == "" {
		return nil
	}
	return m.AmbiguityError(name+" may name the numeric labels", []reading.Alternative{
		reading.ChooseKey("classes", []string{name}, "it does"), m.ChooseIgnore(name, "name them as the model does"),
	})
}

// checkOtherSplits is checkForClassFiles for the files that only another split has. numbers are the training labels.
func (m *Labeler) checkOtherSplits(numbers []int) error {
	for split, s := range m.Description.Splits {
		isValData := split == data.Val && m.Options.ValData != "" && !m.Options.IsRecorded
		if s == m.Description.Primary() || m.listNumbers(s) == nil || !isValData && !m.AsksQuestions() {
			continue
		}

		notes := m.Summary.Notes
		names, index, err := m.nameNumbers(m.Description.Classes, numbers)
		m.Summary.Notes = notes
		if err != nil {
			return err
		}
		assumed := map[int]string{}
		for n, i := range index {
			assumed[n] = names[i]
		}

		shared := m.ListFilesAround(m.Description.Primary())
		files := slices.DeleteFunc(m.listPossibleClassFiles(s, isValData), func(name string) bool { return slices.Contains(shared, name) })
		if name := m.findRivalClassFile(files, assumed); name != "" {
			reason := fmt.Sprintf("%s may name the numeric labels of the %s split; if it does, save it there as classes.txt or classes.csv", name, split)
			return m.AmbiguityError(reason, []reading.Alternative{m.ChooseIgnore(name, "name them as in training")})
		}
	}
	return nil
}

// listPossibleClassFiles returns the files around the labels of s and, if isWhole is set, those in its folders.
func (m *Labeler) listPossibleClassFiles(s *reading.Source, isWhole bool) []string {
	files := m.ListFilesAround(s)
	for _, p := range m.Nodes[s] {
		if isWhole && s.Embedded == nil {
			files = append(files, m.ListTextFiles(p)...)
		}
	}
	return files
}

// findRivalClassFile returns an unused one of files that mentions two of the assumed classes, and does
// not clearly give them the assumed numbers. It returns "" if there is none.
func (m *Labeler) findRivalClassFile(files []string, assumed map[int]string) string {
	if naming.ParseIndices(slices.Collect(maps.Values(assumed))) != nil {
		return ""
	}
	for _, name := range files {
		info, err := os.Stat(m.Path(name))
		if err != nil || info.Size() > maxClassFileBytes || m.Used[m.Path(name)] || m.isEmbeddedDescription(name) {
			continue
		}
		t, err := m.ReadTable(name)
		switch {
		case err != nil || !mentionsClasses(t.Text, assumed):
		case !hasNumbering(t, assumed):
			return name
		case tables.IsClassFile(name): // the nearest one decides
			return ""
		}
	}
	return ""
}

func mentionsClasses(text string, classes map[int]string) bool {
	spell := func(text string) string {
		words := strings.FieldsFunc(textfile.Fold(text), func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
		return " " + strings.Join(words, " ") + " "
	}
	if slices.ContainsFunc(strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t\n,;\"", r) }), naming.IsImageName) {
		return false // a table of images
	}

	text = spell(text)
	mentioned := 0
	for _, name := range classes {
		if mentioned < 2 && strings.Contains(text, spell(name)) {
			mentioned++
		}
	}
	return mentioned == 2
}

func hasNumbering(t *tables.Table, assumed map[int]string) bool {
	list, err := t.ParseClassList()
	if err != nil {
		return false
	}
	named, _ := list.NameNumbers(slices.Collect(maps.Keys(assumed)), false) // nil after an error
	return maps.EqualFunc(named, assumed, func(a, b string) bool { return naming.NormalizeName(a) == b })
}

// SuggestClassFiles returns the sources of names for a split whose labels are numbers, while those of the training split are not.
func (m *Labeler) SuggestClassFiles(split data.Split) (alternatives []reading.Alternative) {
	s := m.Description.Splits[split]
	names := slices.Sorted(slices.Values(m.listTexts(m.Description.Primary())))
	if s == nil || len(names) < 2 || m.listNumbers(s) == nil || naming.ParseIndices(names) != nil {
		return nil
	}
	if name := m.findRivalClassFile(m.ListFilesAround(s), maps.Collect(slices.All(names))); name != "" {
		alternatives = append(alternatives, reading.ChooseKey("classes", []string{name}, name+" names the numbers"))
	}
	return append(alternatives, reading.ChooseKey("classes", names, "the numbers follow the sorted names, as in torchvision"))
}

// isEmbeddedDescription reports whether a file is the dataset.yaml by which the validation images were opened.
func (m *Labeler) isEmbeddedDescription(name string) bool {
	val := m.Description.Splits[data.Val]
	return val != nil && val.Embedded != nil && path.Base(name) == naming.DescriptionFile
}
