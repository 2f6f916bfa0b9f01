package layout

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"mp/data"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// This file has the rules of the check that doubt a class folder.

// maxComparedClasses bounds the search for a class folder that repeats the images of others.
const maxComparedClasses = 200

// askAboutClass returns the question whether the folder f of level p is a class.
func (c *checker) askAboutClass(p *profile, f treeNode, finding string, others ...Alternative) *question {
	alternatives := append([]Alternative{c.chooseToLeaveOut(f)}, others...)
	return &question{
		fmt.Sprintf("the folder %s would be a class, but %s", f.relPath, finding),
		append(alternatives, c.chooseIgnore(p.name, "it is a class")),
	}
}

// hasExplicitClassFolders reports whether the user has chosen the folders that are the classes.
func (r *datasetReader) hasExplicitClassFolders() bool {
	return (r.overrides.labels == byFolders || r.overrides.labels == byParent) && !r.options.isTrial
}

// findNestedDatasets matches class folders that contain the other class folders again.
func (c *checker) findNestedDatasets(p *profile) (doubts []*question) {
	for _, f := range p.classFolders {
		if repeated := c.listRepeatedClasses(f); repeated != nil {
			doubts = append(doubts, c.askAboutClass(p, f, "it contains the classes "+plain.JoinTruncated(repeated, maxListedNames)+" again, like a copy of the dataset",
				choose("val-data", f.relPath, "validate on it"),
				choose("labels", byParent, "add its images to these classes")))
		}
	}
	return doubts
}

// listRepeatedClasses returns the other classes in the class folder f, if they are most of its subfolders.
func (c *checker) listRepeatedClasses(f treeNode) []string {
	own := normalizeName(f.displayName())
	if c.d.primary().labels != byFolders || !c.classes[textfile.Fold(own)] { // f may only group classes by their initial
		return nil
	}
	isOtherClass := func(name string) bool { return name != own && c.classes[textfile.Fold(name)] }
	inner := classNames(classesIn(f.skipWrappers(isOtherClass)))
	repeated := slices.DeleteFunc(slices.Clone(inner), func(name string) bool { return !isOtherClass(name) })
	// Numbered classes may have numbered subfolders by coincidence.
	if 2*len(repeated) <= len(inner) || differOnlyInNumbering(append(inner, f.name)) {
		return nil
	}
	return repeated
}

// omitAcceptedCopies removes from the sample of a folder level what is inside a nested dataset that the
// user has accepted as a class, since that answer explains its subfolders.
func (c *checker) omitAcceptedCopies(level *field, sample []span) []span {
	for _, classes := range c.fields {
		isAccepted := classes.role == ignoredRole || c.hasExplicitClassFolders()
		if level.kind != folderKind || classes == level || !isAccepted {
			continue
		}
		for _, f := range classes.classFolders {
			if c.listRepeatedClasses(f) != nil {
				sample = slices.DeleteFunc(slices.Clone(sample), func(s span) bool { return f.containsImage(s.first) })
			}
		}
	}
	return sample
}

// findFalseClasses matches class folders that are named like a split or another class, or that hold
// masks or copies of the images in the other class folders.
func (c *checker) findFalseClasses(p *profile) []*question {
	doubts := collectQuestions((*checker).findSplitsInClassNames, (*checker).findSplitsAsClasses, (*checker).findMaskFolders, (*checker).findVersionFolders)(c, p)
	for _, f := range p.classFolders {
		if c.assignments[f.first].split != data.Train && c.layoutRule != splitsInClassesRule {
			continue
		}
		if finding := cmp.Or(c.explainNonClassName(f), c.explainNonClassImages(f, p.classFolders)); finding != "" {
			doubts = append(doubts, c.askAboutClass(p, f, finding))
		}
	}
	return append(doubts, c.findRespelledClasses(p)...)
}

