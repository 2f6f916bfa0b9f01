package tables

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"mp/data/layout/filetree"
	"mp/data/layout/naming"
)

// This file resolves each column on its own, and compares the results.

// scanName matches the files of medical images, which are converted before training.
var scanName = regexp.MustCompile(`(?i)\.(dcm|dicom|nii|svs)$`)

// columnMatch is the result of looking up the sampled cells of a column.
type columnMatch struct {
	column   int
	title    string
	images   []int // for each sampled row, as FindImage returns it
	values   int   // distinct cells
	files    int   // distinct cells that name an image
	resolved int   // rows that name exactly one

	isNumber    bool // most cells are bare numbers
	isConverted bool // the cells match only without their extension
	// Most cells are web addresses that end in a number. The downloads may have been named by another number.
	isNumberedURL bool
}

// isName reports whether the column has names of files, which rarely match by coincidence.
func (m columnMatch) isName() bool {
	return !m.isNumber && !m.isConverted && !naming.IsNamedLikeMasks(m.title)
}

// isProperty reports whether the column has numbers, and is titled like a label or a measurement.
func (m columnMatch) isProperty() bool {
	isKey := naming.HasWord(m.title, "image", "img", "file", "photo", "picture", "id")
	isMeasurement := naming.HasMatchingWord(m.title, naming.MetadataTitleWord) && !isKey
	return m.isNumber && (isMeasurement || slices.Contains(LabelTitles(), m.title))
}

// resolveColumns corrects the image columns that inspect has chosen, which matches all columns in
// the same way and trusts their titles.
func (t *Table) resolveColumns(r Resolver) {
	if t.IDs != nil {
		return
	}

	var matches []columnMatch
	t.styles = map[int]*pathStyle{}
	for i := range min(t.NumColumns(), MaxColumns) {
		if m := t.matchColumn(r, i); m.files > 0 && !t.isBookkeeping(i) {
			matches = append(matches, m)
		}
	}
	isEvidence := func(m columnMatch) bool { return !m.isConverted && (t.ListsExisting || !m.isNumber) }
	if !slices.ContainsFunc(matches, isEvidence) {
		t.styles = nil
		t.dropBookkeepingCandidates()
		return
	}

	inspected := t.ImageColumns()
	columns := t.mergeEquivalent(narrowByEvidence(dropCoincidences(slices.Clone(matches))), inspected)
	chosen := t.ColumnIndex(t.ChosenImageColumn)
	isMatch := slices.ContainsFunc(matches, func(m columnMatch) bool { return m.column == chosen })
	isTitled := isMatch && t.Header != nil // a position may be meant for another table
	if isTitled || slices.Contains(columns, chosen) {
		columns = []int{chosen}
	}

	isSame := t.ListsExisting && slices.Equal(columns, inspected)
	if len(columns) > 0 && !isSame && t.ResolvesColumns() {
		t.ImageCandidates = columns
		t.isResolved = true
		t.ListsExisting = true
	}
}

