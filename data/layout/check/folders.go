package check

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// This file has the rules that doubt a class folder.

// maxComparedClasses bounds the search for a class folder that repeats the images of others.
const maxComparedClasses = 200

// askAboutClass returns the question whether the folder f of level p is a class.
func (c *checker) askAboutClass(p *profile, f filetree.Node, finding string, others ...reading.Alternative) *dataset.Question {
	alternatives := append([]reading.Alternative{c.ChooseToLeaveOut(f)}, others...)
	return &dataset.Question{
		Reason:       fmt.Sprintf("the folder %s would be a class, but %s", f.RelPath, finding),
		Alternatives: append(alternatives, c.ChooseIgnore(p.Name, "it is a class")),
	}
}

// hasExplicitClassFolders reports whether the user has chosen the folders that are the classes.
func hasExplicitClassFolders(r *dataset.Reader) bool {
	return r.Overrides.Labels == reading.ByFolders || r.Overrides.Labels == reading.ByParent
}

// findNestedDatasets matches class folders that contain the other class folders again.
func (c *checker) findNestedDatasets(p *profile) (doubts []*dataset.Question) {
	for _, f := range p.ClassFolders {
		if repeated := c.listRepeatedClasses(f); repeated != nil {
			doubts = append(doubts, c.askAboutClass(p, f, "it contains the classes "+plain.JoinTruncated(repeated, naming.MaxListedNames)+" again, like a copy of the dataset",
				reading.Choose("val-data", f.RelPath, "validate on it"),
				reading.Choose("labels", reading.ByParent, "add its images to these classes")))
		}
	}
	return doubts
}

// listRepeatedClasses returns the other classes in the class folder f, if they are most of its subfolders.
func (c *checker) listRepeatedClasses(f filetree.Node) []string {
	own := naming.NormalizeName(f.DisplayName())
	if c.Description.Primary().Labels != reading.ByFolders || !c.classes[textfile.Fold(own)] { // f may only group classes by their initial
		return nil
	}

	isOtherClass := func(name string) bool { return name != own && c.classes[textfile.Fold(name)] }
	inner := dataset.ClassNames(dataset.ClassesIn(f.SkipWrappers(isOtherClass)))
	repeated := slices.DeleteFunc(slices.Clone(inner), func(name string) bool { return !isOtherClass(name) })
	// Numbered classes may have numbered subfolders by coincidence.
	if 2*len(repeated) <= len(inner) || naming.DifferOnlyInNumbering(append(inner, f.Name)) {
		return nil
	}
	return repeated
}

// omitAcceptedCopies removes from the sample of a folder level what is inside a nested dataset that the
// user has accepted as a class, since that answer explains its subfolders.
func (c *checker) omitAcceptedCopies(level *inventory.Field, sample []dataset.Span) []dataset.Span {
	for _, classes := range c.Fields {
		isAccepted := classes.Role == reading.IgnoredRole || hasExplicitClassFolders(c.Reader)
		if level.Kind != inventory.FolderKind || classes == level || !isAccepted {
			continue
		}
		for _, f := range classes.ClassFolders {
			if c.listRepeatedClasses(f) != nil {
				sample = slices.DeleteFunc(slices.Clone(sample), func(s dataset.Span) bool { return f.ContainsImage(s.First) })
			}
		}
	}
	return sample
}

// findFalseClasses matches class folders that are named like a split or another class, or that hold
// masks or copies of the images in the other class folders.
func (c *checker) findFalseClasses(p *profile) []*dataset.Question {
	doubts := collectQuestions((*checker).findSplitsInClassNames, (*checker).findSplitsAsClasses, (*checker).findMaskFolders, (*checker).findVersionFolders)(c, p)

	for _, f := range p.ClassFolders {
		if c.Assignments[f.First].Split != data.Train && c.LayoutRule != reading.SplitsInClassesRule {
			continue
		}
		if finding := cmp.Or(c.explainNonClassName(f), c.explainNonClassImages(f, p.ClassFolders)); finding != "" {
			doubts = append(doubts, c.askAboutClass(p, f, finding))
		}
	}
	return append(doubts, c.findRespelledClasses(p)...)
}