// explainNonClassName returns why the name of f suggests that it is no class, or "".
func (c *checker) explainNonClassName(f treeNode) string {
	name := f.displayName()
	split, rest := splitFromName(name)
	if split == "" {
		split, rest = guessMisspeltSplit(name), ""
	}
	isEvaluationSplit := split != "" && rest == "" && split != data.Train && !(hasWord(f.name, "valid") && c.classes["invalid"])
	words, isSmall := strings.Join(splitWords(name), " "), 2*f.total < c.inTrain/max(1, len(c.classes))
	switch {
	case isSmall && documentationName.MatchString(name):
		return "it seems to hold illustrations"
	case len(c.classes) <= 2:
	case isEvaluationSplit:
		return "it is named like a split"
	case unlabelledName.MatchString(words):
		return "it seems to hold images without a label"
	case discardedName.MatchString(words) || strings.HasPrefix(name, "_") && hasWord(name, "rejected", "trash", "old", "bad"):
		return "it seems to hold discarded images"
	}
	return ""
}

// explainNonClassImages returns why the images in f suggest that it is no class, or "".
func (c *checker) explainNonClassImages(f treeNode, siblings []treeNode) string {
	areFew := len(siblings) <= maxComparedClasses
	switch {
	case !areFew && !hasMatchingWord(f.name, copyWord):
	case c.findTwinsInClasses(f, siblings, c.haveSameContent) && c.areDistinct(f.first, f.first+f.total-1) && c.isLikelierCopy(f, siblings):
		return "its images are copies of those in other classes"
	case areFew && c.gathersNames(f, siblings):
		return "its images have the names of those in the other classes, like masks or copies"
	}
	return ""
}

// findVersionFolders matches a few class folders with subfolders that are versions of one dataset.
func (c *checker) findVersionFolders(p *profile) *question {
	hasNoSubfolders := func(f treeNode) bool { return len(f.images) == f.total }
	if len(p.classFolders) < 2 || len(p.classFolders) > maxFewValues || slices.ContainsFunc(p.classFolders, hasNoSubfolders) {
		return nil
	}
	return c.findCopies(c.newProfile(p.field, p.usedFolders))
}

// findMaskFolders matches class folders such as masks or cat_gt.
func (c *checker) findMaskFolders(p *profile) *question {
	isNamed := func(f treeNode) bool { return hasMatchingWord(f.displayName(), maskWord) }
	photos := slices.IndexFunc(p.classFolders, func(f treeNode) bool { return !isNamed(f) })
	if photos < 0 { // such as mask, no_mask and masks
		photos = slices.IndexFunc(p.classFolders[:min(len(p.classFolders), maxFewValues)], c.hasPhoto)
	}
	if photos < 0 {
		return nil
	}
	var masks []string
	for _, f := range p.classFolders {
		if !isNamed(f) || slices.Contains(masks, normalizeName(f.displayName())) {
			continue
		}
		// Numbered names have twins by coincidence, as in with_mask and without_mask, or truth and lie.
		mayBeClass := hasWord(f.name, "mask", "label") || len(c.classes) < 3
		hasTwins := !mayBeClass && len(p.classFolders) <= maxComparedClasses && c.findTwinsInClasses(f, p.classFolders, nil)
		if hasTwins || c.holdsMasks(f) && c.hasPhoto(p.classFolders[photos]) {
			masks = append(masks, normalizeName(f.displayName()))
		}
	}
	if masks == nil {
		return nil
	}
	return &question{
		fmt.Sprintf("the folders %s would be classes, but they seem to hold masks", plain.JoinTruncated(masks, maxListedNames)),
		[]Alternative{c.chooseFilter(clause{p.name, masks, true}, "leave out the masks"), c.chooseIgnore(p.name, "they are classes")},
	}
}

