package tables

import (
	"math"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
)

// This file finds the image that a cell names.

// Resolver finds the images that a table names.
type Resolver interface {
	// FindPath returns the index of an image, or a negative value such as filetree.Missing.
	FindPath(name string, q filetree.Query) int
	// FindURL is FindPath for a percent-encoded name.
	FindURL(name string, q filetree.Query) int
	// FindUpload is FindPath for a base name in the form of naming.FormatUploadName.
	FindUpload(name string, q filetree.Query) int
	// MeasurePaddedWidth returns the number of digits in image names such as 0007.jpg, or 0 if there are none.
	MeasurePaddedWidth() int
	// ListFolderNames returns the names of the folders with images, as FoldFolderName returns them.
	ListFolderNames() map[string]bool
	// ListNeighbors returns the other CSV and TSV files in the folder of t, its parent and the dataset's folder, after ParseWithoutImages.
	ListNeighbors(t *Table) []*Table
	// ListImages returns the images that the other methods index. The caller must not change them.
	ListImages() []data.Entry
	// IsExternalFile reports whether name is the absolute path of an existing file that may be used.
	IsExternalFile(name string) bool
	// AppliesRevisedRule reports whether a rule that reading.Legacy lacks may apply, and records that it does.
	AppliesRevisedRule() bool
}

// pathStyle is how the paths of one column differ from those of the dataset.
type pathStyle struct {
	isForeign         bool // they are from another folder structure; see filetree.Query.Loose
	hasOtherExtension bool // the images were converted

	folderColumn int // one more than the column with the folder of each name; 0: none

	// These are set only if names repeat, so that the row of a deleted cat/1.jpg labels neither dog/1.jpg nor backup/cat/1.jpg.
	depths  map[string]int // by foreign folder, the number of last components that must match
	isExact bool           // the paths, or those components, are complete and relative to the table
}

// uploadPath matches the path of a file that was uploaded to Label Studio, which adds a random prefix.
var uploadPath = regexp.MustCompile(`(?:^|/)upload/(?:\d+/)?[0-9a-f]{8}-([^/]+)$`)

// FindImage returns the index of the image that a column of a row names, as Finder.Find does.
func (t *Table) FindImage(r Resolver, cells []string, column int, q filetree.Query) int {
	cell := CellAt(cells, column)
	q.Loose = t.Query.Loose
	at := t.findCell(r, cell, q)
	if style := t.styles[column]; style != nil {
		if style.folderColumn > 0 {
			cell = joinFolder(CellAt(cells, style.folderColumn-1), cell)
		}
		if revised := t.findInStyle(r, cell, style, q); revised != at && t.ResolvesColumns() {
			return revised
		}
	}
	return at
}

