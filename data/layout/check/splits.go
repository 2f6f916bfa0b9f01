package check

import (
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/textfile"
)

// maySplit reports whether p could assign splits that the user has not decided on.
func (c *checker) maySplit(p *profile) bool {
	hasChosenColumn := c.Overrides.SplitColumn != "" && p.Kind == inventory.ColumnKind
	isOverruledTable := reading.IsTable(c.Overrides.Labels) && c.hasValSplit && p.Tables != nil && !p.InDescription
	isDecided := c.Overrides.SplitColumn == reading.None || hasChosenColumn || isOverruledTable
	return p.hasNoRole() && !isDecided && p.Name != reading.ExtensionField && len(p.values) <= 2*dataset.MaxFewValues
}

// findSplitNames matches a field whose values mark training images as validation or test images.
func (c *checker) findSplitNames(p *profile) *dataset.Question {
	// File names keep their original split when a dataset is divided anew.
	mayBeOriginalSplit := p.Kind == inventory.NameKind && c.hasVal
	if !c.maySplit(p) || mayBeOriginalSplit || p.equalsLabel() {
		return nil
	}

	splitOf := func(v *valueStats) data.Split {
		if p.Kind == inventory.ListKind {
			return naming.GuessSplit(p.Title)
		}
		return naming.GuessSplit(v.value)
	}
	namesTraining := p.countImages(func(v *valueStats) bool { return splitOf(v) == data.Train }) > 0
	isMisplaced := func(v *valueStats) bool {
		split := splitOf(v)
		isReplaced := split == data.Val && c.Options.ValData != ""
		// Alone, "valid" or "test tube" may mean something else.
		named, rest := naming.SplitFromName(v.value)
		isPlainName := named != "" && rest == "" && (p.Kind == inventory.FolderKind || !naming.HasWord(v.value, "valid", "dev"))
		isClear := namesTraining || p.Kind == inventory.ListKind || isPlainName
		return split != "" && split != data.Train && isClear && !isReplaced && v.splits[data.Train] > 0
	}

	// The other values may have any names, as in train, query and gallery.
	isTraining := func(v *valueStats) bool {
		split, isCommon := data.ParseSplit(v.value)
		return isCommon && split == data.Train
	}
	setsTrainingApart := !c.hasVal && c.Options.ValData == "" && p.Kind != inventory.NameKind && len(p.values) > 1 && len(p.values) <= 4 &&
		p.countImages(isTraining) > 0 && !p.followsFromLabel() && !c.classes["train"]

	if p.countImages(isMisplaced) == 0 && !setsTrainingApart && !c.namesCohorts(p) {
		return nil
	}

	const finding = "looks like a split, but its validation or test images would be trained on"
	if p.Kind == inventory.ListKind {
		return c.ask(p, finding, []reading.Alternative{dataset.ChooseSplits(p.Name, map[string]string{inventory.ListedValue: string(splitOf(nil))})})
	}
	return c.ask(p, finding, dataset.SuggestSplits(p.Name, p.names(), nil), reading.LabelRole, reading.GroupRole)
}

// namesCohorts reports whether p divides the training images into a development and an external cohort.
func (c *checker) namesCohorts(p *profile) bool {
	isDevelopment := func(v *valueStats) bool {
		isInternal := naming.HasWord(v.value, "internal") && naming.HasWord(p.Title, "cohort", "dataset", "set") // otherwise a view or a location
		return isInternal || naming.HasMatchingWord(v.value, naming.DevelopmentCohort)
	}
	isExternal := func(v *valueStats) bool {
		split := naming.GuessSplit(v.value)
		return v.splits[data.Train] > 0 && (naming.HasMatchingWord(v.value, naming.ExternalCohort) || split == data.Val || split == data.Test)
	}
	return len(p.values) > 1 && p.countImages(isDevelopment) > 0 && p.countImages(isExternal) > 0
}

// findSplitsInClassNames matches class folders such as cat_train and cat_test.
func (c *checker) findSplitsInClassNames(p *profile) *dataset.Question {
	a, ok := dataset.SuggestSplitsInNames(p.ClassFolders)
	if !ok || c.Overrides.SplitColumn != "" {
		return nil
	}
	reason := fmt.Sprintf("the folders %s and %s would be classes, but their names also have a split", p.ClassFolders[0].RelPath, p.ClassFolders[1].RelPath)
	return &dataset.Question{Reason: reason, Alternatives: []reading.Alternative{a, c.ChooseIgnore(p.Name, "they are classes")}}
}

