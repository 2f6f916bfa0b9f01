package check

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// mayLabel reports whether p could provide labels that the user has not decided on.
func (c *checker) mayLabel(p *profile) bool {
	o := c.Overrides
	onlyTableIsDecided := p.InDescription && slices.ContainsFunc(p.Tables, func(t *tables.Table) bool { return t.Name == o.Labels })
	hasChosenLabels := o.Labels != "" && !onlyTableIsDecided
	isDecided := o.LabelColumn != nil || hasChosenLabels || c.Summary.FromFile
	return p.hasNoRole() && !isDecided && c.canLabel(p)
}

// askForLabel returns the question whether p or the present source provides the labels.
func (c *checker) askForLabel(p *profile, finding string) *dataset.Question {
	present := c.Description.Primary()
	names := map[string]bool{}
	for _, l := range c.Labels {
		if c.DefinesClass(l) {
			names[l.Text] = true
		}
	}
	meaning := dataset.DescribeClasses(slices.Collect(maps.Keys(names)))

	var likely []reading.Alternative
	switch {
	case present.LabelColumn != nil:
		likely = append(likely, reading.Choose("label-column", strings.Join(present.LabelColumn, ","), meaning))
	case present.Labels == reading.ByFolders:
		likely = append(likely, reading.Choose("labels", reading.ByFolders, meaning))
	case present.Labels == reading.Embedded && len(c.Containers.Labels) == 1 && slices.Contains(c.Containers.Columns(), c.Containers.Labels[0]):
		likely = append(likely, reading.Choose("label-column", c.Containers.Labels[0], meaning))
	}
	if p.Kind == inventory.FolderKind && c.isDeepestLevel(p) && p.countAll() < c.Tree.Top.Total { // parent would label the others too
		likely = append(likely, reading.Choose("labels", p.Name, dataset.DescribeClasses(p.names())))
	}

	likely = append(likely, c.chooseAsLabel(p))
	if p.Kind == inventory.ColumnKind {
		return c.ask(p, finding, likely, reading.GroupRole, reading.FilterRole)
	}
	return c.ask(p, finding, likely, reading.GroupRole)
}

// findEmptyLabel matches an empty column that may have been meant as the labels, while nothing but
// its position recommends the column that is used instead.
func (c *checker) findEmptyLabel(p *profile) *dataset.Question {
	present := c.Description.Primary()
	isEmpty := p.countImages(func(v *valueStats) bool { return !tables.IsMissing(v.value) }) == 0
	if !c.mayLabel(p) || !isEmpty || p.Tables == nil || p.Title == "" || naming.HasMatchingWord(p.Title, naming.CommentWord) {
		return nil
	}

	reason := fmt.Sprintf("the column %s of %s is empty; fill it in if it is meant to have the labels", p.Name, p.Tables[0].Name)
	switch {
	case p.InDescription && present.Rules[reading.LabelRole] == reading.OnlyColumnRule:
		return &dataset.Question{Reason: reason, Alternatives: []reading.Alternative{reading.Choose("label-column", present.LabelColumn[0], "take the labels from this column instead")}}
	case present.Labels == reading.ByFolders && naming.HasMatchingWord(p.Title, naming.LabelWord) && (c.areClassesMetadata() || c.areFoldersCodes()):
		return &dataset.Question{Reason: reason, Alternatives: []reading.Alternative{reading.Choose("labels", reading.ByFolders, "take the labels from the folders instead")}}
	}
	return nil
}

// findMetadataLabel matches a label column that is titled like the origin of the images, and was
// chosen only because the table has no other.
func (c *checker) findMetadataLabel(p *profile) *dataset.Question {
	if p.Role != reading.LabelRole || p.Rule != reading.OnlyColumnRule || !naming.OriginTitle.MatchString(p.Title) || c.Summary.FromFile {
		return nil
	}
	reason := p.describe() + " would be the labels, since the table has no other; add a column `label` if it is not"
	return &dataset.Question{Reason: reason, Alternatives: []reading.Alternative{reading.Choose("label-column", p.Name, dataset.DescribeClasses(p.names()))}}
}

