package check

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/internal/shell"
	"mp/internal/textfile"
)

// The check compares the roles with the inventory. A field that one of the suspicions matches is a
// question, because training on the wrong reading would look like a success. Any other field
// without a role gets a note.

const (
	masksRule  = "masks"
	copiesRule = "copies"
)

// suspicion is a named rule of the check. It returns its doubts about a field.
type suspicion struct {
	name  string
	match func(c *checker, p *profile) []*dataset.Question
}

// collectQuestions combines functions that each ask at most one question about a field.
func collectQuestions(matches ...func(c *checker, p *profile) *dataset.Question) func(*checker, *profile) []*dataset.Question {
	return func(c *checker, p *profile) (doubts []*dataset.Question) {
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
		{reading.NestedDatasetRule, (*checker).findNestedDatasets},
		{reading.FalseClassRule, (*checker).findFalseClasses},
		{masksRule, collectQuestions((*checker).findMasks)},
		{copiesRule, collectQuestions((*checker).findCopies)},
		{"marked-rows", collectQuestions((*checker).findMarkedRows)},
		{"exclusion-list", collectQuestions((*checker).findExclusionList, (*checker).findDiscardedImages)},
		{"split-names", collectQuestions((*checker).findSplitNames)},
		{"split-title", collectQuestions((*checker).findSplitTitle)},
		{"groups-as-classes", collectQuestions((*checker).findGroupsAsClasses)},
		{"placeholder-label", collectQuestions((*checker).findPlaceholderLabels, (*checker).findPlaceholderColumn)},
		{"several-labels", collectQuestions((*checker).findCombinedLabels)},
	}
}

// doubtsClassNames reports whether s only asks if the labels are meant as classes.
func (s suspicion) doubtsClassNames() bool {
	return slices.Contains([]string{reading.FalseClassRule, "groups-as-classes", "placeholder-label", "several-labels"}, s.name)
}

// checker holds the facts that several suspicions need.
type checker struct {
	*inventory.Labeler
	classes     map[string]bool // the folded labels of the training source
	inTrain     int             // number of training images
	hasVal      bool            // the description assigns labelled validation or test images
	hasValSplit bool            // some of them are validation images
	profiles    []*profile
}

// Run returns an AmbiguityError for the first field that the description leaves unexplained, and
// writes the report of the fields. A doubt is only a note if:
//   - the description is from dataset.yaml or from a run;
//   - it concerns class folders that --labels selects or --ignore confirms, since that answer may
//     have been given about another folder;
//   - it concerns masks or copies in a field that divides the images, since released command lines
//     must keep working.
func Run(m *inventory.Labeler) error {
	m.RecordRoles()

	c := &checker{Labeler: m, classes: map[string]bool{}}
	var names []string
	for _, l := range m.Labels {
		if m.DefinesClass(l) && l.Rows > 0 {
			c.classes[textfile.Fold(l.Text)] = true
			names = append(names, l.Text)
		}
	}

	for _, k := range m.Assignments {
		if k.Split == data.Train {
			c.inTrain++
		} else if k.Split != "" && k.Label >= 0 {
			c.hasVal = true
			c.hasValSplit = c.hasValSplit || k.Split == data.Val
		}
	}

	for _, f := range m.Fields {
		sample, err := f.Sample()
		if err != nil {
			return err
		}
		c.profiles = append(c.profiles, newProfile(m, f, c.omitAcceptedCopies(f, sample)))
	}

	isKnown := c.findImageNetFields()
	areModelClasses := m.AreModelClasses(names)
	for _, s := range suspicions() {
		for _, p := range c.profiles {
			areConfirmedClasses := p.ClassFolders != nil && m.IgnoresField(p.Field) // also if --labels names the level
			providesLabels := p.ClassFolders != nil || p.Role == reading.LabelRole
			if areModelClasses && providesLabels && s.doubtsClassNames() {
				continue
			}
			isIgnored := p.Role == reading.IgnoredRole && !areConfirmedClasses
			if m.IsKnownLayout || isKnown[p] || isIgnored {
				continue
			}

			doubts := s.match(c, p)
			if len(doubts) == 0 {
				continue
			}

			doubtsClass := s.name == reading.NestedDatasetRule || s.name == reading.FalseClassRule
			doubtsDivision := (s.name == masksRule || s.name == copiesRule) && p.dividesImages()
			areChosenClasses := doubtsClass && hasExplicitClassFolders(m.Reader)
			if m.AsksQuestions() && !areConfirmedClasses && !areChosenClasses && !doubtsDivision {
				return &reading.AmbiguityError{
					Dir: m.Dir, Reason: doubts[0].Reason, Alternatives: doubts[0].Alternatives, IsOpen: doubts[0].IsOpen,
				}
			}

			c.addQuestionsAsNotes(p, doubts)
			if p.Role == "" && p.ClassFolders == nil {
				p.Role = reading.IgnoredRole
				p.Rule = s.name
			}
		}
	}

	if err := cmp.Or(c.checkUnreadLabels(), c.checkUnreadSplits()); err != nil {
		return err
	}
	c.reportFields()
	return nil
}

