package detect

import (
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
)

// checkAdditions stops if a known dataset has tables or folders of images that are not its own, unless flags give its labels or splits.
func (g *detector) checkAdditions(k knownDataset, d reading.Description) error {
	if !g.AsksQuestions() || g.flags.Labels != "" || g.flags.SplitColumn != "" || g.Options.ValData != "" {
		return nil
	}
	isComplete := true
	for split, s := range k.parse().Splits {
		isComplete = isComplete && (s.RowsFile() == "" || d.Splits[split] != nil)
	}
	g.MustCoverImages = isComplete && !k.omitsImages && reflect.ValueOf(g.flags).IsZero()

	var own []string
	for _, s := range d.Sources() {
		own = slices.Concat(own, s.Images, []string{s.Labels, s.List, s.IDs}, d.Classes)
	}
	extras := regexp.MustCompile(`(?i)(^|/)(` + k.extras + `)(/|$)`)
	isOwn := func(name string) bool { return slices.Contains(own, name) || extras.MatchString(name) }

	if f, ok := findAddedFolder(g.chain[0], own, isOwn); ok {
		return g.AskForLayout(fmt.Sprintf("%s has images, but is not part of %s", f.RelPath, k.name), g.ChooseToLeaveOut(f))
	}

	found, _ := g.SortTables(slices.DeleteFunc(g.ListTextFiles(g.chain[0]), isOwn))
	var added []string
	for _, t := range found {
		added = append(added, t.Name)
	}
	if added != nil {
		reason := fmt.Sprintf("%s names images, but is not part of %s", added[0], k.name)
		return g.AskForLayout(reason, g.ChooseIgnoreAll(added, "ignore "+plain.JoinTruncated(added, naming.MaxListedNames)))
	}
	return nil
}

// findAddedFolder returns a folder of images below p that is not the dataset's own, and encloses none of its paths.
func findAddedFolder(p filetree.Node, paths []string, isOwn func(string) bool) (filetree.Node, bool) {
	for _, f := range p.ImageFolders() {
		if isOwn(f.RelPath) {
			continue
		}
		if !slices.ContainsFunc(paths, func(name string) bool { return strings.HasPrefix(name, f.RelPath+"/") }) {
			return f, true
		}
		if inner, ok := findAddedFolder(f, paths, isOwn); ok {
			return inner, true
		}
	}
	return p, false
}
