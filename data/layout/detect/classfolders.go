package detect

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
)

// This file has the rules for labels in folders.

// findClassParent skips the wrapper folders in dir.
func (g *detector) findClassParent(dir filetree.Node) filetree.Node {
	if dir == g.root {
		return dir
	}
	return dir.SkipAllWrappers()
}

// listClasses returns the folders in parent that belong to no other split.
func (g *detector) listClasses(parent filetree.Node) []dataset.Class {
	splitDirs := slices.Collect(maps.Values(g.splitDirs))
	return slices.DeleteFunc(dataset.ClassesIn(parent), func(c dataset.Class) bool {
		return slices.Contains(splitDirs, c.Node) || !g.isValData && g.IsInValData(c.RelPath+"/")
	})
}

// hasClassFolders reports whether the images in dir do not share one folder.
func (g *detector) hasClassFolders(dir filetree.Node) bool {
	parent := g.findClassParent(dir)
	return len(g.listClasses(parent))+min(len(parent.Images), 1) > 1
}

// labelByPaths gives the primary source s labels from its folders or names, unless it has some. It returns false if there are
// none, and also an error unless other splits have tables.
func (g *detector) labelByPaths(s *reading.Source, split data.Split, dir filetree.Node) (bool, error) {
	parent := g.findClassParent(dir)
	classes := g.listClasses(parent)
	s.Images = []string{g.DescriptionPath(dir.RelPath)}
	if s.Labels != "" && s.Labels != reading.ByFolders {
		return true, nil
	}

	if len(classes) > 1 || len(classes) == 1 && split == data.Val {
		s.Images = []string{g.DescriptionPath(parent.RelPath)}
		s.Labels = reading.ByFolders
		err := g.checkClassFolders(parent)
		return err == nil, err
	}
	if pattern := g.matchKnownPattern(parent); pattern != "" && s.Labels == "" {
		s.Labels = pattern
		return true, nil
	}

	hasOtherTables := slices.ContainsFunc([]data.Split{data.Val, data.Test}, func(split data.Split) bool {
		return g.roles[split] != nil && g.hasLabels(g.roles[split])
	})
	if hasOtherTables && g.splitDirs[split].Folder == nil && split == data.Train {
		return false, nil
	}

	// The images that a model is evaluated on may have a single class.
	if n := len(g.chain); n > 1 && dir == g.root && len(classes) == 0 {
		if name := naming.NormalizeName(dir.DisplayName()); g.isValData || g.AreModelClasses([]string{name}) {
			s.Images = []string{g.DescriptionPath(g.chain[n-2].RelPath)}
			s.Labels = reading.ByFolders
			return true, nil
		}
	}
	return false, g.noLabelsError(parent)
}

// labelByFolders completes the source of a validation or test split that has a folder, but no table of labels.
func (g *detector) labelByFolders(s *reading.Source, split data.Split, dir filetree.Node, primary *reading.Source) error {
	names := dataset.ClassNames(g.listClasses(g.findClassParent(g.trainDirOr(cmp.Or(g.trainDir, dir)))))
	isClass := func(name string) bool { return slices.Contains(names, name) }
	parent := dir.SkipWrappers(isClass)
	classes := dataset.ClassesIn(parent)

	isOneClass := len(classes) == 1 && (isClass(classes[0].Name) || split == data.Val && !naming.StructuralName.MatchString(classes[0].Name))
	switch {
	case len(classes) > 1 || isOneClass:
	case split == data.Test:
		s.Labels = reading.None
		return nil
	default:
		reason := fmt.Sprintf("the validation images in %s have neither class folders nor a table, which --val-data can name", dir.RelPath)
		return g.AskForLayout(reason, reading.Choose("val-data", reading.None, "ignore them, and hold out training images for validation"))
	}

	if primary.Labels != reading.ByFolders && !reading.IsTable(primary.Labels) {
		return nil
	}
	s.Images = []string{g.DescriptionPath(parent.RelPath)}
	s.Labels = reading.ByFolders
	return g.checkClassFolders(parent)
}

// checkClassFolders stops unless all images in parent are in class folders without subfolders, or the user has declared those.
func (g *detector) checkClassFolders(parent filetree.Node) error {
	if g.flags.Labels == reading.ByFolders || g.isValData && g.Overrides.Labels == reading.ByFolders {
		return nil
	}
	if len(parent.Images) > 0 {
		return g.AskForLayout(fmt.Sprintf("%s is in no class folder", path.Join(parent.RelPath, parent.Images[0])))
	}

	classes := g.listClasses(parent)
	for _, c := range classes {
		inner := c.SkipAllWrappers()
		if len(inner.ImageFolders())+min(len(inner.Images), 1) > 1 {
			return g.AskForLayout(fmt.Sprintf("%s has subfolders, such as %s, so the classes may be at several levels", c.RelPath, inner.ImageFolders()[0].RelPath))
		}
	}

	names := dataset.ClassNames(classes)
	if slices.ContainsFunc(names, naming.StructuralName.MatchString) && !g.AreModelClasses(names) || areNamedLikeSplits(names) {
		return g.AskForLayout(fmt.Sprintf("the folders %s may be parts of the dataset rather than classes", plain.JoinTruncated(names, naming.MaxListedNames)))
	}
	return nil
}

// areNamedLikeSplits reports whether the names have words for different splits, as cars_train and cars_test do, and at most one has none.
func areNamedLikeSplits(names []string) bool {
	splits := map[data.Split]int{}
	for _, name := range names {
		split, _ := naming.SplitFromName(name)
		splits[split]++
	}
	others := splits[""]
	delete(splits, "")
	return len(splits) > 1 && others <= 1 && len(splits) == len(names)-others
}