// findSplitTitle matches a column that is titled like a split, and whose values divide the
// training images.
func (c *checker) findSplitTitle(p *profile) *dataset.Question {
	if !c.maySplit(p) || p.Kind != inventory.ColumnKind || p.equalsLabel() {
		return nil
	}

	dividesTraining := len(slices.DeleteFunc(slices.Clone(p.values), func(v *valueStats) bool { return v.splits[data.Train] == 0 })) > 1
	if !dividesTraining || p.isCoarserLabel() {
		return nil
	}

	const finding = "looks like a split, but all of its images would be trained on"
	if mapping := mapBooleanSplit(p); mapping != nil {
		return c.ask(p, finding, []reading.Alternative{dataset.ChooseSplits(p.Name, mapping)}, reading.LabelRole)
	}

	words := naming.SplitWords(p.Title)
	areCodes := !slices.ContainsFunc(p.values, func(v *valueStats) bool { return len(v.value) > 2 })
	isSet := naming.HasWord(p.Title, "set", "subset") && !c.hasVal
	isVague := len(words) == 1 && naming.VagueSplitWord.MatchString(words[0]) && words[0] != "stage" && (areCodes || isSet) && len(p.values) <= 3
	isSpareFold := c.hasVal && strings.Contains(p.Title, "fold")
	isTitledLikeSplit := isVague || slices.ContainsFunc(words, naming.SplitWord.MatchString) || naming.HasWord(p.Title, "traintest")
	if isSpareFold || !isTitledLikeSplit {
		return nil
	}
	return c.ask(p, finding, dataset.SuggestSplits(p.Name, p.names(), nil), reading.GroupRole)
}

// isCoarserLabel reports whether p groups the classes. As a split, it would leave the validation classes
// without training images.
func (p *profile) isCoarserLabel() bool {
	const minRepeats = 12 // fewer images may agree with the first of their class by chance
	repeats := 0
	for _, v := range p.values {
		for _, images := range v.labels {
			repeats += images - 1
		}
	}
	return repeats >= minRepeats && p.followsFromLabel() && !slices.ContainsFunc(p.names(), tables.IsMissing)
}

// mapBooleanSplit returns the split of each value of a column such as in_test_set, or nil for any
// other column.
func mapBooleanSplit(p *profile) map[string]string {
	words := slices.DeleteFunc(naming.SplitWords(p.Title), naming.FillerWord.MatchString)
	split, _ := data.ParseSplit(strings.Join(words, ""))
	if split == "" {
		return nil
	}

	mapping := map[string]string{}
	for _, v := range p.values {
		yes, ok := tables.ParseBool(v.value)
		if mark := strings.ToLower(v.value); len(mark) == 1 && strings.Contains("ytxnf", mark) { // as in spreadsheets
			yes = strings.Contains("ytx", mark)
			ok = true
		}
		if !ok && v.value != "" {
			return nil
		}
		mapping[v.value] = string(tables.ParseSplitValue(fmt.Sprint(yes), "is_"+string(split), nil))
	}
	return mapping
}

// findExclusionList matches a list or a Boolean column that is named as if its images were not to
// be used.
func (c *checker) findExclusionList(p *profile) *dataset.Question {
	words := slices.DeleteFunc(naming.SplitWords(p.Title), func(w string) bool {
		return naming.FillerWord.MatchString(w) || naming.HasWord(w, "list", "images", "files", "to")
	})
	if p.Role != "" || p.equalsLabel() || len(words) != 1 || !naming.ExclusionWord.MatchString(words[0]) {
		return nil
	}

	for _, v := range p.values {
		if yes, _ := tables.ParseBool(v.value); yes || p.Kind == inventory.ListKind {
			leaveOut := c.ChooseFilter(reading.Clause{Field: p.Name, Values: []string{v.value}, Excludes: true}, "leave them out")
			return c.ask(p, "seems to mark images that should not be used", []reading.Alternative{leaveOut})
		}
	}
	return nil
}

// findDiscardedImages matches subfolders or cells such as "excluded", and a Boolean column such as usable.
func (c *checker) findDiscardedImages(p *profile) *dataset.Question {
	isFolderOrColumn := p.Kind == inventory.FolderKind || p.Kind == inventory.ColumnKind
	if p.Role != "" || !isFolderOrColumn || p.equalsLabel() {
		return nil
	}

	for _, v := range p.values[:min(len(p.values), dataset.MaxFewValues)] {
		yes, isBoolean := tables.ParseBool(v.value)
		isDeselected := isBoolean && !yes && len(p.values) > 1 && naming.InclusionTitle.MatchString(p.Title)
		isPart := len(p.values) > 1 || p.Kind == inventory.FolderKind && v.images < c.inTrain
		words := strings.Join(naming.SplitWords(v.value), " ")
		// In class folders, these may be varieties of a class such as waste.
		isSetAside := p.Kind == inventory.FolderKind && reading.IsTable(c.Description.Primary().Labels) && !c.classes[textfile.Fold(v.value)] &&
			(words == "rejected" || words == "trash")
		if isDeselected || isPart && (naming.DiscardedName.MatchString(words) || isSetAside) {
			leaveOut := c.ChooseFilter(reading.Clause{Field: p.Name, Values: []string{v.value}, Excludes: true}, "leave them out")
			return c.ask(p, "seems to mark images that should not be used", []reading.Alternative{leaveOut})
		}
	}
	return nil
}