// findContradiction matches a field whose values are the names of the classes, but not those of
// the same images.
func (c *checker) findContradiction(p *profile) *dataset.Question {
	if !c.mayLabel(p) || len(p.values) < 2 {
		return nil
	}

	agreeing := 0
	for _, v := range p.values {
		agreeing += v.labels[v.value]
	}
	foldersAgree := p.Kind == inventory.FolderKind && reading.IsTable(c.Description.Primary().Labels) && 5*agreeing > 3*p.images
	isClass := func(v *valueStats) bool {
		_, isNumber := textfile.ParseIndex(strings.TrimPrefix(v.value, "-"))
		_, isBoolean := tables.ParseBool(v.value)
		// Short codes equal a class by coincidence, unless they mostly name their own.
		isWord := !isNumber && (!isBoolean || p.Kind == inventory.FolderKind) && len(v.value) > 1
		isDistinctive := isWord || foldersAgree
		return isDistinctive && c.classes[textfile.Fold(v.value)]
	}

	named := p.countImages(isClass)
	conflicts := 0
	for _, v := range p.values {
		for label, n := range v.labels {
			isPartOfLabel := p.Kind == inventory.NameKind && strings.Contains(textfile.Fold(label), textfile.Fold(v.value)) // apple in apple_pie_3.jpg
			if isClass(v) && !isPartOfLabel && textfile.Fold(label) != textfile.Fold(v.value) {
				conflicts += n
			}
		}
	}

	// Images that were moved to the right class keep their names.
	areCorrections := p.Kind == inventory.NameKind && 10*conflicts < named
	if conflicts == 0 || areCorrections || 2*named < p.countImages(func(v *valueStats) bool { return !tables.IsMissing(v.value) }) {
		return nil
	}
	return c.askForLabel(p, fmt.Sprintf("contradicts the labels of %.0f%% of its images", max(1, 100*float64(conflicts)/float64(named))))
}

// findRivalColumn matches a column that is neither the labels nor a coarser version of them, but is
// titled like labels, is a better source than the folders, or is another version of the labels.
func (c *checker) findRivalColumn(p *profile) *dataset.Question {
	isTitledLikeLabels := naming.HasMatchingWord(p.Title, naming.LabelWord) && !naming.HasMatchingWord(p.Title, naming.LabelDetailWord)
	if !c.mayLabel(p) || p.Kind != inventory.ColumnKind || !p.isCategorical() || p.equalsLabel() {
		return nil
	}

	usesFolders := c.Description.Primary().Labels == reading.ByFolders
	isKeyedByFolders := p.Joined != nil && p.Joined.Key.IsClassFolder
	foldersAreGroups := usesFolders &&
		(c.areClassesMetadata() || isKeyedByFolders || c.areFoldersGroupValues() || isTitledLikeLabels && c.areFoldersIdentifiers())
	mayBeLabels := !naming.IsMetadataTitle(p.Title) && !tables.FlagTitle.MatchString(p.Title)
	outranksGroups := foldersAreGroups && !naming.IsMetadataTitle(p.Title)
	outranksCodes := mayBeLabels && p.Tables != nil && p.hasFewGroups() && c.areFoldersCodes()
	outranksFolders := outranksGroups || outranksCodes
	if !isTitledLikeLabels && !outranksFolders && !(mayBeLabels && c.isOtherVersion(p)) {
		return nil
	}

	// Folders that are finer than a column of labels may be patients or videos.
	mayOutrankFolders := usesFolders && (foldersAreGroups || p.Title == "label")
	if p.followsFromLabel() && !mayOutrankFolders {
		return nil
	}
	return c.askForLabel(p, "may also be the labels")
}

