package detect

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/layout/tables"
	"mp/internal/fspath"
)

// This file decides which images a table of --val-data outside the dataset lists. Exports number their images
// independently, so its rows may match the dataset's images by coincidence.

// comparedImages is the number of listed images whose namesakes are compared.
const comparedImages = 3

// findListedFolder returns the outside folder of the images that t lists, or "" if they are the dataset's.
func (g *detector) findListedFolder(t *tables.Table, train *reading.Source) string {
	dir := filepath.Dir(t.File)
	if !t.ListsExisting || filetree.IsFile(filepath.Join(dir, tables.CellAt(t.Sample[0], t.ImageCandidates[0]))) {
		return dir
	}
	if naming.HasWord(filepath.Base(dir), "annotations", "annotation", "labels", "meta", "metadata") {
		dir = filepath.Dir(dir)
	}

	listed := g.sampleListedImages(t)
	candidates := []string{dir}
	if g.enclosesDataset(dir) { // the other folders of a project may be test images, or versions of the dataset
		candidates = g.listFoldersNamedLike(t, dir)
		if len(candidates) > 0 && !g.areTrainingImages(listed, train) {
			return ""
		}
	}

	candidates = slices.DeleteFunc(candidates, func(folder string) bool {
		return len(listed) == 0 || slices.ContainsFunc(listed, func(at int) bool { return !g.hasOtherNamesake(t, folder, at) })
	})
	if len(candidates) != 1 || !g.AppliesRevision(reading.ResolvedColumns) {
		return ""
	}
	g.Summary.AddNote("%s labels the images in %s; for those of the same names in the dataset, copy it into the dataset", t.Name, candidates[0])
	return candidates[0]
}

// sampleListedImages returns the first images of the dataset that the rows of t may name.
func (g *detector) sampleListedImages(t *tables.Table) (images []int) {
	for _, row := range t.Sample {
		at := t.FindImage(g.Reader, row, t.ImageCandidates[0], filetree.Query{})
		if at == filetree.Ambiguous {
			first := filetree.Missing
			isFirst := func(i int) bool {
				if first == filetree.Missing {
					first = i
				}
				return i == first
			}
			at = t.FindImage(g.Reader, row, t.ImageCandidates[0], filetree.Query{Scope: isFirst})
		}
		if at >= 0 {
			images = append(images, at)
		}
		if len(images) == comparedImages {
			break
		}
	}
	return images
}

func (g *detector) enclosesDataset(dir string) bool {
	return strings.HasPrefix(fspath.Resolve(g.Dir)+"/", strings.TrimSuffix(fspath.Resolve(dir), "/")+"/")
}

// listFoldersNamedLike returns the folders in dir, or next to the dataset, that have the name or the split of t.
func (g *detector) listFoldersNamedLike(t *tables.Table, dir string) (folders []string) {
	split := tables.SplitOfTable(t.Name)
	for _, parent := range slices.Compact([]string{fspath.Resolve(dir), filepath.Dir(fspath.Resolve(g.Dir))}) {
		for _, folder := range listSubfolders(parent) {
			own, _ := naming.SplitFromName(filepath.Base(folder))
			isNamedAlike := filepath.Base(folder) == naming.Stem(t.Name) || own == split && isEvaluationSplit(split)
			if isNamedAlike && !g.enclosesDataset(folder) {
				folders = append(folders, folder)
			}
		}
	}
	return folders
}

func listSubfolders(dir string) (folders []string) {
	entries, _ := os.ReadDir(dir) // an unreadable folder has no images
	for _, e := range entries {
		if folder := filepath.Join(dir, e.Name()); !e.Type().IsRegular() && !naming.IsSystemPath(e.Name()) {
			folders = append(folders, folder)
		}
	}
	return folders
}

// areTrainingImages reports whether train has all of the images, unlike those that were held out of its table.
func (g *detector) areTrainingImages(images []int, train *reading.Source) bool {
	others := slices.DeleteFunc(slices.Clone(images), g.splitDirs[data.Train].ContainsImage)
	if len(others) > 0 || train.RowsFile() == "" {
		return len(others) == 0
	}

	t, err := g.OpenImageList(train.RowsFile(), train)
	if err != nil {
		return false // CompleteColumns reports it
	}
	unlisted := slices.Clone(images)
	column := t.ImageColumns()[0]
	_ = t.ForEachRow(func(_ int, cells []string) error { // inspect has reported errors
		at := t.FindImage(g.Reader, cells, column, filetree.Query{Scope: g.splitDirs[data.Train].ContainsImage})
		unlisted = slices.DeleteFunc(unlisted, func(i int) bool { return i == at })
		return nil
	})
	return len(unlisted) == 0
}

// hasOtherNamesake reports whether dir, or one of two levels of folders in it, has a file that t may list and that
// is named like an image of the dataset, and whether no file of that name there is a copy of the image.
func (g *detector) hasOtherNamesake(t *tables.Table, dir string, image int) bool {
	file := g.Path(g.Finder.Images[image].Name)
	content, err := os.ReadFile(file)
	if err != nil {
		return false // packing reports it
	}

	folders := []string{dir}
	for _, folder := range listSubfolders(dir) {
		folders = append(append(folders, folder), listSubfolders(folder)...)
	}

	isFound := false
	for _, folder := range folders {
		namesake := filepath.Join(folder, filepath.Base(file))
		if !filetree.IsFile(namesake) {
			continue
		}
		if other, err := os.ReadFile(namesake); err != nil || bytes.Equal(other, content) {
			return false
		}
		isInTest := slices.Contains(naming.ListFolderSplits(strings.TrimPrefix(namesake, dir)), data.Test)
		isFound = isFound || !isInTest || tables.SplitOfTable(t.Name) == data.Test
	}
	return isFound
}

// listsWholeTestFolder reports whether t, like the solution of a competition, has one row for each image in test, and
// cannot have been held out of the training table.
func (g *detector) listsWholeTestFolder(t *tables.Table, test filetree.Node, train *reading.Source) bool {
	if test.Folder == nil {
		return false
	}
	if only, shared, _ := coverage(t, g.Reader, test); only+shared != test.Total {
		return false
	}

	var namesakes []int
	for _, row := range t.Sample[:min(len(t.Sample), comparedImages)] {
		if at := t.FindImage(g.Reader, row, t.ImageCandidates[0], filetree.Query{Scope: g.splitDirs[data.Train].ContainsImage}); at >= 0 {
			namesakes = append(namesakes, at)
		}
	}
	return g.areTrainingImages(namesakes, train)
}