// addQuestionsAsNotes turns the questions about p into notes.
func (c *checker) addQuestionsAsNotes(p *profile, doubts []*dataset.Question) {
	for _, q := range doubts[:min(len(doubts), naming.MaxListedNames)] {
		c.Summary.AddNote("%s; see %s", q.Reason, q.Alternatives[0])
	}
	if more := len(doubts) - naming.MaxListedNames; more > 0 {
		c.Summary.AddNote("there are similar doubts about %s of %s", quantity.Count(more, "more value"), p.Name)
	}
}

// hasNoRole reports whether the sample of p is unused. That of a folder level always is, unless the
// level is named as a label, split or group.
func (p *profile) hasNoRole() bool {
	return p.images > 0 && (p.Role == "" || p.Role == reading.FilterRole)
}

// describe names p and its values.
func (p *profile) describe() string {
	noun := map[inventory.FieldKind]string{inventory.FolderKind: "the folder level", inventory.NameKind: "the file name's", inventory.ColumnKind: "the column", inventory.ListKind: "the list"}
	return fmt.Sprintf("%s %s (%s)", noun[p.Kind], p.Name, p)
}

// ask returns a question about p. Its alternatives are the likely ones, the flag of each of the
// other roles, and --ignore.
func (c *checker) ask(p *profile, finding string, likely []reading.Alternative, others ...reading.Role) *dataset.Question {
	q := &dataset.Question{Reason: p.describe() + " " + finding, Alternatives: likely}

	for _, r := range others {
		switch {
		case r == reading.LabelRole && p.isCategorical() && c.canLabel(p):
			q.Alternatives = append(q.Alternatives, c.chooseAsLabel(p))
		case r == reading.GroupRole:
			q.Alternatives = append(q.Alternatives, reading.Choose("group-column", p.Name, "hold out images with the same value together"))
		case r == reading.FilterRole && len(p.values) <= 4:
			for _, v := range p.values {
				q.Alternatives = append(q.Alternatives, c.ChooseFilter(reading.Clause{Field: p.Name, Values: []string{v.value}}, "use only "+cmp.Or(v.value, "empty cells")))
			}
		}
	}

	q.Offer(c.ChooseIgnore(p.Name, "ignore it, and use all of these images with their present labels"))
	return q
}

// canLabel reports whether a flag can take the labels from p. Names in containers cannot be labels.
func (c *checker) canLabel(p *profile) bool {
	return c.Containers == nil || p.Kind == inventory.ColumnKind
}

// chooseAsLabel returns the alternative that takes the labels from p.
func (c *checker) chooseAsLabel(p *profile) reading.Alternative {
	a := reading.Choose("label-column", p.Name, dataset.DescribeClasses(slices.DeleteFunc(p.names(), tables.IsMissing)))
	switch {
	case p.Kind == inventory.FolderKind && c.isDeepestLevel(p):
		a.Flags = []reading.Flag{{Name: "labels", Value: reading.ByParent}}
	case p.Tables == nil && reading.IsFieldName(p.Name):
		a.Flags = []reading.Flag{{Name: "labels", Value: p.Name}}
	case p.Tables != nil && p.Tables[0].Name != c.Description.Primary().Labels:
		t := p.Tables[0]
		a.Flags = []reading.Flag{{Name: "labels", Value: t.Name}, {Name: "label-column", Value: t.ColumnName(t.FieldIndex(p.Name))}}
	}
	return a
}

// isDeepestLevel reports whether no images are below the folder level p.
func (c *checker) isDeepestLevel(p *profile) bool {
	return c.LookUpField(reading.FolderLevelName(reading.ParseFolderLevel(p.Name)+1)) == nil
}

