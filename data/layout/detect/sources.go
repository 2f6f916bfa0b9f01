package detect

import (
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

// This file describes the images and labels of one split.

// describeSplit returns the source of a split, or nil if the dataset lacks it. primary is nil for the first one.
func (g *detector) describeSplit(split data.Split, primary *reading.Source) (*reading.Source, error) {
	own := g.roles[split]
	dir, hasDir := g.splitDirs[split]
	if !hasDir {
		dir = g.trainDir
	}
	if dir.Folder == nil || !hasDir && own == nil && split != data.Train {
		return nil, nil
	}
	if primary == nil {
		return g.describePrimary(split, dir)
	}

	shared := g.roles[""]
	isShared := shared != nil && shared.Name == primary.RowsFile() && hasDir && g.reachesOtherSplits(shared, g.trainDir) && g.namesImageIn(shared, dir)
	if isShared && (len(shared.SplitColumns()) > 0 || shared.HasColumns(g.flags.SplitColumn)) {
		return nil, g.rejectTable(own)
	}

	s := g.newSource(dir, primary.Labels)
	isLabeled, err := g.labelsSplit(own, split, primary)
	switch hasClassFolders := g.hasClassFolders(dir); {
	case err != nil:
		return nil, err
	case isLabeled && hasClassFolders && g.flags.Labels == "" && !g.equalsClassFolders(own, dir):
		return nil, g.askAboutFoldersAndTable(own, dir)
	case isLabeled && (reading.IsTable(primary.Labels) || hasDir && !hasClassFolders && areFolderLabels(primary.Labels)):
		s.Labels = own.Name
		return s, nil
	case !hasDir && split == data.Test && tables.SplitOfTable(primary.Labels) == data.Train:
		s.Labels = reading.None
	case !hasDir:
		s.Images = slices.Clone(primary.Images)
	case isShared && reading.IsTable(primary.Labels):
	case areFolderLabels(primary.Labels) || reading.IsTable(primary.Labels):
		if err := g.labelByFolders(s, split, dir, primary); err != nil {
			return nil, err
		}
	}

	if own != nil && (s.Labels != reading.None || !hasDir) {
		s.List = own.Name
	}
	return s, nil
}

// rejectTable stops if there is a table t.
func (g *detector) rejectTable(t *tables.Table) error {
	if t == nil {
		return nil
	}
	return g.askAboutTables([]*tables.Table{t})
}

// describePrimary returns the source of the split that defines the classes, or nil if it has no images. They are in dir.
func (g *detector) describePrimary(split data.Split, dir filetree.Node) (*reading.Source, error) {
	list := g.roles[split]
	table := g.roles[""]
	if list != nil && g.hasLabels(list) {
		table = list
		list = nil
	}
	if table != nil && table == g.roles[""] && len(g.splitDirs) > 0 && g.reachesOtherSplits(table, dir) {
		assignsSplits := len(table.SplitColumns()) > 0 || table.HasColumns(g.flags.SplitColumn)
		if assignsSplits || !g.namesImageIn(table, dir) || g.namesFurtherImages(table, dir) {
			dir = g.root
		}
	}

	s := g.newSource(dir, g.flags.Labels)
	hasLabels := table != nil && g.hasLabels(table)
	usesTable := reading.IsTable(s.Labels)
	if s.Labels == "" && hasLabels {
		var err error
		if usesTable, err = g.prefersTable(table, split, dir); err != nil {
			return nil, err
		}
	}

	if usesTable {
		s.Labels = table.Name
	} else {
		if dir == g.root && len(g.splitDirs) > 0 {
			dir = g.trainDir
		}
		if isFound, err := g.labelByPaths(s, split, dir); !isFound {
			return nil, err
		}
		if list == nil && table != nil && g.selectsImages(table) {
			list = table
		} else if table != nil {
			g.unexplained = append(g.unexplained, table)
		}
	}
	if list != nil {
		s.List = list.Name
	}

	s.Override(g.flags)
	if !usesTable {
		s.LabelColumn = nil
	}
	return s, CompleteColumns(g.Reader, s, s)
}

// reachesOtherSplits reports whether t names images outside dir, or assigns rows to a split that has its own folder.
func (g *detector) reachesOtherSplits(t *tables.Table, dir filetree.Node) bool {
	for split := range g.FindAssignedSplits(t) {
		if own, ok := g.splitDirs[split]; ok && own != dir {
			return true
		}
	}
	return !g.namesOnlyImagesIn(t, dir)
}

// namesFurtherImages reports whether t names images that are neither in dir nor in the folder of a split.
func (g *detector) namesFurtherImages(t *tables.Table, dir filetree.Node) bool {
	return slices.ContainsFunc(g.listSubfolders(g.root), func(f filetree.Node) bool {
		isSplit := slices.Contains(slices.Collect(maps.Values(g.splitDirs)), f)
		return f != dir && !isSplit && g.namesImageIn(t, f)
	})
}

// prefersTable reports whether a standard table labels the images in dir. If they are in class folders, it must agree with
// those, and is needed only if another split has no folders.
func (g *detector) prefersTable(t *tables.Table, split data.Split, dir filetree.Node) (bool, error) {
	if !g.hasClassFolders(g.trainDirOr(dir)) {
		return true, nil
	}
	if !g.equalsClassFolders(t, dir) && !g.equalsClassFolders(t, g.root) {
		return false, g.askAboutFoldersAndTable(t, dir)
	}
	for other, p := range g.splitDirs {
		if own := g.roles[other]; other != split && own != nil && g.hasLabels(own) && !g.hasClassFolders(p) {
			return t.FindLabelColumns(&g.flags) != nil, nil
		}
	}
	return g.flags.LabelColumn != nil, nil
}

// trainDirOr returns the folder of the training images if dir is the one around all splits, and otherwise dir.
func (g *detector) trainDirOr(dir filetree.Node) filetree.Node {
	if dir == g.root && g.trainDir.Folder != nil {
		return g.trainDir
	}
	return dir
}

func (g *detector) askAboutFoldersAndTable(t *tables.Table, dir filetree.Node) error {
	names := dataset.ClassNames(dataset.ClassesIn(g.findClassParent(g.trainDirOr(dir))))
	reason := fmt.Sprintf("both the folders (%s) and %s may provide the labels, and they differ", plain.JoinTruncated(names, 3), t.Name)
	return g.AskForLayout(reason)
}

// selectsImages reports whether a standard table that provides no labels is a list: it is named for a split, or it assigns the splits.
func (g *detector) selectsImages(t *tables.Table) bool {
	if g.findSplitOf(t) != "" {
		return naming.ParseSplitName(naming.Stem(t.Name)) != ""
	}
	assignsSplits := len(t.SplitColumns()) > 0 && g.flags.SplitColumn == "" || t.HasColumns(g.flags.SplitColumn)
	return assignsSplits && len(g.splitDirs) == 0
}

// labelsSplit reports whether t, the table of a validation or test split, has labels. t may be nil.
func (g *detector) labelsSplit(t *tables.Table, split data.Split, primary *reading.Source) (bool, error) {
	if t == nil || !g.hasLabels(t) {
		return false, nil
	}
	others := t.OtherColumns(&g.flags)
	if reading.IsTable(primary.Labels) && t.Header != nil && len(primary.LabelColumn) == 1 {
		train, _ := g.OpenTable(primary.Labels, primary) // it has been opened
		column := t.ColumnIndex(primary.LabelColumn[0])
		isFeature := func(i int) bool { return train.HasColumns(t.ColumnName(i)) }
		switch {
		case train.Header == nil:
		case column >= 0:
			others = []int{column}
		case !slices.ContainsFunc(others, func(i int) bool { return !isFeature(i) }):
			return false, nil
		default:
			reason := fmt.Sprintf("%s lacks the column %s of %s", t.Name, primary.LabelColumn[0], train.Name)
			return false, g.AskForLayout(reason, g.ChooseIgnore(t.Name, "ignore the file"))
		}
	}
	// The test table of a competition has a placeholder.
	return split != data.Test || slices.ContainsFunc(others, t.HasSeveralValues), nil
}
