package detect

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
)

// proposal holds the facts from which the label rules complete the source of one split.
type proposal struct {
	*detector
	split       data.Split
	dir         filetree.Node   // the folder with the split's images
	hasFolder   bool            // the split has a folder of its own
	train       *reading.Source // nil if this split defines the classes
	table, list *tables.Table   // the tables that label and select its images; may be nil

	source *reading.Source // the result
}

// proposeSource returns the source of a split, or nil if the dataset lacks the split. train is the
// source of the training split, or nil if that is not known yet.
func (g *detector) proposeSource(split data.Split, train *reading.Source) (_ *reading.Source, err error) {
	p := &proposal{detector: g, split: split, train: train}
	if p.dir, p.hasFolder = g.splitDirs[split]; !p.hasFolder {
		hasOtherImages := split == data.Train && g.root.Total > g.countImagesInSplitDirs()
		p.dir = g.root
		if len(g.tablesBySplit[split]) == 0 && !hasOtherImages {
			return nil, nil
		}
	}

	if p.table, p.list, err = g.selectTables(split, p.dir, train); err != nil {
		return nil, err
	}

	for _, t := range []*tables.Table{p.table, p.list} {
		if t == nil || !p.hasFolder || !g.root.ContainsImage(p.dir.First) {
			continue
		}
		assignsSplits := t.Split == "" && len(t.SplitColumns()) > 0 && g.Overrides.SplitColumn != reading.None
		if assignsSplits || t.Split == split && !refersOnlyTo(t, g.Reader, p.dir) {
			p.dir = g.root // the table selects images from any folder
		}
	}
	if p.isCoveredBySplitColumn() {
		return nil, nil
	}

	p.source = &reading.Source{Images: []string{g.DescriptionPath(p.dir.RelPath)}}
	if p.list != nil {
		p.source.List = p.list.Name
	}

	rules := otherLabelRules()
	if train == nil {
		rules = primaryLabelRules()
	}
	name, err := applyFirst(g.Reader, rules, p)
	if err == nil && name == "" {
		err = noLabelsError(g.Reader, p.classParent())
	}
	p.source.SetRule(reading.LabelRole, name)
	return p.source, err
}

// isCoveredBySplitColumn reports whether the training table already assigns the split's images.
func (p *proposal) isCoveredBySplitColumn() bool {
	sharesTrainTable := p.table != nil && p.train != nil && p.table.Split != p.split && p.table.Name == p.train.Labels
	return sharesTrainTable && p.train.Images[0] == p.DescriptionPath(p.root.RelPath) && len(p.table.SplitColumns()) > 0
}

func (g *detector) countImagesInSplitDirs() (images int) {
	for _, p := range g.splitDirs {
		images += p.Total
	}
	return images
}

// classParent returns the folder in which the class folders would be.
func (p *proposal) classParent() filetree.Node {
	if p.dir == p.root {
		return p.dir
	}
	return p.dir.SkipAllWrappers()
}

func (p *proposal) matchLabelTable() (bool, error) {
	if p.table != nil {
		p.source.Labels = p.table.Name
	}
	return p.table != nil, nil
}

// matchListedClassFolders matches train/cat and val/cat if a table assigns the splits instead.
func (p *proposal) matchListedClassFolders() (bool, error) {
	matches := p.dir == p.root && p.hasFolder && p.list != nil
	if matches {
		p.source.Labels = reading.ByParent
	}
	return matches, nil
}

func (p *proposal) matchExplicitLabels() (bool, error) {
	p.source.Labels = p.Overrides.Labels
	return p.source.Labels != "" && p.source.Labels != reading.ByFolders, nil
}

// matchClassFolders matches several folders of images. It asks if they are named like parts of a
// dataset.
func (p *proposal) matchClassFolders() (bool, error) {
	parent := p.classParent()
	classes := p.classesIn(parent)
	if len(classes) == 0 || len(classes) == 1 && p.split == data.Train {
		return false, nil
	}

	p.source.Images = []string{p.DescriptionPath(parent.RelPath)}
	p.source.Labels = reading.ByFolders
	if p.Overrides.Labels != "" || !p.areStructural(classes) || p.AreModelClasses(dataset.ClassNames(classes)) {
		return true, nil
	}

	names := dataset.ClassNames(classes)
	alternatives := []reading.Alternative{reading.Choose("labels", reading.ByFolders, dataset.DescribeClasses(names))}
	alternatives = append(alternatives, dataset.SuggestLevels(parent)...)
	if a, ok := dataset.SuggestSplitsInNames(parent.ImageFolders()); ok {
		alternatives = append(alternatives, a)
	}
	isStructural := func(c dataset.Class) bool {
		return naming.StructuralName.MatchString(c.Name) || naming.MaskWord.MatchString(c.Name)
	}
	if structural := slices.DeleteFunc(slices.Clone(classes), func(c dataset.Class) bool { return !isStructural(c) }); len(structural) <= 3 {
		for _, c := range structural {
			alternatives = append(alternatives, p.ChooseToLeaveOut(c.Node))
		}
	}

	reason := fmt.Sprintf("the folders %s may be parts of the dataset rather than classes", plain.JoinTruncated(names, naming.MaxListedNames))
	return false, p.AmbiguityError(reason, append(alternatives, p.SuggestLabels(parent)...))
}

