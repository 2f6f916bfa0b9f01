package tables

import (
	"path"
	"slices"
	"strings"

	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/internal/textfile"
)

// The numbers in a table of patients or products equal the stems of numbered images by coincidence.
// This file recognises such a table, so that it is joined on its groups instead.

// dropGroupColumns removes the image columns of a table whose rows are groups of images.
func (t *Table) dropGroupColumns(r Resolver) {
	isCoincidence := func(column int) bool {
		mayBeCoincidence := t.hasNumbers(column) && t.IDs == nil && !fileTitle.MatchString(t.Title(column))
		if !mayBeCoincidence || column == t.ColumnIndex(t.ChosenImageColumn) {
			return false
		}
		return (t.hasRowPerFolder(r, column) || t.isKeyOfOtherTable(r, column)) && t.ResolvesColumns()
	}
	if len(t.ImageCandidates) > 0 {
		t.ImageCandidates = slices.DeleteFunc(t.ImageCandidates, isCoincidence)
		t.ListsGroups = len(t.ImageCandidates) == 0
		t.ListsExisting = t.ListsExisting && !t.ListsGroups
	}
}

// dropRepeatingColumns removes the numeric image columns that have at most half as many values as another.
// In the sample of a long table, the numbers of patients seem distinct.
func (t *Table) dropRepeatingColumns(r Resolver) {
	if t.Rows <= len(t.Sample) || len(t.ImageColumns()) < 2 {
		return
	}

	counts := map[int]int{}
	most := 0
	for _, column := range t.ImageCandidates {
		counts[column] = min(t.countDistinct(column), len(r.ListImages())) // the IDs of annotations may outnumber the images
		most = max(most, counts[column])
	}
	t.ImageCandidates = slices.DeleteFunc(t.ImageCandidates, func(column int) bool {
		return 2*counts[column] <= most && t.hasNumbers(column) && t.ResolvesColumns()
	})
}

// countDistinct returns the number of values in all rows of a column.
func (t *Table) countDistinct(column int) int {
	values := map[string]bool{}
	_ = t.ForEachRow(func(line int, cells []string) error { // the check reports an unreadable table
		if line >= t.Start {
			values[CellAt(cells, column)] = true
		}
		return nil
	})
	return len(values)
}

func (t *Table) hasNumbers(column int) bool {
	return slices.ContainsFunc(t.Sample, func(row []string) bool {
		_, isNumber := textfile.ParseIndex(CellAt(row, column))
		return isNumber
	})
}

// listKeyColumns returns the columns that may identify a row: column, and all others if it has serial numbers.
func (t *Table) listKeyColumns(column int) []int {
	columns := []int{column}
	hasSerialNumbers := t.Header != nil && (IndexTitle.MatchString(t.Title(column)) || t.Title(column) == "id")
	for i := 0; hasSerialNumbers && i < min(t.NumColumns(), MaxColumns); i++ {
		seemsDistinct := 10*len(t.ValueCounts(i)) >= 9*len(t.Sample)
		if i != column && seemsDistinct && 10*t.countDistinct(i) >= 9*t.Rows {
			columns = append(columns, i)
		}
	}
	return columns
}

// FoldFolderName ignores letter case and the leading zeros of a number.
func FoldFolderName(name string) string {
	if naming.IsDigits(name) {
		return "0" + strings.TrimLeft(name, "0")
	}
	return textfile.Fold(name)
}

// hasRowPerFolder reports whether the rows name folders, and the images that column would name are in other folders.
func (t *Table) hasRowPerFolder(r Resolver, column int) bool {
	const minFolders = 10 // without a title such as patient_id; fewer may be classes
	folders := r.ListFolderNames()
	images := r.ListImages()

	return slices.ContainsFunc(t.listKeyColumns(column), func(key int) bool {
		matched := map[string]bool{}
		resolved := 0
		for _, row := range t.Sample {
			folder := FoldFolderName(CellAt(row, key))
			at := t.FindImage(r, row, column, filetree.Query{})
			if at >= 0 {
				resolved++
			}
			if folders[folder] && (at < 0 || !isInFolder(images[at].Name, folder)) {
				matched[folder] = true
			}
		}

		listsAllImages := 10*t.Rows >= 9*len(images) && 10*resolved >= 9*len(t.Sample)
		if listsAllImages || 5*len(matched) < 4*len(t.Sample) {
			return false
		}
		hasMostFolders := 5*len(matched) >= 4*min(len(folders)-1, SampleRows)
		return naming.IsGroupTitle(t.Title(key)) || len(matched) > minFolders && hasMostFolders
	})
}

// isInFolder reports whether a path has a folder whose folded name is folder.
func isInFolder(name, folder string) bool {
	return slices.ContainsFunc(strings.Split(path.Dir(name), "/"), func(own string) bool { return FoldFolderName(own) == folder })
}

// isKeyOfOtherTable reports whether another table assigns the images to the rows of t.
func (t *Table) isKeyOfOtherTable(r Resolver, column int) bool {
	var entities []string
	for _, key := range t.listKeyColumns(column) {
		entities = append(entities, t.ListEntities(key)...)
	}
	if len(entities) == 0 {
		return false
	}
	return slices.ContainsFunc(r.ListNeighbors(t), func(other *Table) bool { return other.groupsImagesBy(entities, len(r.ListImages())) })
}

// ListEntities returns what a column may identify, other than images and classes. That is "patient" for
// patient_id, and for the column id of patients.csv.
func (t *Table) ListEntities(column int) []string {
	entities := []string{NameEntity(t.Title(column))}
	if t.Title(column) == "id" || t.Header == nil {
		for _, word := range naming.SplitWords(naming.Stem(t.Name)) {
			entities = append(entities, strings.TrimSuffix(strings.ToLower(word), "s"))
		}
	}
	return slices.DeleteFunc(entities, func(name string) bool {
		return name == "" || fileTitle.MatchString(name) || naming.LabelWord.MatchString(name) || naming.GuessSplit(name) != ""
	})
}

// NameEntity returns what a title such as patient_id identifies, or "" if it is not that of identifiers.
func NameEntity(title string) string {
	if !idTitle.MatchString(title) && !naming.IsGroupTitle(title) {
		return ""
	}
	return strings.TrimSuffix(strings.TrimSuffix(title, "id"), "_")
}

// groupsImagesBy reports whether t has a row for most images, and a column with repeated identifiers of one of the entities.
func (t *Table) groupsImagesBy(entities []string, images int) bool {
	group := -1
	image := -1
	for i := range t.Header {
		if slices.Contains(entities, NameEntity(t.Title(i))) {
			group = i
		}
		isImageID := t.Title(i) == "id" && fileTitle.MatchString(strings.TrimSuffix(naming.NormalizeTitle(naming.Stem(t.Name)), "s"))
		hasNames := naming.IsImageName(CellAt(t.Sample[0], i)) && !naming.IsNamedLikeMasks(t.Title(i))
		if isImageID || hasNames || fileTitle.MatchString(t.Title(i)) {
			image = i
		}
	}
	if group < 0 || image < 0 {
		return false
	}

	listed := t.countDistinct(image)
	hasSharedGroups := 10*t.countDistinct(group) <= 9*min(listed, images)
	return 2*listed >= images && hasSharedGroups
}
