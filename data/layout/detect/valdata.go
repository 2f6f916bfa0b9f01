package detect

import (
	"cmp"
	"context"
	"path/filepath"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
)

// DescribeValidation infers the source of --val-data, which is a folder, an archive or a table. It
// may unpack the archive, add outside images to r.Finder and clear the cache r.Tables.
func DescribeValidation(ctx context.Context, r *dataset.Reader, train *reading.Source) (*reading.Source, error) {
	g := &detector{Reader: r, root: r.RootNode(), splitDirs: map[data.Split]filetree.Node{}, tablesBySplit: map[data.Split][]*tables.Table{}}
	trainDirs, err := r.LocateImages(ctx, train.Images[0])
	if err != nil {
		return nil, err
	}
	g.splitDirs[data.Train] = trainDirs[0]

	top, err := g.locateValData(ctx, train)
	if err != nil {
		return nil, err
	}

	s, err := g.proposeValidation(top, train)
	if err != nil {
		s = nil
	}
	if s = cmp.Or(g.findBetterSource(ctx, top, s, train), s); s == nil {
		return nil, err
	}

	if s.RowsFile() != "" {
		s.SplitColumn = reading.None // it must not move images to another split
	}
	return s, g.selectValidationPart(s, train)
}

func (g *detector) isValDataTable() bool {
	return naming.KindOfExtension(g.Options.ValData) == naming.TextFile
}

func hasLabelsInNames(s *reading.Source) bool {
	return s.Labels != reading.ByFolders && !reading.IsTable(s.Labels)
}

// locateValData returns the folder of --val-data, or the one around its table. It is empty for a table of the dataset's images.
func (g *detector) locateValData(ctx context.Context, train *reading.Source) (top filetree.Node, _ error) {
	name := g.Options.ValData
	if g.isValDataTable() {
		t, err := g.OpenTable(name, &reading.Source{})
		if err != nil {
			return top, err
		}
		if filepath.IsLocal(name) {
			return top, nil
		}
		if name = g.findListedFolder(t, train); name == "" {
			return top, nil
		}
	}

	found, err := g.LocateImages(ctx, name)
	if err != nil {
		return top, err
	}
	clear(g.Tables) // they were inspected without these images
	return found[0], nil
}

func isEvaluationSplit(split data.Split) bool { return split == data.Val || split == data.Test }

// proposeValidation applies the label rules to top, the result of locateValData.
func (g *detector) proposeValidation(top filetree.Node, train *reading.Source) (*reading.Source, error) {
	around := top
	for top.Folder != nil && len(around.Images) == 0 && len(around.ImageFolders()) == 1 && len(around.ImageFolders()[0].ImageFolders()) > 1 {
		around = around.ImageFolders()[0]
	}

	var err error
	if g.isValDataTable() {
		err = g.useValidationTable(top, around, train)
	} else {
		err = g.collectValidationTables(top, around, train)
	}
	if err != nil {
		return nil, err
	}

	s, err := g.proposeSource(data.Val, train)
	if s == nil && err == nil {
		s = &reading.Source{Images: []string{g.DescriptionPath(g.splitDirs[data.Val].RelPath)}, Labels: train.Labels, SplitColumn: reading.None}
	}
	return s, err
}

// collectValidationTables chooses the validation folder in top, and collects its tables. Any split folders are in around.
func (g *detector) collectValidationTables(top, around filetree.Node, train *reading.Source) error {
	splitDirs, _, _ := g.FindSplitFolders(around)
	p := cmp.Or(splitDirs[data.Val], splitDirs[data.Test])
	if p.Folder == nil || len(p.ImageFolders())+len(p.TextFiles) == 0 { // it has no labels of its own
		p = top
	}
	g.splitDirs[data.Val] = p

	if err := g.collectTables(top, data.Val, 2); err != nil {
		return err
	}
	// In an export of several splits, each folder has its own table.
	needsOwnTable := p != top && len(p.ImageFolders()) <= 1 && !hasLabelsInNames(train)
	if len(g.tablesBySplit[data.Val]) == 0 && needsOwnTable {
		return g.collectTables(p, data.Val, 2)
	}
	return nil
}

// useValidationTable opens the table of --val-data, and chooses the folder of its images. The parameters are those of
// collectValidationTables, or empty.
func (g *detector) useValidationTable(top, around filetree.Node, train *reading.Source) error {
	t, err := g.OpenImageList(g.Options.ValData, &reading.Source{})
	if err != nil {
		return err
	}
	t.Split = data.Val
	g.tablesBySplit[data.Val] = []*tables.Table{t}

	isOutside := top.Folder != nil
	if !isOutside {
		chain := g.EnclosingFolders()
		around = chain[len(chain)-1]
	}
	splitDirs, _, _ := g.FindSplitFolders(around)
	p := splitDirs[data.Val]
	if isOutside {
		p = cmp.Or(p, splitDirs[data.Test], top)
	}

	countListed := func(p filetree.Node) int {
		only, shared, _ := coverage(t, g.Reader, p)
		return only + shared
	}
	named := splitDirs[tables.SplitOfTable(t.Name)] // the splits may number their images independently
	isHeldOut := !isOutside && g.compareWithTraining(t, train).areHeldOut()
	switch {
	case p.Folder == nil:
		if isHeldOut {
			named = g.splitDirs[data.Train]
		} else if tables.SplitOfTable(t.Name) == "" && g.listsWholeFolder(t, splitDirs[data.Test]) {
			named = splitDirs[data.Test]
		}
		if named.Folder == nil || !g.hasNamesakesOutside(t, named) || !g.AppliesRevision(reading.ResolvedColumns) {
			return nil
		}
		p = named
	case !isHeldOut && named.Folder != nil && named != p && countListed(named) >= max(countListed(p), 1) && g.AppliesRevision(reading.ResolvedColumns):
		p = named
	case isOutside && !refersOnlyTo(t, g.Reader, p) && countListed(top) > countListed(p) && g.AppliesRevision(reading.ResolvedColumns):
		p = top
	}
	g.splitDirs[data.Val] = p
	return nil
}

// hasNamesakesOutside reports whether all images that t lists are in p, and some of their names are used elsewhere too.
func (g *detector) hasNamesakesOutside(t *tables.Table, p filetree.Node) bool {
	_, shared, elsewhere := coverage(t, g.Reader, p)
	return shared > 0 && elsewhere == 0
}