// matchColumn looks up a column in the first style that finds any image, and records that style.
func (t *Table) matchColumn(r Resolver, column int) columnMatch {
	hasFolders := false
	hasExtensions := false
	for _, row := range t.Sample {
		cell := CellAt(row, column)
		hasFolders = hasFolders || strings.ContainsAny(cell, `/\`)
		hasExtensions = hasExtensions || naming.IsImageName(cell) || scanName.MatchString(cell)
	}

	style := &pathStyle{isForeign: t.Query.Loose}
	m := t.matchInStyle(r, column, style)
	if m.files == 0 && hasFolders && !style.isForeign {
		style.isForeign = true
		m = t.matchInStyle(r, column, style)
	}
	if m.files == 0 && hasExtensions {
		style.hasOtherExtension = true
		m = t.matchInStyle(r, column, style)
	}
	if m.files == 0 {
		return m
	}

	if folder := t.findFolderColumn(r, m); folder >= 0 {
		style.folderColumn = folder + 1
		t.styles[column] = style
		return t.matchInStyle(r, column, style)
	}
	if t.hasRepeatedNames(r, column) {
		if style.isForeign {
			style.depths = t.measureDepths(r, column)
		}
		style.isExact = t.hasExactPaths(r, column, style)
	}
	needsFolders := len(style.depths) > 0 || style.isExact
	if style.isForeign != t.Query.Loose || style.hasOtherExtension || needsFolders {
		t.styles[column] = style
	}
	return m
}

func (t *Table) matchInStyle(r Resolver, column int, style *pathStyle) columnMatch {
	m := columnMatch{column: column, title: t.Title(column), isConverted: style.hasOtherExtension}
	found := map[string]int{}
	numbers := 0
	numberedURLs := 0
	for _, row := range t.Sample {
		cell := CellAt(row, column)
		if style.folderColumn > 0 {
			cell = joinFolder(CellAt(row, style.folderColumn-1), cell)
		}
		at, isKnown := found[cell]
		if !isKnown {
			at = t.findInStyle(r, cell, style, filetree.Query{})
			if at == filetree.Missing && naming.IsImageName(cell) && r.IsExternalFile(cell) {
				at = filetree.Outside
			}
			found[cell] = at
			if at != filetree.Missing {
				m.files++
			}
			if _, isScientific := ParseScientific(cell); isScientific || strings.Trim(strings.TrimSuffix(cell, ".0"), "0123456789") == "" {
				numbers++
			}
			if isNumberedURL(cell) {
				numberedURLs++
			}
		}

		m.images = append(m.images, at)
		if at >= 0 {
			m.resolved++
		}
	}

	m.values = len(found)
	m.isNumber = 2*numbers > len(found)
	m.isNumberedURL = 2*numberedURLs > len(found)
	return m
}

// isFileTitle reports whether a title is that of file names. An image_id may be a key of a database.
func isFileTitle(title string) bool {
	return fileTitle.MatchString(title) && !strings.HasSuffix(title, "id")
}

// IsKeyTitle reports whether a title is that of file names or identifiers.
func IsKeyTitle(title string) bool {
	return fileTitle.MatchString(title) || idTitle.MatchString(title) || imageKeyTitle.MatchString(title)
}

func isNumberedURL(cell string) bool {
	isURL := strings.HasPrefix(cell, "http://") || strings.HasPrefix(cell, "https://")
	return isURL && naming.IsDigits(naming.Stem(path.Base(extractPath(cell))))
}

// dropCoincidences removes the columns that cannot name the images: labels, measurements, and
// those that match far fewer files than another.
func dropCoincidences(matches []columnMatch) []columnMatch {
	most := 0
	mostByName := 0
	for _, m := range matches {
		most = max(most, m.files)
		if m.isName() {
			mostByName = max(mostByName, m.files)
		}
	}

	return slices.DeleteFunc(matches, func(m columnMatch) bool {
		if m.isName() { // most of its images may have been deleted
			return 2*m.values <= most || 2*m.files <= mostByName
		}
		return 2*m.files <= most || m.isProperty()
	})
}

// narrowByEvidence prefers names to numbers. Titles decide only between numbers, or against copies.
func narrowByEvidence(matches []columnMatch) []columnMatch {
	most := 0
	for _, m := range matches {
		most = max(most, m.files)
	}
	has := func(test func(columnMatch) bool) bool { return slices.ContainsFunc(matches, test) }
	dropIf := func(condition bool, test func(columnMatch) bool) {
		if condition {
			matches = slices.DeleteFunc(matches, test)
		}
	}

	isCommonName := func(m columnMatch) bool { return m.isName() && 2*m.files > most }
	dropIf(has(isCommonName), func(m columnMatch) bool { return !m.isName() && !m.isNumber })
	outranksNumbers := func(m columnMatch) bool { return isCommonName(m) && !m.isNumberedURL }
	dropIf(has(outranksNumbers), func(m columnMatch) bool { return m.isNumber })

	isFile := func(m columnMatch) bool { return isFileTitle(m.title) }
	hasFile := has(func(m columnMatch) bool { return isFile(m) && !m.isConverted && !m.isNumberedURL && 2*m.files > most })
	dropIf(hasFile, func(m columnMatch) bool { return m.isNumber && !isFile(m) })

	// The files may have been named after the row numbers, and a patient_id may match all but one.
	fitsBetter := func(m columnMatch) bool {
		isRival := func(o columnMatch) bool {
			return IsKeyTitle(o.title) && (!o.isNumber || fileTitle.MatchString(o.title) || o.files >= m.files)
		}
		return m.files == m.values && !has(isRival)
	}
	isCopy := func(m columnMatch) bool { return naming.HasMatchingWord(m.title, naming.CopyWord) }
	dropIf(has(func(m columnMatch) bool { return IsKeyTitle(m.title) && !isCopy(m) }), func(m columnMatch) bool {
		isRowNumber := m.isNumber && IndexTitle.MatchString(m.title)
		return isRowNumber && !fitsBetter(m) || isCopy(m)
	})
	return matches
}

// mergeEquivalent returns one of each set of columns that name the same images: the one that
// resolves most rows, or else the first in preferred.
func (t *Table) mergeEquivalent(matches []columnMatch, preferred []int) (columns []int) {
	rank := func(m columnMatch) []int {
		position := slices.Index(preferred, m.column)
		if position < 0 {
			position = len(preferred)
		}
		return []int{-m.resolved, position}
	}
	slices.SortStableFunc(matches, func(a, b columnMatch) int { return slices.Compare(rank(a), rank(b)) })

	var kept []columnMatch
	for _, m := range matches {
		if !slices.ContainsFunc(kept, func(other columnMatch) bool { return t.haveSameImages(m, other) }) {
			kept = append(kept, m)
			columns = append(columns, m.column)
		}
	}
	return columns
}

// haveSameImages reports whether two columns agree in all sampled rows in which both name an image.
func (t *Table) haveSameImages(a, b columnMatch) bool {
	stem := func(row []string, m columnMatch) string {
		name := path.Base(extractPath(CellAt(row, m.column)))
		if naming.IsImageName(name) {
			return naming.Stem(name)
		}
		return name
	}

	overlap := false
	for i, row := range t.Sample {
		if a.images[i] == filetree.Missing || b.images[i] == filetree.Missing {
			continue
		}
		isSame := a.images[i] == b.images[i]
		if a.images[i] < 0 || b.images[i] < 0 {
			isSame = strings.EqualFold(stem(row, a), stem(row, b))
		}
		if !isSame {
			return false
		}
		overlap = true
	}
	return overlap
}