// isOtherVersion reports whether a column mostly agrees with the labels, as those of a second rater
// do. A second label table may spell the classes differently.
func (c *checker) isOtherVersion(p *profile) bool {
	agreement := p.measureAgreement(len(c.classes))
	primary := c.Description.Primary()
	if reading.IsTable(primary.Labels) && p.Tables != nil {
		isInList := p.Tables[0].Name == primary.List && !slices.ContainsFunc(p.Tables, func(t *tables.Table) bool { return t.Name == primary.Labels })
		if !p.InDescription || isInList {
			return agreement > 0.6
		}
	}
	hasOtherValues := slices.ContainsFunc(p.names(), func(value string) bool { return !c.classes[textfile.Fold(value)] })
	return !hasOtherValues && (agreement > 0.8 || agreement > 0.6 && len(c.classes) > 2) // two values correlate more easily
}

// areClassesMetadata reports whether all classes are named like sessions, sites or patients.
func (c *checker) areClassesMetadata() bool {
	for name := range c.classes {
		if !naming.IsMetadataName(name) {
			return false
		}
	}
	return true
}

// areFoldersCodes reports whether the classes are folders with names such as 07, 3f or 100CANON, which
// may only spread the files, and no column confirms them.
func (c *checker) areFoldersCodes() bool {
	if !naming.AreCodes(slices.Collect(maps.Keys(c.classes))) {
		return false
	}
	isConfirmed := slices.ContainsFunc(c.profiles, func(p *profile) bool { return p.Kind == inventory.ColumnKind && p.equalsLabel() })
	return c.Description.Primary().Labels == reading.ByFolders && !isConfirmed
}

// areClassesSerial reports whether the classes are a letter and a number, as s1 and s2, which says
// nothing about their meaning.
func (c *checker) areClassesSerial() bool {
	for name := range c.classes {
		if word := strings.TrimRight(name, "0123456789"); len(word) != 1 || len(name) < 2 || len(name) > 4 || naming.ClassWord.MatchString(word) {
			return false
		}
	}
	return true
}

// findGroupsAsClasses matches class folders that are all numbered patients, videos, days or the like.
func (c *checker) findGroupsAsClasses(p *profile) *dataset.Question {
	isOther := func(f filetree.Node) bool {
		return !naming.NumberedRecording.MatchString(f.Name) && !naming.CaptureFolder.MatchString(f.Name)
	}
	if len(p.ClassFolders) < 2 || c.Overrides.Labels != "" || c.Summary.FromFile || slices.ContainsFunc(p.ClassFolders, isOther) {
		return nil
	}

	folders := c.Nodes[c.Description.Primary()][0]
	q := &dataset.Question{
		Reason:       fmt.Sprintf("the folders %s may be groups of images rather than classes", plain.JoinTruncated(dataset.DistinctValues(p.UsedFolders), 3)),
		Alternatives: slices.Concat(c.SuggestJoinedLabels(), dataset.SuggestLevels(folders), c.SuggestLabels(folders)),
	}
	q.Offer(reading.Choose("labels", reading.ByFolders, "they are classes"))
	return q
}

// findUnmatchedLabels matches class folders whose names are codes or metadata, next to a table of
// labels that matches no images.
func (c *checker) findUnmatchedLabels(p *profile) *dataset.Question {
	isDecided := c.Overrides.Labels != "" || c.Summary.FromFile
	if c.UnmatchedLabels == "" || p.ClassFolders == nil || isDecided {
		return nil
	}
	if !c.areFoldersCodes() && !c.areClassesMetadata() {
		return nil
	}
	reason := c.UnmatchedLabels + " seems to have the labels, but cannot be matched to the images; give it a column of their names"
	return &dataset.Question{Reason: reason, Alternatives: []reading.Alternative{reading.Choose("labels", reading.ByFolders, dataset.DescribeClasses(dataset.DistinctValues(p.UsedFolders)))}}
}