func joinFolder(folder, name string) string { return strings.TrimRight(folder, `/\`) + "/" + name }

// findFolderColumn returns the column that has the folder of each name in column, or -1. It is needed
// only if the names repeat, both in the table and among the images.
func (t *Table) findFolderColumn(r Resolver, m columnMatch) int {
	if !slices.Contains(m.images, filetree.Ambiguous) || t.countDistinct(m.column) >= t.Rows {
		return -1
	}

	splitColumns := t.SplitColumns() // readRows applies these
	found := -1
	for i := range min(t.NumColumns(), MaxColumns) {
		if i == m.column || slices.Contains(splitColumns, i) {
			continue
		}

		images := map[int]bool{}
		for _, row := range t.Sample {
			if at := t.findCell(r, joinFolder(CellAt(row, i), CellAt(row, m.column)), filetree.Query{}); at >= 0 {
				images[at] = true
			}
		}
		// A label may have been corrected without moving its file, so any other column is better evidence.
		isBetter := found < 0 || naming.HasMatchingWord(t.Title(found), naming.LabelWord)
		if 10*len(images) >= 8*len(t.Sample) && isBetter {
			found = i
		}
	}
	return found
}

func (t *Table) findInStyle(r Resolver, cell string, style *pathStyle, q filetree.Query) int {
	q.Loose = style.isForeign
	if style.hasOtherExtension {
		name := extractPath(cell)
		return t.findCell(r, strings.TrimSuffix(name, path.Ext(name)), q)
	}
	if style.isExact && !t.isExactPath(r, cell, style) {
		return filetree.Missing
	}
	if style.depths != nil {
		name := extractPath(cell)
		if depth := style.depths[path.Dir(name)]; depth > 1 {
			q.Loose = false
			return t.findCell(r, filetree.LastComponents(name, depth), q)
		}
	}
	return t.findCell(r, cell, q)
}

func (t *Table) findCell(r Resolver, cell string, q filetree.Query) int {
	if t.IDs != nil {
		cell = t.IDs[cell]
	}
	cell = padNumber(cell, t.paddedWidth)
	q.Base = t.Query.Base
	at := t.findSpellings(r, cell, q)
	if at == filetree.Missing || !q.Loose {
		return at
	}

	// The splits may number their images independently, so val/1.jpg is not train/1.jpg.
	const nearComponents = 3 // the outer folders of another machine say nothing about the image
	splits := naming.ListFolderSplits(filetree.LastComponents(extractPath(cell), nearComponents))
	if len(splits) == 0 {
		return at
	}
	q.NamedSplit = splits[len(splits)-1]
	if revised := t.findSpellings(r, cell, q); revised != at && t.ResolvesColumns() {
		return revised
	}
	return at
}

// findSpellings looks up a cell as a path, a float and a URL.
func (t *Table) findSpellings(r Resolver, cell string, q filetree.Query) int {
	at := r.FindPath(cell, q)
	if at != filetree.Missing {
		return at
	}

	if id, isFloat := strings.CutSuffix(cell, ".0"); isFloat { // pandas writes integers as floats if a column has gaps
		return r.FindPath(id, q)
	}
	if id, ok := ParseScientific(cell); ok {
		if at = r.FindPath(id, q); at != filetree.Missing && t.ResolvesColumns() {
			return at
		}
		return filetree.Missing
	}
	if strings.Contains(cell, "%") { // a URL, as labelling tools export it
		if at = r.FindURL(cell, q); at != filetree.Missing {
			return at
		}
	}
	if at = findServedFile(r, cell, q); at != filetree.Missing && t.ResolvesColumns() {
		return at
	}
	return filetree.Missing
}

var scientificNumber = regexp.MustCompile(`^\d(\.\d+)?e\+\d\d$`)

// ParseScientific returns the digits of an integer that is written as 7.000000e+00 by NumPy, or as 1e+05 by R.
func ParseScientific(cell string) (digits string, ok bool) {
	const maxExact = 1 << 53
	if !strings.Contains(cell, "e+") || !scientificNumber.MatchString(cell) {
		return "", false
	}
	value, err := strconv.ParseFloat(cell, 64)
	if err != nil || value != math.Trunc(value) || value > maxExact {
		return "", false
	}
	return strconv.FormatInt(int64(value), 10), true
}

// findServedFile finds the image of a URL with a query, or of an upload to Label Studio.
func findServedFile(r Resolver, cell string, q filetree.Query) int {
	if !strings.Contains(cell, "?") && !strings.Contains(cell, "upload/") {
		return filetree.Missing
	}

	name := extractPath(cell)
	if at := r.FindPath(name, q); at != filetree.Missing {
		return at
	}
	if upload := uploadPath.FindStringSubmatch(name); upload != nil {
		return r.FindUpload(upload[1], q)
	}
	return filetree.Missing
}

// extractPath returns the normalised path in a cell. That of a URL is decoded, and is a parameter
// if one names an image, as in /data/local-files/?d=cat/1.jpg.
func extractPath(cell string) string {
	name, query, _ := strings.Cut(cell, "?")
	for parameter := range strings.SplitSeq(query, "&") {
		if _, value, _ := strings.Cut(parameter, "="); naming.IsImageName(value) && !naming.IsImageName(name) {
			name = value
		}
	}

	if decoded, err := url.PathUnescape(name); err == nil {
		name = decoded
	}
	return filetree.NormalizePath(name)
}

func isImageURL(cell string) bool {
	return strings.Contains(cell, "://") && naming.IsImageName(extractPath(cell))
}

func (t *Table) isExactPath(r Resolver, cell string, style *pathStyle) bool {
	if style.isForeign {
		name := extractPath(cell)
		cell = filetree.LastComponents(name, max(style.depths[path.Dir(name)], 1))
	}
	return t.findCell(r, cell, filetree.Query{Exact: true}) != filetree.Missing
}

// hasRepeatedNames reports whether a base name in a column occurs in several folders.
func (t *Table) hasRepeatedNames(r Resolver, column int) bool {
	anyFolder := filetree.Query{Base: "/"} // no image is in it, so none is preferred
	folders := map[string]string{}         // by base name
	for cell := range t.ValueCounts(column) {
		folder, base := path.Split(extractPath(cell))
		other, isSeen := folders[base]
		repeatsInColumn := isSeen && other != folder
		if repeatsInColumn || r.FindPath(base, anyFolder) == filetree.Ambiguous {
			return true
		}
		folders[base] = folder
	}
	return false
}

// measureDepths returns pathStyle.depths for a column of foreign paths.
func (t *Table) measureDepths(r Resolver, column int) map[string]int {
	depths := map[string]int{}
	for cell := range t.ValueCounts(column) {
		name := extractPath(cell)
		folder := path.Dir(name)
		for depth := strings.Count(name, "/") + 1; depth > max(depths[folder], 1); depth-- {
			if r.FindPath(filetree.LastComponents(name, depth), filetree.Query{}) != filetree.Missing {
				depths[folder] = depth
			}
		}
	}

	// A folder that was not copied must not take the images of one that was.
	isTaken := map[string]bool{} // by base name
	for cell := range t.ValueCounts(column) {
		if name := extractPath(cell); depths[path.Dir(name)] > 1 {
			isTaken[path.Base(name)] = true
		}
	}
	for cell := range t.ValueCounts(column) {
		if name := extractPath(cell); isTaken[path.Base(name)] && depths[path.Dir(name)] == 0 {
			depths[path.Dir(name)] = strings.Count(name, "/") + 1
		}
	}
	return depths
}

// hasExactPaths reports whether most paths in a column are complete, and relative to the table.
func (t *Table) hasExactPaths(r Resolver, column int, style *pathStyle) bool {
	exact := t.FilterSample(func(row []string) bool { return t.isExactPath(r, CellAt(row, column), style) })
	return 2*len(exact) > len(t.Sample)
}