// isLikelierCopy reports whether f, whose images also occur in other folders, is the copy: it is
// larger than those, or as large and has the longer name.
func (c *checker) isLikelierCopy(f treeNode, siblings []treeNode) bool {
	return !slices.ContainsFunc(siblings, func(other treeNode) bool {
		isLikelier := other.total > f.total || other.total == f.total && len(other.name) > len(f.name)
		return other != f && isLikelier && c.findTwinsInClasses(other, siblings, c.haveSameContent)
	})
}

// hasMaskClass reports whether a class has the word mask in its name.
func (c *checker) hasMaskClass() bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(c.classes)), func(name string) bool { return strings.Contains(name, "mask") })
}

// findTwinsInClasses reports whether each of a few images in f has one with the same stem in a
// sibling folder, for which alike, if it is not nil, is true.
func (c *checker) findTwinsInClasses(f treeNode, siblings []treeNode, alike func(a, b int) bool) bool {
	const maxCompared = 8 // numbered names repeat in all classes
	for _, i := range sampleIndices(f.total, 3) {
		compared := 0
		isTwin := func(other treeNode) bool {
			if other == f || compared == maxCompared || path.Dir(other.relPath) != path.Dir(f.relPath) {
				return false
			}
			twin := c.findCounterpart(f.first+i, f, other)
			if twin >= 0 {
				compared++
			}
			return twin >= 0 && (alike == nil || alike(f.first+i, twin))
		}
		if !slices.ContainsFunc(siblings, isTwin) {
			return false
		}
	}
	return f.total > 1
}

// gathersNames reports whether each of some images in f has its stem in exactly one sibling folder,
// and not all in the same. Short names may repeat by coincidence, so they must be those of masks.
func (c *checker) gathersNames(f treeNode, siblings []treeNode) bool {
	const samples = 12
	owners := map[treeNode]bool{}
	for _, i := range sampleIndices(f.total, samples) {
		name, found := stem(c.finder.images[f.first+i].Name), 0
		for _, other := range siblings {
			if other != f && other.findStem(name, -1) >= 0 && path.Dir(other.relPath) == path.Dir(f.relPath) {
				owners[other], found = true, found+1
			}
		}
		if found != 1 {
			return false
		}
	}
	const minDistinctive = 12 // characters
	if len(owners) < 2 || f.total < samples {
		return false
	}
	hasPhotos := slices.ContainsFunc(siblings, func(other treeNode) bool { return owners[other] && c.hasPhoto(other) })
	return len(stem(c.finder.images[f.first].Name)) >= minDistinctive || hasPhotos && c.holdsMasks(f)
}

// checkFolderEncoding notes folders whose names are not UTF-8. It rejects class folders if the assumed
// encoding gives two of them the same name.
func (m *labeler) checkFolderEncoding() error {
	byName := map[string]treeNode{}
	for _, f := range m.fields {
		for _, p := range f.classFolders {
			if utf8.ValidString(p.name) {
				continue
			}
			name := normalizeName(p.name)
			if other, ok := byName[name]; ok && other.name != p.name && m.options.Mode == Checked {
				return data.Errorf("open dataset %s: the names of the class folders %q and %q are in an unknown encoding; "+
					"rename them in UTF-8, for example with convmv, or pass the archive that they came from", m.dir, other.relPath, p.relPath)
			} else if len(byName) == 0 {
				m.summary.addNote("the folder name %q is not UTF-8, so its encoding is assumed to be Windows-1252: %s", p.name, name)
			}
			byName[name] = p
		}
	}
	if name := m.tree.top.findInvalidName(); name != "" && len(byName) == 0 {
		m.summary.addNote("the folder name %q is not UTF-8, so its encoding may differ from that of the tables", name)
	}
	return nil
}

// findInvalidName returns the name of a folder below f that is not UTF-8, or "".
func (f *folder) findInvalidName() (name string) {
	for i := 0; i < len(f.folders) && name == ""; i++ {
		if name = f.folders[i].name; utf8.ValidString(name) {
			name = f.folders[i].findInvalidName()
		}
	}
	return name
}
