package check

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
)

// This file has the rules that doubt class folders by comparing their names.

// copyNumber matches the end of "cat (2)" and cat_2.
const copyNumber = `[ _-]\(?\d\)?`

var endsInCopyNumber = regexp.MustCompile(copyNumber + `$`)

// findRespelledClasses matches class folders whose names differ only in Unicode compatibility form,
// trailing dots and spaces, or the number of a copy. Letter case may distinguish classes.
func (c *checker) findRespelledClasses(p *profile) (doubts []*dataset.Question) {
	names := map[string]bool{}
	bySpelling := map[string]string{}
	folders := slices.DeleteFunc(slices.Clone(p.ClassFolders), func(f filetree.Node) bool {
		name := naming.NormalizeName(f.DisplayName())
		isRepeated := names[name]
		names[name] = true
		return isRepeated
	})
	slices.SortStableFunc(folders, func(a, b filetree.Node) int { return len(a.Name) - len(b.Name) }) // the original is first

	// Some varieties are numbered, as Pear and Pear 2, but not all of them.
	numbered := 0
	for name := range names {
		if original := endsInCopyNumber.ReplaceAllString(name, ""); original != name && names[original] {
			numbered++
		}
	}
	areAllNumbered := numbered > 1 && 2*numbered >= len(names)

	for _, f := range folders {
		name := naming.NormalizeName(f.DisplayName())
		spelling := name
		original := endsInCopyNumber.ReplaceAllString(name, "")
		isNumberedCopy := areAllNumbered || strings.HasSuffix(name, ")")
		if names[original] && isNumberedCopy {
			spelling = original
		}
		spelling = strings.TrimRight(norm.NFKC.String(spelling), ". ")

		first, ok := bySpelling[spelling]
		if !ok || utf8.RuneCountInString(spelling) < 2 { // single characters are classes in handwriting
			bySpelling[spelling] = name
			continue
		}

		var merge []reading.Alternative
		if c.Description.Primary().Labels == reading.ByFolders && c.isDeepestLevel(p) && norm.NFKC.IsNormalString(first+name) {
			merge = append(merge, reading.Choose("labels", `([^/]+?)(?:`+copyNumber+`)?[. ]*/[^/]+$`, "drop final numbers and dots from the names of all classes"))
		}
		doubts = append(doubts, c.askAboutClass(p, f, fmt.Sprintf("%q seems to be the same class as %q; if it is, merge the folders", name, first), merge...))
	}
	return doubts
}

// findSplitsAsClasses matches class folders that are splits with misspelt or foreign names.
func (c *checker) findSplitsAsClasses(p *profile) *dataset.Question {
	a, ok := dataset.SuggestGuessedSplits(p.ClassFolders)
	if !ok || c.Overrides.SplitColumn != "" {
		return nil
	}
	reason := fmt.Sprintf("the folders %s would be classes, but they are named like splits", plain.JoinTruncated(dataset.DistinctValues(p.UsedFolders), naming.MaxListedNames))
	return &dataset.Question{Reason: reason, Alternatives: []reading.Alternative{a, c.ChooseIgnore(p.Name, "they are classes")}}
}

// findGroupsAsClasses matches class folders that are all numbered patients, videos, days or the like.
func (c *checker) findGroupsAsClasses(p *profile) *dataset.Question {
	isOther := func(f filetree.Node) bool {
		return !naming.NumberedRecording.MatchString(f.Name) && !naming.CaptureFolder.MatchString(f.Name)
	}
	if len(p.ClassFolders) < 2 || c.Overrides.Labels != "" || c.Summary.FromFile || slices.ContainsFunc(p.ClassFolders, isOther) {
		return nil
	}

	return &dataset.Question{
		Reason:       fmt.Sprintf("the folders %s may be groups of images rather than classes", plain.JoinTruncated(dataset.DistinctValues(p.UsedFolders), 3)),
		Alternatives: []reading.Alternative{reading.Choose("labels", reading.ByFolders, "they are classes")},
		IsOpen:       true,
	}
}