// maxFieldNotes is the number of unused fields that get a note of their own.
const maxFieldNotes = 3

// reportFields gives the remaining fields a role and a rule, and notes the unused ones.
func (c *checker) reportFields() {
	var unused []string
	noted := 0
	hasGroups := c.Description.Primary().GroupColumn != ""

	for _, p := range c.profiles {
		shown := p
		if p.UsedFolders != nil {
			shown = newProfile(c.Labeler, p.Field, p.UsedFolders)
		}
		if p.Role == "" || p.Role == reading.IgnoredRole && p.ClassFolders != nil { // --ignore only confirms class folders
			p.Role, p.Rule = c.inferRole(shown)
		}

		c.Summary.Fields = append(c.Summary.Fields, dataset.Field{Name: p.Name, Role: string(p.Role), Rule: p.Rule, Values: shown.String()})

		hasUnusedFolders := p.UsedFolders != nil && !c.IgnoresField(p.Field) && p.Role != reading.IgnoredRole && p.isCategorical()
		isUnused := p.Rule == reading.UnusedRule || hasUnusedFolders
		name := shell.Quote(p.Name)
		switch {
		case p.Rule == reading.SameAsLabelRule && p.Kind == inventory.ColumnKind && naming.IsMetadataTitle(p.Title):
			c.Summary.AddNote("%s has one value for each class, so a model may learn it instead", p.describe())
		case p.Rule == reading.SameAsSplitRule && p.Kind == inventory.ColumnKind && naming.IsMetadataTitle(p.Title):
			c.Summary.AddNote("%s differs between the splits", p.describe())
		case !isUnused || p.Name == reading.ExtensionField || strings.HasSuffix(p.Name, ".path"): // the file names in Parquet
		case !hasGroups && !c.hasVal && p.looksLikeGroups():
			hasGroups = true
			c.Summary.AddNote("--group-column %s would keep images with the same value in one split (%s)", name, p)
		case p.Kind == inventory.NameKind: // names have many accidental patterns
		case p.hasFewGroups() && noted < maxFieldNotes:
			noted++
			c.Summary.AddNote("%s is not used; --group-column, --filter or --ignore %s gives it a role", p.describe(), name)
		default:
			unused = append(unused, p.Name)
		}
	}

	if unused != nil {
		c.Summary.AddNote("fields that are not used: %s", plain.JoinTruncated(unused, 2*naming.MaxListedNames))
	}
}

// inferRole returns the role and the rule of a field that the description does not name.
func (c *checker) inferRole(p *profile) (reading.Role, string) {
	primary := c.Description.Primary()
	isMatchedByPattern := reading.IsPattern(primary.Labels) && p.Kind != inventory.ColumnKind && p.equalsLabel()
	switch {
	case p.ClassFolders != nil || isMatchedByPattern:
		return reading.LabelRole, c.RuleFor(primary, reading.LabelRole, c.Overrides.Labels != "")
	case p.UsedFolders != nil && p.equalsSplit():
		return reading.SplitRole, cmp.Or(c.SplitFolderRule, c.LayoutRule)
	case p.UsedFolders != nil && dataset.CountSpanned(p.UsedFolders) < c.Tree.Top.Total:
		return reading.FilterRole, cmp.Or(c.SplitFolderRule, c.LayoutRule)
	case p.Kind == inventory.FolderKind && len(p.values) == 1 && p.images < c.inTrain: // only some images are that deep
	case len(p.values) < 2:
		return reading.IgnoredRole, "constant"
	case p.equalsLabel():
		return reading.IgnoredRole, reading.SameAsLabelRule
	case p.equalsSplit():
		return reading.IgnoredRole, reading.SameAsSplitRule
	}
	return reading.IgnoredRole, reading.UnusedRule
}

// looksLikeGroups reports whether the title or the values suggest patients, videos or the like.
func (p *profile) looksLikeGroups() bool {
	if p.Kind == inventory.ColumnKind {
		return naming.IsGroupTitle(p.Title) && len(p.values) > 1
	}
	isNumberedGroup := func(v *valueStats) bool {
		word := strings.TrimRight(v.value, "0123456789"+reading.NameSeparators)
		return word != v.value && naming.GroupName.MatchString(word)
	}
	return p.isCategorical() && 2*p.countImages(isNumberedGroup) > p.images
}
