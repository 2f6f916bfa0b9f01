package detect

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/data/archive"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/lists"
	"mp/internal/plain"
)

// This file finds the folders of the splits.

// findSplitFolders sets g.splitDirs and g.trainDir. It stops unless the splits account for all folders.
func (g *detector) findSplitFolders() error {
	g.splitDirs = map[data.Split]filetree.Node{}
	g.trainDir = g.root
	if reading.IsPathField(g.flags.SplitColumn) {
		return nil
	}

	var others []filetree.Node
	for _, f := range g.listSubfolders(g.root) {
		split := naming.ParseSplitName(f.DisplayName())
		twin, isTaken := g.splitDirs[split]
		switch {
		case isTaken && g.flags.Labels == "":
			reason := fmt.Sprintf("%s and %s both contain %s images; merge the two folders to use both", twin.RelPath, f.RelPath, split)
			return g.AskForLayout(reason, g.ChooseToLeaveOut(f), g.ChooseToLeaveOut(twin))
		case isTaken || split == "":
			others = append(others, f)
		default:
			g.splitDirs[split] = f
		}
	}

	if len(g.splitDirs) == 0 || g.areSplitFoldersClasses(others) {
		clear(g.splitDirs)
		return nil
	}
	if train, ok := g.splitDirs[data.Train]; ok {
		g.trainDir = train
		return g.checkFurtherImages(others)
	}

	switch hasLooseImages := len(g.root.Images) > 0; {
	case len(others) == 0 && !hasLooseImages:
		g.trainDir = filetree.Node{}
	case g.flags.Labels == "" && !g.hasTrainingTable():
		return g.askAboutFurtherFolders(others)
	case len(others) == 1 && !hasLooseImages:
		g.trainDir = others[0]
	}
	return nil
}

// areSplitFoldersClasses reports whether the folders that are named like splits are classes, like the others.
func (g *detector) areSplitFoldersClasses(others []filetree.Node) bool {
	for _, f := range g.splitDirs {
		if f.Total > len(f.Images) {
			return false
		}
	}
	_, hasTrain := g.splitDirs[data.Train]
	isVehicle := hasTrain && len(g.splitDirs) == 1 && (len(others) > 1 || len(others) == 1 && g.isValData && g.found == nil)
	return isVehicle || len(others) > 0 && areFolderLabels(g.flags.Labels)
}

func areFolderLabels(labels string) bool {
	return labels == reading.ByFolders || labels == reading.ByParent || reading.ParseFolderLevel(labels) > 0
}

// hasTrainingTable reports whether a standard table outside the split folders has labels for the training images.
func (g *detector) hasTrainingTable() bool {
	return slices.ContainsFunc(g.found, func(t *tables.Table) bool {
		split := g.findSplitOf(t)
		return isStandard(t) && (split == "" || split == data.Train) && g.hasLabels(t)
	})
}

// checkFurtherImages stops if there are images next to the split folders, unless the table of --labels may have them.
func (g *detector) checkFurtherImages(others []filetree.Node) error {
	if reading.IsTable(g.flags.Labels) {
		t, err := g.OpenImageList(g.flags.Labels, &g.flags)
		if err != nil || !g.namesOnlyImagesIn(t, g.trainDir) {
			return err
		}
	}
	if len(others) > 0 || len(g.root.Images) > 0 && g.flags.Labels == "" {
		return g.askAboutFurtherFolders(others)
	}
	return nil
}

func (g *detector) askAboutFurtherFolders(others []filetree.Node) error {
	var splits []string
	for _, split := range naming.SplitNames() {
		if f, ok := g.splitDirs[split]; ok {
			splits = append(splits, naming.NormalizeName(f.DisplayName()))
		}
	}
	further := lists.Map(others, func(f filetree.Node) string { return f.RelPath })
	further = append(further, g.root.Images[:min(len(g.root.Images), 1)]...)

	keep := reading.Clause{Field: reading.FolderLevelName(g.root.Depth() + 1), Values: splits}
	reason := fmt.Sprintf("the purpose of %s next to %s is unclear", plain.JoinTruncated(further, naming.MaxListedNames), strings.Join(splits, ", "))
	alternatives := []reading.Alternative{g.ChooseFilter(keep, "use only "+strings.Join(splits, ", "))}
	if test, ok := g.splitDirs[data.Test]; ok && len(splits) == 1 {
		alternatives = append(alternatives, g.ChooseToLeaveOut(test))
	}
	if _, hasTrain := g.splitDirs[data.Train]; hasTrain && len(splits) == 1 && len(others) > 1 {
		classes := &reading.Source{Images: []string{g.DescriptionPath(g.root.RelPath)}, Labels: reading.ByFolders}
		d := reading.Description{Splits: map[data.Split]*reading.Source{data.Train: classes}}
		alternatives = append(alternatives, reading.Alternative{Keys: d.String(), Meaning: "train is a class"})
	}
	return g.AskForLayout(reason, alternatives...)
}

// describeSplitsInClasses fills d if the layout is CLASS/SPLIT/IMAGE, and reports whether it is.
func (g *detector) describeSplitsInClasses(d reading.Description) bool {
	classes := g.listSubfolders(g.root)
	if g.flags.Labels != "" || len(classes) < 2 || len(g.root.Images) > 0 || dataset.CountSplitFolders(g.root) > 1 {
		return false
	}

	splits := map[data.Split]*reading.Source{}
	for _, class := range classes {
		if strings.HasSuffix(class.Name, archive.UnpackedSuffix) { // patterns match inside it
			class = class.Unwrap()
		}
		if len(class.Images) > 0 {
			return false
		}
		for _, f := range class.ImageFolders() {
			split := naming.ParseSplitName(f.DisplayName())
			if split == "" || f.Total > len(f.Images) {
				return false
			}

			name := path.Join(g.root.RelPath, "*", f.Name)
			if g.isValData { // an outside folder has no wildcards
				name = g.DescriptionPath(f.RelPath)
			}
			splits[split] = cmp.Or(splits[split], &reading.Source{Labels: `([^/]+)/[^/]+/[^/]+$`})
			if !slices.Contains(splits[split].Images, name) {
				splits[split].Images = append(splits[split].Images, name)
			}
		}
	}
	if splits[data.Train] == nil || len(splits) < 2 {
		return false
	}

	maps.Copy(d.Splits, splits)
	g.unexplained = g.found
	if !g.isValData {
		g.LayoutRule = reading.SplitsInClassesRule
	}
	return true
}
