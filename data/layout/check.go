package layout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/plain"
	"mp/internal/shell"
	"mp/internal/textfile"
)

// The check compares the roles with the inventory. A field that one of the suspicions matches is a
// question, because training on the wrong reading would look like a success. Any other field
// without a role gets a note.

// question is a finding that the user must resolve.
type question struct {
	reason       string
	alternatives []Alternative
}

// offer adds an alternative among those that are printed, unless q has it.
func (q *question) offer(a Alternative) {
	if !slices.ContainsFunc(q.alternatives, func(other Alternative) bool { return other.String() == a.String() }) {
		q.alternatives = slices.Insert(q.alternatives, min(len(q.alternatives), maxAlternatives-1), a)
	}
}

// suspicion is a named rule of the check. It returns its doubts about a field.
type suspicion struct {
	name  string
	match func(c *checker, p *profile) []*question
}

// collectQuestions combines functions that each ask at most one question about a field.
func collectQuestions(matches ...func(c *checker, p *profile) *question) func(*checker, *profile) []*question {
	return func(c *checker, p *profile) (doubts []*question) {
		for _, match := range matches {
			if q := match(c, p); q != nil {
				doubts = append(doubts, q)
			}
		}
		return doubts
	}
}

// suspicions returns the rules of the check, in order. Those that remove images come first,
// because the answer changes the other fields.
func suspicions() []suspicion {
	return []suspicion{
		{nestedDatasetRule, (*checker).findNestedDatasets},
		{falseClassRule, (*checker).findFalseClasses},
		{"masks", collectQuestions((*checker).findMasks)},
		{"copies", collectQuestions((*checker).findCopies)},
		{"marked-rows", collectQuestions((*checker).findMarkedRows)},
		{"exclusion-list", collectQuestions((*checker).findExclusionList, (*checker).findDiscardedImages)},
		{"split-names", collectQuestions((*checker).findSplitNames, (*checker).findUnusedValidation)},
		{"split-title", collectQuestions((*checker).findSplitTitle)},
		{"unmatched-splits", collectQuestions((*checker).findUnmatchedSplits)},
		{"unmatched-labels", collectQuestions((*checker).findUnmatchedLabels)},
		{"larger-table", collectQuestions((*checker).findLargerTable)},
		{"empty-label", collectQuestions((*checker).findEmptyLabel)},
		{"metadata-label", collectQuestions((*checker).findMetadataLabel)},
		{"contradicts-label", collectQuestions((*checker).findContradiction)},
		{"rival-column", collectQuestions((*checker).findRivalColumn)},
		{"rival-folders", collectQuestions((*checker).findRivalFolders)},
		{"groups-as-classes", collectQuestions((*checker).findGroupsAsClasses)},
		{"placeholder-label", collectQuestions((*checker).findPlaceholderLabels)},
		{"several-labels", collectQuestions((*checker).findCombinedLabels)},
	}
}

// checker holds the facts that several suspicions need.
type checker struct {
	*labeler
	classes     map[string]bool // the folded labels of the training source
	inTrain     int             // number of training images
	hasVal      bool            // the description assigns labelled validation or test images
	hasValSplit bool            // some of them are validation images
	profiles    []*profile
}

