package detect

import (
	"fmt"
	"slices"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/plain"
)

// This file has the rules that decide whether folders named like splits are splits or classes.

// matchSplitFolders matches a training folder that is alone or next to another split. It asks if
// there are no validation images, but another folder could hold them.
func (g *detector) matchSplitFolders() (bool, error) {
	train, hasTrain := g.splitDirs[data.Train]
	if !hasTrain || len(g.splitDirs) == 1 && len(g.others) > 0 {
		return false, nil
	}

	lacksVal := g.Options.ValData == "" && g.splitDirs[data.Val].Folder == nil
	if len(g.splitDirs) > 1 && lacksVal && g.folderSource(g.splitDirs[data.Test], train).Labels == reading.None {
		return true, g.checkValidationFolders(train, g.others, false)
	}
	return true, nil
}

// matchListedTrainFolder matches a training folder whose images a table lists, and no others.
func (g *detector) matchListedTrainFolder() (bool, error) {
	train, hasTrain := g.splitDirs[data.Train]
	if !hasTrain {
		return false, nil
	}
	_, rest := naming.SplitFromName(train.DisplayName())
	return rest == "" && slices.ContainsFunc(g.trainTables(), func(t *tables.Table) bool {
		only, shared, elsewhere := coverage(t, g.Reader, train)
		listsOtherFolders := 2*elsewhere > only+shared // too many for a coincidence of names
		return elsewhere == 0 || shared > 0 && !(listsOtherFolders && g.AppliesRevisedRule())
	}), nil
}

// matchTrainFolderOfClasses matches a training folder with several subfolders. Without flags or
// tables that explain the folders next to it, it asks about them.
func (g *detector) matchTrainFolderOfClasses() (bool, error) {
	train, hasTrain := g.splitDirs[data.Train]
	if !hasTrain || len(train.ImageFolders()) < 2 || g.IsIgnored(reading.FolderLevelName(train.Depth())) {
		return false, nil
	}

	if g.Overrides.Labels == reading.FolderLevelName(train.Depth()) { // train is one of the class folders
		g.Overrides.Labels = reading.ByFolders
		return false, nil
	}
	if g.isLabelInTable(train.DisplayName()) && g.AsksQuestions() && len(g.others) > 0 {
		return false, g.AmbiguityError(fmt.Sprintf("%s is both a folder and a label in %s", train.RelPath, g.Overrides.Labels), []reading.Alternative{
			g.ChooseIgnore(reading.FolderLevelName(train.Depth()), "it is a class, not a split"), g.ChooseOnly(train),
		})
	}

	hasValData := g.Options.ValData != ""
	if hasValData && g.Overrides.Labels == "" && g.isClassInTable(train) && g.AppliesRevisedRule() {
		return false, nil
	}

	hasHints := g.Overrides.Labels != "" || hasValData || len(g.trainTables()) > 0
	if len(train.Images) == 0 && !hasHints {
		return true, g.checkValidationFolders(train, g.others, len(g.others) < 4)
	}
	hasOtherLabels := g.Overrides.Labels != "" && g.Overrides.Labels != reading.ByFolders
	return hasValData || hasOtherLabels, nil
}

// isLabelInTable reports whether the table that --labels names has a label.
func (g *detector) isLabelInTable(label string) bool {
	return slices.ContainsFunc(g.trainTables(), func(t *tables.Table) bool {
		hasLabel := func(column int) bool { return t.ValueCounts(column)[label] > 0 }
		return t.Name == g.Overrides.Labels && slices.ContainsFunc(t.OtherColumns(&reading.Source{}), hasLabel)
	})
}

// isClassInTable reports whether a column of a table has the name of the folder p for its images, and
// for no others.
func (g *detector) isClassInTable(p filetree.Node) bool {
	return slices.ContainsFunc(g.trainTables(), func(t *tables.Table) bool {
		image := t.ImageColumns()[0]
		return slices.ContainsFunc(t.OtherColumns(&reading.Source{}), func(column int) bool {
			differs := func(row []string) bool {
				isInside := p.ContainsImage(t.FindImage(g.Reader, row, image, filetree.Query{}))
				return isInside != (tables.CellAt(row, column) == p.DisplayName())
			}
			values := t.ValueCounts(column)
			return len(values) > 1 && values[p.DisplayName()] > 0 && !slices.ContainsFunc(t.Sample, differs)
		})
	})
}