// explainNonClassName returns why the name of f suggests that it is no class, or "".
func (c *checker) explainNonClassName(f filetree.Node) string {
	name := f.DisplayName()
	split, rest := naming.SplitFromName(name)
	if split == "" {
		split = naming.GuessMisspeltSplit(name)
		rest = ""
	}

	meansValidItems := naming.HasWord(f.Name, "valid") && c.classes["invalid"]
	isEvaluationSplit := split != "" && rest == "" && split != data.Train && !meansValidItems
	words := strings.Join(naming.SplitWords(name), " ")
	isSmall := 2*f.Total < c.inTrain/max(1, len(c.classes))
	hasDataFolder := c.classes["data"] || c.classes["dataset"] || c.classes["images"]
	isSetAside := strings.HasPrefix(name, "_") && naming.HasWord(name, "rejected", "trash", "old", "bad")

	switch {
	case isSmall && naming.DocumentationName.MatchString(name):
		return "it seems to hold illustrations"
	case len(c.classes) <= 2 && !(isEvaluationSplit && hasDataFolder):
	case isEvaluationSplit:
		return "it is named like a split"
	case naming.UnlabeledName.MatchString(words):
		return "it seems to hold images without a label"
	case naming.DiscardedName.MatchString(words) || isSetAside:
		return "it seems to hold discarded images"
	}
	return ""
}

// explainNonClassImages returns why the images in f suggest that it is no class, or "".
func (c *checker) explainNonClassImages(f filetree.Node, siblings []filetree.Node) string {
	areFew := len(siblings) <= maxComparedClasses
	switch {
	case !areFew && !naming.HasMatchingWord(f.Name, naming.CopyWord):
	case c.findTwinsInClasses(f, siblings, c.HaveSameContent) && c.AreDistinct(f.First, f.First+f.Total-1) && c.isLikelierCopy(f, siblings):
		return "its images are copies of those in other classes"
	case areFew && c.gathersNames(f, siblings):
		return "its images have the names of those in the other classes, like masks or copies"
	}
	return ""
}

// findVersionFolders matches a few class folders with subfolders that are versions of one dataset.
func (c *checker) findVersionFolders(p *profile) *dataset.Question {
	hasNoSubfolders := func(f filetree.Node) bool { return len(f.Images) == f.Total }
	if len(p.ClassFolders) < 2 || len(p.ClassFolders) > dataset.MaxFewValues || slices.ContainsFunc(p.ClassFolders, hasNoSubfolders) {
		return nil
	}
	return c.findCopies(newProfile(c.Labeler, p.Field, p.UsedFolders))
}

// findMaskFolders matches class folders such as masks or cat_gt.
func (c *checker) findMaskFolders(p *profile) *dataset.Question {
	isNamed := func(f filetree.Node) bool { return naming.HasMatchingWord(f.DisplayName(), naming.MaskWord) }
	photos := slices.IndexFunc(p.ClassFolders, func(f filetree.Node) bool { return !isNamed(f) })
	if photos < 0 { // such as mask, no_mask and masks
		photos = slices.IndexFunc(p.ClassFolders[:min(len(p.ClassFolders), dataset.MaxFewValues)], c.HasPhoto)
	}
	if photos < 0 {
		return nil
	}

	var masks []string
	for _, f := range p.ClassFolders {
		if !isNamed(f) || slices.Contains(masks, naming.NormalizeName(f.DisplayName())) {
			continue
		}
		// Numbered names have twins by coincidence, as in with_mask and without_mask, or truth and lie.
		mayBeClass := naming.HasWord(f.Name, "mask", "label") || len(c.classes) < 3
		hasTwins := !mayBeClass && len(p.ClassFolders) <= maxComparedClasses && c.findTwinsInClasses(f, p.ClassFolders, nil)
		if hasTwins || c.HoldsMasks(f) && c.HasPhoto(p.ClassFolders[photos]) {
			masks = append(masks, naming.NormalizeName(f.DisplayName()))
		}
	}

	if masks == nil {
		return nil
	}
	return &dataset.Question{
		Reason:       fmt.Sprintf("the folders %s would be classes, but they seem to hold masks", plain.JoinTruncated(masks, naming.MaxListedNames)),
		Alternatives: []reading.Alternative{c.ChooseFilter(reading.Clause{Field: p.Name, Values: masks, Excludes: true}, "leave out the masks"), c.ChooseIgnore(p.Name, "they are classes")},
	}
}

