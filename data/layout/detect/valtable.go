package detect

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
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

// comparedImages is the number of listed images whose namesakes are compared. Some may have been deleted.
const comparedImages = 5

// labelsWord matches what the name of a table adds to that of its folder, as in batch2_labels.csv.
var labelsWord = regexp.MustCompile(`(?i)^(labels?|annotations?)[_ -]|[_ -](labels?|annotations?)$`)

// findListedFolder returns the outside folder of the images that t lists, or "" if they are the dataset's.
func (g *detector) findListedFolder(t *tables.Table, train *reading.Source) string {
	dir := filepath.Dir(t.File)
	if len(t.ImageCandidates) == 0 {
		return dir
	}

	if g.hasPathsFrom(t, dir) {
		return g.narrowToListed(t, dir)
	}
	// The tables in project/splits often have paths that start in project.
	project := filepath.Dir(dir)
	first := tables.CellAt(t.Sample[0], t.ImageCandidates[0])
	isOtherFolder := strings.Contains(first, "/") && !isWithin(filepath.Dir(filepath.Join(project, first)), g.Dir)
	if isOtherFolder && isWithin(g.Dir, project) && g.hasPathsFrom(t, project) {
		if folder := g.narrowToListed(t, project); folder != project {
			return folder
		}
	}
	if !t.ListsExisting {
		return dir
	}

	rows := g.compareWithTraining(t, train)
	hasPartner := train.RowsFile() != "" && filepath.Dir(g.Path(train.RowsFile())) == dir
	if rows.areHeldOut() && (hasPartner || !g.hasEvaluationTable()) {
		return ""
	}

	if naming.HasWord(filepath.Base(dir), "annotations", "annotation", "labels", "meta", "metadata") {
		dir = filepath.Dir(dir)
	}
	candidates := []string{dir}
	if isWithin(g.Dir, dir) { // the other folders of a project may be test images, or versions of the dataset
		if !rows.areTrainedOn() {
			return ""
		}
		candidates = g.listFoldersNamedLike(t, dir)
	}

	listed := g.sampleListedImages(t)
	candidates = slices.DeleteFunc(candidates, func(folder string) bool { return !g.hasOtherNamesakes(t, folder, listed) })
	if len(candidates) != 1 || !g.AppliesRevision(reading.ResolvedColumns) {
		return ""
	}
	g.Summary.AddWarning("%s labels the images in %s, and not those of the same names in the dataset: if it should, copy it into the dataset",
		t.Name, candidates[0])
	return candidates[0]
}

// hasPathsFrom reports whether the first path in t, or else most paths, lead from dir to a file.
func (g *detector) hasPathsFrom(t *tables.Table, dir string) bool {
	exists := func(row []string) bool {
		return filetree.IsFile(filepath.Join(dir, tables.CellAt(row, t.ImageCandidates[0])))
	}
	if exists(t.Sample[0]) {
		return true
	}

	found := 0
	for _, row := range t.Sample {
		if exists(row) {
			found++
		}
	}
	return 2*found > len(t.Sample) && g.AppliesRevision(reading.ResolvedColumns)
}

// narrowToListed implements findListedFolder for paths that are relative to dir. It avoids a folder that
// contains the dataset, because the dataset's images would be found twice.
func (g *detector) narrowToListed(t *tables.Table, dir string) string {
	if !isWithin(g.Dir, dir) {
		return dir
	}

	locate := func(row []string) string { return filepath.Join(dir, tables.CellAt(row, t.ImageCandidates[0])) }
	folder := filepath.Dir(locate(t.Sample[0]))
	isInDataset := isWithin(folder, g.Dir)
	for !isInDataset && !isWithin(g.Dir, filepath.Dir(folder)) {
		folder = filepath.Dir(folder)
	}

	isElsewhere := func(row []string) bool { return !strings.HasPrefix(locate(row), folder+"/") }
	hasOneFolder := isInDataset || !isWithin(g.Dir, folder) && !slices.ContainsFunc(t.Sample, isElsewhere)
	switch {
	case !hasOneFolder || !g.AppliesRevision(reading.ResolvedColumns):
		return dir
	case isInDataset:
		return ""
	}
	return folder
}