// check returns an AmbiguityError for the first field that the description leaves unexplained. If
// the description is from dataset.yaml or from a run, it stands, and each finding is a note. So is a
// doubt about class folders that --labels selects or --ignore confirms, since that answer may have been
// given about another folder. check also writes the report of the fields.
func (m *labeler) check() error {
	m.recordRoles()
	c := &checker{labeler: m, classes: map[string]bool{}}
	for _, l := range m.labels {
		if m.definesClass(l) && l.rows > 0 {
			c.classes[textfile.Fold(l.text)] = true
		}
	}
	for _, k := range m.assignments {
		if k.split == data.Train {
			c.inTrain++
		} else if k.split != "" && k.label >= 0 {
			c.hasVal, c.hasValSplit = true, c.hasValSplit || k.split == data.Val
		}
	}
	for _, f := range m.fields {
		sample, err := f.sample()
		if err != nil {
			return err
		}
		c.profiles = append(c.profiles, m.newProfile(f, c.omitAcceptedCopies(f, sample)))
	}
	for _, s := range suspicions() {
		for _, p := range c.profiles {
			areConfirmedClasses := p.classFolders != nil && m.ignoresField(p.field) // also if --labels names the level
			if m.isKnownLayout || p.role == ignoredRole && !areConfirmedClasses {
				continue
			}
			doubts := s.match(c, p)
			if len(doubts) == 0 {
				continue
			}
			m.summary.rules = append(m.summary.rules, s.name)
			doubtsClass := s.name == nestedDatasetRule || s.name == falseClassRule
			if m.asksQuestions() && !areConfirmedClasses && !(doubtsClass && m.hasExplicitClassFolders()) {
				return &AmbiguityError{m.dir, doubts[0].reason, doubts[0].alternatives, doubtsClass}
			}
			c.addQuestionsAsNotes(p, doubts)
			if p.role == "" && p.classFolders == nil {
				p.role, p.rule = ignoredRole, s.name
			}
		}
	}
	c.reportFields()
	return nil
}

// addQuestionsAsNotes turns the questions about p into notes.
func (c *checker) addQuestionsAsNotes(p *profile, doubts []*question) {
	for _, q := range doubts[:min(len(doubts), maxListedNames)] {
		c.summary.addNote("%s; see %s", q.reason, q.alternatives[0])
	}
	if more := len(doubts) - maxListedNames; more > 0 {
		c.summary.addNote("there are similar doubts about %s of %s", pluralize(more, "more value"), p.name)
	}
}

// hasNoRole reports whether the sample of p is unused. That of a folder level always is, unless the
// level is named as a label, split or group.
func (p *profile) hasNoRole() bool { return p.images > 0 && (p.role == "" || p.role == filterRole) }

// describe names p and its values.
func (p *profile) describe() string {
	noun := map[fieldKind]string{folderKind: "the folder level", nameKind: "the file name's", columnKind: "the column", listKind: "the list"}
	return fmt.Sprintf("%s %s (%s)", noun[p.kind], p.name, p)
}

// ask returns a question about p. Its alternatives are the likely ones, the flag of each of the
// other roles, and --ignore.
func (c *checker) ask(p *profile, finding string, likely []Alternative, others ...role) *question {
	q := &question{p.describe() + " " + finding, likely}
	for _, r := range others {
		switch {
		case r == labelRole && p.isCategorical() && c.canLabel(p):
			q.alternatives = append(q.alternatives, c.chooseAsLabel(p))
		case r == groupRole:
			q.alternatives = append(q.alternatives, choose("group-column", p.name, "hold out images with the same value together"))
		case r == filterRole && len(p.values) <= 4:
			for _, v := range p.values {
				q.alternatives = append(q.alternatives, c.chooseFilter(clause{field: p.name, values: []string{v.value}}, "use only "+cmp.Or(v.value, "empty cells")))
			}
		}
	}
	q.offer(c.chooseIgnore(p.name, "ignore it, and use all of these images with their present labels"))
	return q
}

// canLabel reports whether a flag can take the labels from p. Names in containers cannot be labels.
func (c *checker) canLabel(p *profile) bool { return c.containers == nil || p.kind == columnKind }

// chooseAsLabel returns the alternative that takes the labels from p.
func (c *checker) chooseAsLabel(p *profile) Alternative {
	a := choose("label-column", p.name, describeClasses(slices.DeleteFunc(p.names(), isMissing)))
	switch {
	case p.kind == folderKind && c.isDeepestLevel(p):
		a.Flags = []Flag{{"labels", byParent}}
	case p.tables == nil && isFieldName(p.name):
		a.Flags = []Flag{{"labels", p.name}}
	case p.tables != nil && p.tables[0].name != c.d.primary().labels:
		t := p.tables[0]
		a.Flags = []Flag{{"labels", t.name}, {"label-column", t.columnName(t.fieldIndex(p.name))}}
	}
	return a
}

