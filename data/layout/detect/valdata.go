package detect

import (
	"bytes"
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/fspath"
	"mp/internal/glob"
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

	top, err := g.locateValData(ctx)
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
func (g *detector) locateValData(ctx context.Context) (top filetree.Node, _ error) {
	name := g.Options.ValData
	if g.isValDataTable() {
		t, err := g.OpenTable(name, &reading.Source{})
		if err != nil {
			return top, err
		}
		name = filepath.Dir(name)
		if filepath.IsLocal(name) || t.ListsExisting && !g.listsNeighbors(t) {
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

// listsNeighbors reports whether t, a table outside the dataset, lists images in its own folder, although the
// dataset has images of the same names.
func (g *detector) listsNeighbors(t *tables.Table) bool {
	const comparedImages = 3
	dir := filepath.Dir(t.File)
	if filetree.IsFile(filepath.Join(dir, tables.CellAt(t.Sample[0], t.ImageCandidates[0]))) {
		return true
	}

	compared := 0
	for _, row := range t.Sample {
		at := t.FindImage(g.Reader, row, t.ImageCandidates[0], filetree.Query{})
		if at == filetree.Ambiguous {
			at = g.findFirstMatch(t, row)
		}
		if at < 0 {
			continue
		}
		if !g.hasOtherNamesake(dir, g.Path(g.Finder.Images[at].Name)) {
			return false
		}
		compared++
		if compared == comparedImages {
			break
		}
	}
	if compared == 0 || !g.AppliesRevision(reading.ResolvedColumns) {
		return false
	}

	g.Summary.AddNote("%s labels the images next to it, and not those of the same names in the dataset; for these, copy it into the dataset", t.Name)
	return true
}

// findFirstMatch returns one of the images that a row may name.
func (g *detector) findFirstMatch(t *tables.Table, row []string) int {
	first := filetree.Missing
	isFirst := func(i int) bool {
		if first == filetree.Missing {
			first = i
		}
		return i == first
	}
	return t.FindImage(g.Reader, row, t.ImageCandidates[0], filetree.Query{Scope: isFirst})
}

// hasOtherNamesake reports whether dir, or one of two levels of folders in it, has a file that is named like
// the dataset's file, and none of these is a copy of it.
func (g *detector) hasOtherNamesake(dir, file string) bool {
	content, err := os.ReadFile(file)
	if err != nil {
		return false // packing reports it
	}

	inner, _ := glob.In(dir, "*") // an unreadable folder has no images
	datasetDir := fspath.Resolve(g.Dir) + "/"
	if strings.HasPrefix(datasetDir, fspath.Resolve(dir)+"/") { // the other folders of a project may be versions of the dataset
		inner = slices.DeleteFunc(inner, func(folder string) bool {
			split, _ := naming.SplitFromName(filepath.Base(folder))
			return !isEvaluationSplit(split)
		})
	}

	folders := append([]string{dir}, inner...)
	for _, folder := range inner {
		entries, _ := os.ReadDir(folder)
		for _, e := range entries {
			if !e.Type().IsRegular() {
				folders = append(folders, filepath.Join(folder, e.Name()))
			}
		}
	}

	isFound := false
	for _, folder := range folders {
		namesake := filepath.Join(folder, filepath.Base(file))
		if !filetree.IsFile(namesake) || strings.HasPrefix(fspath.Resolve(folder)+"/", datasetDir) {
			continue
		}
		if other, err := os.ReadFile(namesake); err != nil || bytes.Equal(other, content) {
			return false
		}
		isFound = true
	}
	return isFound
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
		err = g.useValidationTable(top, around)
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
func (g *detector) useValidationTable(top, around filetree.Node) error {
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
	switch {
	case p.Folder == nil:
		return nil
	case named.Folder != nil && named != p && countListed(named) >= max(countListed(p), 1) && g.AppliesRevision(reading.ResolvedColumns):
		p = named
	case isOutside && !refersOnlyTo(t, g.Reader, p) && countListed(top) > countListed(p) && g.AppliesRevision(reading.ResolvedColumns):
		p = top
	}
	g.splitDirs[data.Val] = p
	return nil
}