// hasEvaluationTable reports whether the dataset has a validation or test table of its own.
func (g *detector) hasEvaluationTable() bool {
	return slices.ContainsFunc(g.SideTables, func(t *tables.Table) bool {
		_, hasLabels := t.LabelColumns(&reading.Source{})
		return isEvaluationSplit(t.Split) && hasLabels
	})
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

// isWithin reports whether the folder inner is outer, or is below it.
func isWithin(inner, outer string) bool {
	return strings.HasPrefix(fspath.Resolve(inner)+"/", strings.TrimSuffix(fspath.Resolve(outer), "/")+"/")
}

// listFoldersNamedLike returns the folders in dir, or next to the dataset, that have the name or the split of t.
func (g *detector) listFoldersNamedLike(t *tables.Table, dir string) (folders []string) {
	split := tables.SplitOfTable(t.Name)
	subject := labelsWord.ReplaceAllString(naming.Stem(t.Name), "")
	for _, parent := range slices.Compact([]string{fspath.Resolve(dir), filepath.Dir(fspath.Resolve(g.Dir))}) {
		for _, folder := range listSubfolders(parent) {
			own, _ := naming.SplitFromName(filepath.Base(folder))
			isNamedAlike := filepath.Base(folder) == subject || own == split && isEvaluationSplit(split)
			if isNamedAlike && !isWithin(g.Dir, folder) {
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

// trainingOverlap counts the sampled rows of a table.
type trainingOverlap struct {
	rows     int
	inFolder int // that name an image in the training folder
	trained  int // of which the training split has the image
}

// areHeldOut reports whether the rows look like those that were removed from the training table.
func (o trainingOverlap) areHeldOut() bool { return o.trained == 0 && 2*o.inFolder > o.rows }

func (o trainingOverlap) areTrainedOn() bool { return 2*o.trained > o.inFolder }

// compareWithTraining looks up the sample of t among the images of train.
func (g *detector) compareWithTraining(t *tables.Table, train *reading.Source) trainingOverlap {
	inFolder := filetree.Query{Scope: g.splitDirs[data.Train].ContainsImage}
	untrained := map[int]bool{}
	for _, row := range t.Sample {
		if at := t.FindImage(g.Reader, row, t.ImageCandidates[0], inFolder); at >= 0 {
			untrained[at] = true
		}
	}

	o := trainingOverlap{rows: len(t.Sample), inFolder: len(untrained), trained: len(untrained)}
	if train.RowsFile() == "" {
		return o
	}
	list, err := g.OpenImageList(train.RowsFile(), train)
	if err != nil {
		return o // CompleteColumns reports it
	}

	column := list.ImageColumns()[0]
	_ = list.ForEachRow(func(_ int, cells []string) error { // inspect has reported errors
		delete(untrained, list.FindImage(g.Reader, cells, column, inFolder))
		return nil
	})
	o.trained -= len(untrained)
	return o
}

// hasOtherNamesakes reports whether most images of the dataset have a namesake that t may list, in dir or in
// two levels of folders below it, and whether no namesake there is a copy.
func (g *detector) hasOtherNamesakes(t *tables.Table, dir string, images []int) bool {
	folders := []string{dir}
	for _, folder := range listSubfolders(dir) {
		folders = append(append(folders, folder), listSubfolders(folder)...)
	}

	matched := map[int]bool{}
	for _, at := range images {
		file := g.Path(g.Finder.Images[at].Name)
		for _, folder := range folders {
			namesake := filepath.Join(folder, filepath.Base(file))
			if !filetree.IsFile(namesake) {
				continue
			}
			if mayBeCopy(file, namesake) {
				return false
			}
			isInTest := slices.Contains(naming.ListFolderSplits(strings.TrimPrefix(namesake, dir)), data.Test)
			if !isInTest || tables.SplitOfTable(t.Name) == data.Test {
				matched[at] = true
			}
		}
	}
	return 2*len(matched) > len(images)
}

// mayBeCopy reports whether two files are equal, or one cannot be read.
func mayBeCopy(a, b string) bool {
	first, firstErr := os.ReadFile(a)
	second, secondErr := os.ReadFile(b)
	return firstErr != nil || secondErr != nil || bytes.Equal(first, second)
}

// listsWholeFolder reports whether t has one row for each image in p, as the solution of a competition does.
func (g *detector) listsWholeFolder(t *tables.Table, p filetree.Node) bool {
	if p.Folder == nil {
		return false
	}
	only, shared, _ := coverage(t, g.Reader, p)
	return only+shared == p.Total
}