// matchTableForEachFolder matches a folder such as images next to validation or test folders that have their
// own tables and reuse its file names. It makes that folder the training folder.
func (g *detector) matchTableForEachFolder() (bool, error) {
	_, hasTrain := g.splitDirs[data.Train]
	if hasTrain || len(g.others) != 1 || len(g.root.Images) > 0 || len(g.trainTables()) != 1 {
		return false, nil
	}
	for split := range g.splitDirs {
		if len(g.tablesBySplit[split]) == 0 {
			return false, nil
		}
	}

	t := g.trainTables()[0]
	only, shared, elsewhere := coverage(t, g.Reader, g.others[0])
	listsOtherFolders := 10*elsewhere > only+shared // a few images may have been deleted
	if shared == 0 || listsOtherFolders || len(t.SplitColumns()) > 0 || !g.AppliesRevision(reading.ResolvedColumns) {
		return false, nil
	}
	g.splitDirs[data.Train] = g.others[0]
	g.others = nil
	return true, nil
}

// matchEvaluationFolders matches a dataset that has nothing but validation and test folders.
func (g *detector) matchEvaluationFolders() (bool, error) {
	return len(g.others) == 0 && len(g.root.Images) == 0, nil
}

// treatSplitFoldersAsClasses is the last resort: train is a class, such as a kind of vehicle, and so
// is any other split folder that has neither class folders nor a table.
func (g *detector) treatSplitFoldersAsClasses() (bool, error) {
	hasTables := len(g.trainTables()) > 0
	delete(g.splitDirs, data.Train)
	for split, p := range g.splitDirs {
		isReferenced := hasTables || len(g.tablesBySplit[split]) > 0 || p.RelPath == g.Options.ValData
		labelsFromFolders := g.Overrides.Labels == reading.ByFolders || g.Overrides.Labels == "" && !isReferenced
		if labelsFromFolders && len(p.ImageFolders()) == 0 {
			delete(g.splitDirs, split)
		}
	}
	return true, nil
}

// checkValidationFolders returns an ambiguity error if always is set, or if one of others, the
// folders next to train, shares a class with train and so may contain validation images. Otherwise,
// if train is the only split folder, it is removed from g.splitDirs and becomes a class.
func (g *detector) checkValidationFolders(train filetree.Node, others []filetree.Node, always bool) error {
	var options, unlikely []reading.Alternative
	for _, p := range others {
		if g.folderSource(p, train).Labels != reading.ByFolders {
			continue
		}
		a := reading.Choose("val-data", p.RelPath, fmt.Sprintf("train on %s and validate on %s", train.RelPath, p.RelPath))
		if dataset.IsNamedAsCopy(p.DisplayName(), train.DisplayName()) {
			unlikely = append(unlikely, a)
		} else {
			options = append(options, a)
		}
	}

	if options == nil && unlikely == nil && !always {
		if len(g.splitDirs) == 1 {
			delete(g.splitDirs, data.Train)
		}
		return nil
	}

	options = options[:min(len(options), reading.MaxAlternatives/2)] // leave room for the others
	meaning := fmt.Sprintf("use only %s, and hold out some of it for validation", train.RelPath)
	options = append(options, reading.Choose("val-data", reading.None, meaning))
	if len(g.splitDirs) == 1 {
		names := dataset.ClassNames(dataset.ClassesIn(g.root))
		options = append(options, reading.Choose("labels", reading.ByFolders, "the classes are "+plain.JoinTruncated(names, naming.MaxListedNames)))
	}
	return g.AmbiguityError(fmt.Sprintf("the purpose of %s next to %s is unclear", others[0].RelPath, train.RelPath), append(options, unlikely...))
}