// findLargerTable matches a column of another table that is titled like labels, and covers more
// unused images than the dataset has.
func (c *checker) findLargerTable(p *profile) *dataset.Question {
	present := c.Description.Primary()
	isRival := p.Tables != nil && !p.InDescription && p.Role == "" && naming.HasMatchingWord(p.Title, naming.LabelWord)
	if !isRival || !reading.IsTable(present.Labels) || c.Overrides.Labels != "" || c.Summary.FromFile {
		return nil
	}

	sample, _ := p.Sample() // check has reported errors
	isUnused := func(s dataset.Span) bool {
		isInValData := c.Options.ValData != "" && !c.RootNode().ContainsImage(s.First) // its training split is meant to be unused
		return !isInValData && c.Assignments[s.First].Split == "" && c.Exclusions[s.First] == inventory.Included
	}
	unused := slices.DeleteFunc(slices.Clone(sample), func(s dataset.Span) bool { return !isUnused(s) })
	if 2*len(unused) <= len(sample) || len(unused) <= min(c.inTrain, tables.SampleRows/2) {
		return nil
	}

	other := c.chooseAsLabel(p)
	other.Meaning = dataset.DescribeClasses(dataset.DistinctValues(sample))
	return &dataset.Question{
		Reason:       fmt.Sprintf("%s has labels for images that %s does not list", p.Tables[0].Name, present.Labels),
		Alternatives: []reading.Alternative{other, c.ChooseIgnore(p.Tables[0].Name, "use only "+present.Labels)},
	}
}

func isIdeograph(r rune) bool { return unicode.In(r, unicode.Han, unicode.Hangul) }

// findRivalFolders matches a level below the class folders that may be the classes instead, as in
// photo/cat and sketch/cat, or animal/cat and vehicle/bus.
func (c *checker) findRivalFolders(p *profile) *dataset.Question {
	covered := 0
	for _, v := range p.values {
		covered += v.splits[data.Train]
	}

	coversDataset := 2*covered > c.inTrain || c.inTrain == 0 && len(c.Description.Splits) == 1
	if !c.mayLabel(p) || p.Kind != inventory.FolderKind || c.Description.Primary().Labels != reading.ByFolders || len(p.values) < 2 || !coversDataset || p.equalsLabel() {
		return nil
	}

	mostly := func(keep func(v *valueStats) bool) bool { return 2*p.countImages(keep) > p.images }
	if mostly(func(v *valueStats) bool { return naming.IsMetadataName(v.value) }) {
		return nil
	}

	isShared := mostly(func(v *valueStats) bool { return len(v.labels) > 1 })
	areWords := mostly(func(v *valueStats) bool { return !strings.ContainsAny(v.value, "0123456789") })
	areIndices := mostly(func(v *valueStats) bool {
		word := strings.ToLower(strings.TrimRight(v.value, "0123456789"+reading.NameSeparators))
		return naming.ClassWord.MatchString(word) || word == "" && len(v.value) < 3 && len(p.values) <= 10
	})
	areIdeographs := mostly(func(v *valueStats) bool { return strings.TrimFunc(v.value, isIdeograph) == "" }) // one is a word, unlike a letter
	areNames := areIdeographs || !naming.DifferOnlyInNumbering(p.names())
	repeatsClasses := isShared && (areNames || areIndices || c.areClassesMetadata() || c.areClassesSerial())
	refinesClasses := areWords && areNames && p.isCategorical()

	if !repeatsClasses && !refinesClasses {
		return nil
	}

	q := c.askForLabel(p, "may be the classes, and the folders above it parts of the dataset")
	for _, a := range append(c.SuggestJoinedLabels(), dataset.SuggestLevels(c.Nodes[c.Description.Primary()][0])...) {
		q.Offer(a)
	}

	// The parts may be versions of one dataset, such as color and grayscale.
	if isShared && len(c.classes) <= 4 {
		parts := c.LookUpField(reading.FolderLevelName(c.Nodes[c.Description.Primary()][0].Depth() + 1))
		for _, name := range dataset.DistinctValues(parts.UsedFolders) {
			if c.classes[textfile.Fold(name)] {
				q.Alternatives = append(q.Alternatives, c.ChooseFilter(reading.Clause{Field: parts.Name, Values: []string{name}}, "use only "+name))
			}
		}
	} else { // one of them may be the dataset, and the others the rest of a project
		q.Alternatives = append(q.Alternatives, c.SuggestParts(c.Nodes[c.Description.Primary()][0])...)
	}
	return q
}