// isLikelierCopy reports whether f, whose images also occur in other folders, is the copy: it is
// larger than those, or as large and has the longer name.
func (c *checker) isLikelierCopy(f filetree.Node, siblings []filetree.Node) bool {
	return !slices.ContainsFunc(siblings, func(other filetree.Node) bool {
		isLikelier := other.Total > f.Total || other.Total == f.Total && len(other.Name) > len(f.Name)
		return other != f && isLikelier && c.findTwinsInClasses(other, siblings, c.HaveSameContent)
	})
}

// hasMaskClass reports whether a class has the word mask in its name.
func (c *checker) hasMaskClass() bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(c.classes)), func(name string) bool { return strings.Contains(name, "mask") })
}

// findTwinsInClasses reports whether each of a few images in f has one with the same stem in a
// sibling folder, for which alike, if it is not nil, is true.
func (c *checker) findTwinsInClasses(f filetree.Node, siblings []filetree.Node, alike func(a, b int) bool) bool {
	const maxCompared = 8 // numbered names repeat in all classes

	for _, i := range dataset.SampleIndices(f.Total, 3) {
		compared := 0
		isTwin := func(other filetree.Node) bool {
			if other == f || compared == maxCompared || path.Dir(other.RelPath) != path.Dir(f.RelPath) {
				return false
			}
			twin := c.FindCounterpart(f.First+i, f, other)
			if twin >= 0 {
				compared++
			}
			return twin >= 0 && (alike == nil || alike(f.First+i, twin))
		}
		if !slices.ContainsFunc(siblings, isTwin) {
			return false
		}
	}
	return f.Total > 1
}

// gathersNames reports whether each of some images in f has its stem in exactly one sibling folder,
// and not all in the same. Short names may repeat by coincidence, so they must be those of masks.
func (c *checker) gathersNames(f filetree.Node, siblings []filetree.Node) bool {
	const samples = 12
	owners := map[filetree.Node]bool{}

	for _, i := range dataset.SampleIndices(f.Total, samples) {
		name := naming.Stem(c.Finder.Images[f.First+i].Name)
		found := 0
		for _, other := range siblings {
			if other != f && other.FindStem(name, -1) >= 0 && path.Dir(other.RelPath) == path.Dir(f.RelPath) {
				owners[other] = true
				found++
			}
		}
		if found != 1 {
			return false
		}
	}

	const minDistinctive = 12 // characters
	if len(owners) < 2 || f.Total < samples {
		return false
	}
	hasPhotos := slices.ContainsFunc(siblings, func(other filetree.Node) bool { return owners[other] && c.HasPhoto(other) })
	hasDistinctiveNames := len(naming.Stem(c.Finder.Images[f.First].Name)) >= minDistinctive
	return hasDistinctiveNames || hasPhotos && c.HoldsMasks(f)
}

// ValidateFolderEncoding rejects class folders whose names are not UTF-8, and notes other such folders.
func ValidateFolderEncoding(m *inventory.Labeler) error {
	for _, f := range m.Fields {
		for _, p := range f.ClassFolders {
			if !utf8.ValidString(p.Name) {
				return data.Errorf("open dataset %s: the name of the class folder %q is not UTF-8; convert its encoding, for example with convmv",
					m.Dir, p.RelPath)
			}
		}
	}

	if name := m.Tree.Top.FindInvalidName(); name != "" {
		m.Summary.AddNote("the folder name %q is not UTF-8, so its encoding may differ from that of the tables", name)
	}
	return nil
}