// matchTrainingLabels gives a split the training split's rule for labels, if that needs neither a
// table nor class folders of the split's own.
func (p *proposal) matchTrainingLabels() (bool, error) {
	if reading.IsTable(p.train.Labels) || p.train.Labels == reading.ByFolders && p.hasFolder {
		return false, nil
	}

	// A level of the dataset's folders means nothing in plain class folders elsewhere.
	dependsOnDepth := reading.ParseFolderLevel(p.train.Labels) > 0 || p.LayoutRule == reading.SplitsInClassesRule
	hasSubfolders := func(f filetree.Node) bool { return len(f.Images) < f.Total }
	if dependsOnDepth && p.hasFolder && !p.root.ContainsImage(p.dir.First) && !slices.ContainsFunc(p.dir.ImageFolders(), hasSubfolders) {
		return false, nil
	}

	p.source.Labels = p.train.Labels
	if !p.hasFolder {
		p.source.Images = slices.Clone(p.train.Images)
	}
	isFlatTestFolder := p.hasFolder && p.split == data.Test && isFlat(p.dir)
	if isFlatTestFolder && (p.source.Labels == reading.ByParent || reading.ParseFolderLevel(p.source.Labels) > 0) {
		p.source.Labels = reading.None
	}
	return true, nil
}

// isFlat reports whether the images of a split's folder are directly in it, or in a single folder
// that cannot be a class, as in test/images or test/test.
func isFlat(p filetree.Node) bool {
	subfolders := p.ImageFolders()
	if len(subfolders) != 1 || len(p.Images) > 0 {
		return len(subfolders) == 0
	}
	inner := subfolders[0]
	return (inner.Name == p.DisplayName() || naming.StructuralName.MatchString(inner.Name)) && isFlat(inner)
}

// matchOtherClassFolders matches a split's folder that has training classes, or other folders that
// can only be classes.
func (p *proposal) matchOtherClassFolders() (bool, error) {
	if !p.hasFolder || reading.IsTable(p.train.Labels) && isFlat(p.dir) {
		return false, nil
	}

	inner := p.dir.SkipAllWrappers()
	subfolders := inner.ImageFolders()
	hasSeveralClasses := len(subfolders) > 1 && (p.split == data.Val || reading.IsTable(p.train.Labels))
	hasOneValClass := len(subfolders) == 1 && p.split == data.Val && !naming.StructuralName.MatchString(subfolders[0].Name)

	if found := p.folderSource(p.dir, cmp.Or(p.splitDirs[data.Train], p.root)); found.Labels == reading.ByFolders {
		p.source.Images = found.Images
	} else if hasSeveralClasses || hasOneValClass {
		p.source.Images = []string{p.DescriptionPath(inner.RelPath)}
	} else {
		return false, nil
	}
	p.source.Labels = reading.ByFolders
	return true, nil
}

// matchUnlabeled matches test images. Validation images need labels.
func (p *proposal) matchUnlabeled() (bool, error) {
	p.source.Labels = reading.None
	if p.split != data.Val {
		return true, nil
	}

	var alternatives []reading.Alternative
	isOutside := !p.RootNode().ContainsImage(p.dir.First)
	for _, t := range p.SideTables {
		only, shared, _ := coverage(t, p.Reader, p.dir)
		mayListImages := only > 0 || shared > 0 && !isOutside // otherwise it lists their namesakes in the dataset
		if mayListImages && len(t.OtherColumns(&reading.Source{})) > 0 {
			alternatives = append(alternatives, reading.Choose("val-data", t.Name, "this table has their labels"))
		}
	}
	if name := p.DescriptionPath(p.dir.RelPath) + ".csv"; isOutside && filetree.IsFile(name) {
		alternatives = append(alternatives, reading.Choose("val-data", name, "this table is named like them"))
	}

	reason := fmt.Sprintf("the validation images in %s have neither class folders nor a label file, which --val-data can name",
		cmp.Or(p.source.List, p.DescriptionPath(p.dir.RelPath)))
	return false, p.AmbiguityError(reason, append(alternatives, reading.Choose("val-data", reading.None, "ignore them, and hold out training images for validation")))
}

// classesIn returns the folders in p that are not splits.
func (g *detector) classesIn(p filetree.Node) []dataset.Class {
	splitDirs := slices.Collect(maps.Values(g.splitDirs))
	return slices.DeleteFunc(dataset.ClassesIn(p), func(c dataset.Class) bool { return slices.Contains(splitDirs, c.Node) })
}

// areStructural reports whether the folders are named like splits, numbered chunks or other
// divisions of a dataset instead of like classes.
func (g *detector) areStructural(classes []dataset.Class) bool {
	splits := 0
	for _, c := range classes {
		if split, _ := naming.SplitFromName(c.Name); split != "" {
			splits++
		}
	}
	areSplits := splits > 1 && splits >= len(classes)-1 && len(classes) <= 4
	isStructural := func(c dataset.Class) bool { return naming.StructuralName.MatchString(c.Name) }
	return areSplits || len(classes) < 100 && slices.ContainsFunc(classes, isStructural)
}