// isDeepestLevel reports whether no images are below the folder level p.
func (c *checker) isDeepestLevel(p *profile) bool {
	return c.lookUpField(folderLevelName(parseFolderLevel(p.name)+1)) == nil
}

// maxFieldNotes is the number of unused fields that get a note of their own.
const maxFieldNotes = 3

// reportFields gives the remaining fields a role and a rule, and notes the unused ones.
func (c *checker) reportFields() {
	var unused []string
	noted, hasGroups := 0, c.d.primary().groupColumn != ""
	for _, p := range c.profiles {
		shown := p
		if p.usedFolders != nil {
			shown = c.newProfile(p.field, p.usedFolders)
		}
		if p.role == "" || p.role == ignoredRole && p.classFolders != nil { // --ignore only confirms class folders
			p.role, p.rule = c.inferRole(shown)
		}
		c.summary.fields = append(c.summary.fields, Field{p.name, string(p.role), p.rule, shown.String()})
		isUnused := p.rule == unusedRule || p.usedFolders != nil && !c.ignoresField(p.field) && p.role != ignoredRole && p.isCategorical()
		switch name := shell.Quote(p.name); {
		case p.rule == sameAsLabelRule && p.kind == columnKind && isMetadataTitle(p.title):
			c.summary.addNote("%s has one value for each class, so a model may learn it instead", p.describe())
		case p.rule == sameAsSplitRule && p.kind == columnKind && isMetadataTitle(p.title):
			c.summary.addNote("%s differs between the splits", p.describe())
		case !isUnused || p.name == extensionField || strings.HasSuffix(p.name, ".path"): // the file names in Parquet
		case !hasGroups && !c.hasVal && p.looksLikeGroups():
			hasGroups = true
			c.summary.addNote("--group-column %s would keep images with the same value in one split (%s)", name, p)
		case p.kind == nameKind: // names have many accidental patterns
		case p.hasFewGroups() && noted < maxFieldNotes:
			noted++
			c.summary.addNote("%s is not used; --group-column, --filter or --ignore %s gives it a role", p.describe(), name)
		default:
			unused = append(unused, p.name)
		}
	}
	if unused != nil {
		c.summary.addNote("fields that are not used: %s", plain.JoinTruncated(unused, 2*maxListedNames))
	}
}

// inferRole returns the role and the rule of a field that the description does not name.
func (c *checker) inferRole(p *profile) (role, string) {
	primary := c.d.primary()
	isMatchedByPattern := isPattern(primary.labels) && p.kind != columnKind && p.equalsLabel()
	switch {
	case p.classFolders != nil || isMatchedByPattern:
		return labelRole, c.ruleFor(primary, labelRole, c.overrides.labels != "")
	case p.usedFolders != nil && p.equalsSplit():
		return splitRole, cmp.Or(c.splitFolderRule, c.layoutRule)
	case p.usedFolders != nil && countSpanned(p.usedFolders) < c.tree.top.total:
		return filterRole, cmp.Or(c.splitFolderRule, c.layoutRule)
	case p.isUnmatched, p.kind == folderKind && len(p.values) == 1 && p.images < c.inTrain: // only some images are that deep
	case len(p.values) < 2:
		return ignoredRole, "constant"
	case p.equalsLabel():
		return ignoredRole, sameAsLabelRule
	case p.equalsSplit():
		return ignoredRole, sameAsSplitRule
	}
	return ignoredRole, unusedRule
}

func countSpanned(spans []span) (n int) {
	for _, s := range spans {
		n += s.count
	}
	return n
}

// looksLikeGroups reports whether the title or the values suggest patients, videos or the like.
func (p *profile) looksLikeGroups() bool {
	if p.kind == columnKind {
		return isGroupTitle(p.title) && len(p.values) > 1
	}
	isNumberedGroup := func(v *valueStats) bool {
		word := strings.TrimRight(v.value, "0123456789"+nameSeparators)
		return word != v.value && groupName.MatchString(word)
	}
	return p.isCategorical() && 2*p.countImages(isNumberedGroup) > p.images
}
