package inventory

import (
	"maps"
	"os"
	"path"
	"slices"
	"strconv"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// This file handles splits that were exported separately, each with its own file of class names.

// SplitClassFileAdvice explains how to name the labels of one split.
const SplitClassFileAdvice = "save the numbers and names as classes.csv next to the table of labels"

// renumberSplits converts the numeric labels of each split that has its own class file to the numbers of the description's.
func (m *Labeler) renumberSplits() error {
	for _, s := range m.Description.Sources() {
		if err := m.nameSplitNumbers(s); err != nil {
			return err
		}

		hasOwnTable := reading.IsTable(s.Labels) && s.Labels != m.Description.Primary().Labels
		// A list of names in dataset.yaml applies to all splits of that dataset.
		mayHaveOwnNames := len(m.Description.Classes) == 1 || len(m.Description.Classes) > 1 && m.isValData(s)
		if (hasOwnTable || m.hasValDataFolders(s)) && mayHaveOwnNames {
			if err := m.renumberSplit(s); err != nil {
				return err
			}
		}
	}
	return nil
}

// nameSplitNumbers replaces the numeric labels of a table by their names in the class file next to it, if the primary table has names.
func (m *Labeler) nameSplitNumbers(s *reading.Source) error {
	primary := m.Description.Primary()
	numbers := m.listNumbers(s)
	areBothTables := reading.IsTable(s.Labels) && reading.IsTable(primary.Labels)
	hasOwnFile := len(m.Description.Classes) == 1 && m.isClassFileOf(s, m.Description.Classes[0])
	if !areBothTables || !hasOwnFile || numbers == nil || m.listNumbers(primary) != nil {
		return nil
	}
	isClass := newClassMatcher(slices.Values(m.listTexts(primary)))
	if slices.ContainsFunc(m.listTexts(s), isClass) || !m.AppliesRevision(reading.ResolvedColumns) {
		return nil
	}

	names, index, err := m.namesForIndices(numbers)
	if err != nil {
		return err
	}
	for i, l := range m.Labels {
		if n, _ := textfile.ParseIndex(l.Text); l.From == s {
			m.Labels[i].Text = names[index[n]]
		}
	}
	return nil
}

func (m *Labeler) isValData(s *reading.Source) bool {
	return m.Options.ValData != "" && s == m.Description.Splits[data.Val]
}

// hasValDataFolders reports whether s is --val-data, and is labelled by its class folders.
func (m *Labeler) hasValDataFolders(s *reading.Source) bool {
	return m.isValData(s) && s.Labels == reading.ByFolders
}

// readSharedClasses returns the description's class file. For a list of names, it returns dataset.yaml without its text.
func (m *Labeler) readSharedClasses() (*tables.Table, error) {
	if len(m.Description.Classes) > 1 {
		return &tables.Table{Name: naming.DescriptionFile, File: m.Path(naming.DescriptionFile)}, nil
	}
	return m.readClassFile(m.Description.Classes[0])
}

// parseSharedNames returns the names of the primary split's numbers. shared is the result of readSharedClasses.
func (m *Labeler) parseSharedNames(shared tables.Table) (map[int]string, error) {
	numbers := m.listNumbers(m.Description.Primary())
	if len(m.Description.Classes) > 1 {
		return tables.NumberLines(m.Description.Classes, numbers)
	}
	return shared.ParseClassNames(numbers)
}

func (m *Labeler) renumberSplit(s *reading.Source) error {
	primaryNumbers := m.listNumbers(m.Description.Primary())
	numbers := m.listNumbers(s)
	if primaryNumbers == nil || numbers == nil {
		return nil
	}

	shared, err := m.readSharedClasses()
	if err != nil {
		return err
	}
	own := m.findOwnClassFile(s, shared)
	if own == nil {
		if own, err = m.findUnusualSplitFile(s, shared); err != nil {
			return err
		}
	}
	if own == nil || !own.ResolvesColumns() {
		return nil
	}
	// dataset.yaml has replaced the class files of both splits, which agree with each other.
	if primary := m.findOwnClassFile(m.Description.Primary(), shared); primary != nil && primary.Text == own.Text {
		return nil
	}
	origin := locateLabels(s)

	sharedNames, err := m.parseSharedNames(*shared)
	if err != nil {
		return nil // namesForIndices reports it
	}
	ownNames, err := parseOwnNames(own, numbers, primaryNumbers)
	if err != nil {
		m.Summary.AddWarning("the labels in %s are named from %s, because %s cannot be used: %v", origin, shared.Name, own.Name, err)
		return nil
	}

	matches := map[int][]int{} // by own number
	for n, name := range ownNames {
		matches[n] = matchClassName(sharedNames, name, n)
	}
	isShared := func(n int) bool { return len(matches[n]) > 0 }
	if !slices.ContainsFunc(numbers, isShared) { // as in a translation
		m.Summary.AddWarning("%s has none of the names in %s, so the labels in %s are right only if both list the classes in the same order",
			shared.Name, own.Name, origin)
		return nil
	}

	m.MarkUsed(own)
	m.isValDataRenumbered = m.isValDataRenumbered || m.isValData(s)
	m.Summary.AddNote("the numbers in %s refer to %s", origin, own.Name)
	for i, l := range m.Labels {
		if l.From != s {
			continue
		}
		n, _ := textfile.ParseIndex(l.Text) // listNumbers has checked it
		if !isShared(n) {
			return data.Errorf("open dataset %s: the label %d in %s is %s in %s, but %s has no such class",
				m.Dir, n, l.FirstUse, ownNames[n], own.Name, shared.Name)
		}
		if len(matches[n]) > 1 {
			return data.Errorf("open dataset %s: the label %d in %s is %s in %s, but %s has several classes of that name; rename them",
				m.Dir, n, l.FirstUse, ownNames[n], own.Name, shared.Name)
		}
		m.Labels[i].Text = strconv.Itoa(matches[n][0])
	}
	return nil
}

// findUnusualSplitFile is findOwnClassFile for a file with any name.
func (m *Labeler) findUnusualSplitFile(s *reading.Source, shared *tables.Table) (*tables.Table, error) {
	primaryNumbers := m.listNumbers(m.Description.Primary())
	named, err := m.parseSharedNames(*shared)
	if err != nil || m.listLabelFolders(s)[0] == path.Dir(shared.Name) {
		return nil, nil // namesForIndices reports the error
	}

	named = normalizeNames(named)
	isClass := newClassMatcher(maps.Values(named))

	var files []string
	for _, name := range m.listClassFileCandidates(s, m.listLabelFolders(s), isClass) {
		t, err := m.ReadTable(name)
		if err == nil && t.Text == shared.Text {
			return nil, nil
		}
		// A file that the primary split has too is no sign of another numbering.
		twin, twinErr := m.ReadTable(path.Join(path.Dir(m.Description.Primary().Labels), path.Base(name)))
		if err != nil || twinErr != nil || twin.Text != t.Text {
			files = append(files, name)
		}
	}

	return m.findUnusualClassFile(classFileSearch{
		files: files, numbers: m.listNumbers(s), isClass: isClass, assumed: named, isForSplit: true,
		parse: func(t *tables.Table) (map[int]string, error) {
			return parseOwnNames(t, m.listNumbers(s), primaryNumbers)
		},
	})
}

// warnOfUnreadClassFile warns if the numeric labels of --val-data are named as in training, although a file there may contradict that.
func (m *Labeler) warnOfUnreadClassFile() {
	val := m.Description.Splits[data.Val]
	primary := m.Description.Primary()
	hasOwnNumbers := val != nil && m.isValData(val) && val.Embedded == nil && m.listNumbers(val) != nil
	hasNames := len(m.Description.Classes) > 0 || m.listNumbers(primary) == nil
	if !hasOwnNumbers || !hasNames || m.isValDataRenumbered {
		return
	}

	folder := val.Images[0]
	advice := "name the folders after their classes"
	if reading.IsTable(val.Labels) {
		folder = path.Dir(val.Labels)
		advice = SplitClassFileAdvice
	}
	var shared tables.Table
	if len(m.Description.Classes) == 1 {
		t, err := m.readSharedClasses()
		if err != nil {
			return // namesForIndices reports it
		}
		shared = *t
	}
	isDatasetFolder := folder == "." || reading.IsTable(primary.Labels) && folder == path.Dir(primary.Labels)
	if isDatasetFolder || shared.Name != "" && folder == path.Dir(shared.Name) {
		return
	}

	files := m.listPossibleClassFiles(val, folder)
	isCopy := func(name string) bool {
		t, err := m.ReadTable(name)
		return err == nil && t.Text == shared.Text
	}
	if len(files) > 0 && !slices.ContainsFunc(files, isCopy) {
		WarnOfValClassFile(&m.Summary, plain.JoinTruncated(files, maxNamedFiles), advice)
	}
}

// WarnOfValClassFile adds the warning that files were not read, although they may name the labels of --val-data.
func WarnOfValClassFile(s *dataset.Summary, files, advice string) {
	s.AddWarning("the numeric labels of --val-data are named as in training, but %s may name them differently: if so, %s", files, advice)
}

// maxNamedFiles limits the possible class files in a warning.
const maxNamedFiles = 3

// listPossibleClassFiles returns the unused files of s in folder and its direct subfolders that are not ruled out by their name.
func (m *Labeler) listPossibleClassFiles(s *reading.Source, folder string) []string {
	folders := []string{folder}
	entries, _ := os.ReadDir(m.Path(folder)) // the scan has reported errors
	for _, e := range entries {
		if e.IsDir() && !naming.IsSystemPath(e.Name()) {
			folders = append(folders, path.Join(folder, e.Name()))
		}
	}

	files := slices.DeleteFunc(m.listUnusedFiles(s, folders...), tables.IsUnrelatedToClasses)
	if name := path.Join(folder, naming.DescriptionFile); filetree.IsFile(m.Path(name)) && !m.Used[m.Path(name)] {
		files = slices.Insert(files, 0, name)
	}
	return files
}

// parseOwnNames reads the class file of a split. If the split lacks the first or last class, only the primary
// split's labels show whether they count from 0 or from 1.
func parseOwnNames(own *tables.Table, numbers, primaryNumbers []int) (map[int]string, error) {
	unparsed := *own // parsing selects a delimiter
	if slices.Min(primaryNumbers) == 0 && slices.Min(numbers) > 0 {
		names, err := own.ParseClassNames(append(slices.Clone(numbers), 0))
		if fromOne, otherErr := unparsed.ParseClassNames(numbers); err != nil && otherErr == nil && own.ResolvesColumns() {
			return fromOne, nil
		}
		return names, err
	}

	names, err := own.ParseClassNames(numbers)
	if err == nil {
		return names, nil
	}
	if names, otherErr := unparsed.ParseClassNames(slices.Concat(numbers, primaryNumbers)); otherErr == nil {
		return names, nil
	}
	return nil, err
}

// matchClassName returns the numbers of the classes that may be meant by name, which has the given number in another file.
func matchClassName(classes map[int]string, name string, number int) []int {
	if classes[number] == name {
		return []int{number}
	}

	var exact, folded []int
	for n, class := range classes {
		if class == name {
			exact = append(exact, n)
		}
		if foldName(class) == foldName(name) {
			folded = append(folded, n)
		}
	}
	if len(exact) > 0 {
		return exact
	}
	return folded
}

func foldName(name string) string { return textfile.Fold(naming.NormalizeName(name)) }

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
