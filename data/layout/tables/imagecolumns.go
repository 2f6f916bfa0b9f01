package tables

import (
	"slices"
	"strings"

	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/internal/textfile"
)

// This file finds the column that identifies the images.

// columnMatch is the result of looking up the cells of a column.
type columnMatch struct {
	images        []int32 // by row, as FindImage returns it
	hasExtensions bool
	hasGaps       bool // a cell names no image
	repeats       bool // two rows name the same image
}

// matchColumns sets t.ImageCandidates and t.ImageColumn. chosen is the image column that the user has named, or "".
func (t *Table) matchColumns(r Resolver, chosen string) {
	t.styles = map[int]pathStyle{}
	for i := range min(t.NumColumns(), MaxColumns) {
		if !t.isBookkeeping(i) && !labelTitle.MatchString(t.Title(i)) && t.chooseStyle(r, i) {
			t.ImageCandidates = append(t.ImageCandidates, i)
		}
	}
	if i := t.ColumnIndex(chosen); i >= 0 && (t.Header != nil || slices.Contains(t.ImageCandidates, i)) {
		t.ImageColumn = i
		return
	}

	if others := slices.DeleteFunc(slices.Clone(t.ImageCandidates), t.IsRowNumber); len(others) > 0 && t.hasDistinctValues(others[0]) {
		t.ImageCandidates = others
	}

	// Columns that name the same images in every row count as one.
	var first columnMatch
	var identifying []int
	hasRival := false
	for _, i := range t.ImageCandidates {
		m := t.matchColumn(r, i)
		isIdentifying := m.hasExtensions || !m.hasGaps && !m.repeats
		if !isIdentifying || t.styles[i].needsDeclaration() {
			hasRival = hasRival || t.hasDistinctValues(i)
			continue
		}
		if identifying != nil && !first.agreesWith(m) {
			return
		}
		if identifying == nil || slices.Contains(first.images, filetree.Ambiguous) {
			first = m
			identifying = slices.Insert(identifying, 0, i)
		} else {
			identifying = append(identifying, i)
		}
	}
	// Row numbers may match by coincidence, while the column that is meant has a gap.
	if identifying != nil && !(hasRival && t.HasNumbers(identifying[0])) {
		t.ImageColumn = identifying[0]
		t.ImageCandidates = identifying
	}
}

func (m columnMatch) agreesWith(other columnMatch) bool {
	return slices.EqualFunc(m.images, other.images, func(a, b int32) bool {
		return a == b || a == filetree.Ambiguous || b == filetree.Ambiguous
	})
}

// chooseStyle records the strictest style in which a column names all the images that it can, and reports whether there are any.
func (t *Table) chooseStyle(r Resolver, column int) bool {
	values := t.ValueCounts(column)
	depth := 1
	for cell := range values {
		depth = max(depth, strings.Count(cell, "/")+strings.Count(cell, `\`)+1)
	}

	most := 0
	for _, style := range listStyles(min(depth, maxDepth)) {
		images := map[int]bool{}
		named := 0
		mergesPaths := false // then the row of a deleted image would label its namesake
		for cell := range values {
			at := t.findInStyle(r, cell, style, filetree.Query{})
			if at != filetree.Missing {
				named++
			}
			mergesPaths = mergesPaths || at >= 0 && images[at] || at == filetree.Ambiguous && style.components > 0
			images[at] = true
		}
		if named > most && (most == 0 || !mergesPaths && !style.hasOtherExtension) {
			most = named
			t.styles[column] = style
		}
		if most == len(values) {
			break
		}
	}

	isExternal := func(row []string) bool {
		return naming.IsImageName(CellAt(row, column)) && r.IsExternalFile(CellAt(row, column))
	}
	return most > 0 || slices.ContainsFunc(t.Sample, isExternal)
}

// matchColumn looks up all rows of a column.
func (t *Table) matchColumn(r Resolver, column int) (m columnMatch) {
	m.hasExtensions = len(t.FilterSample(func(row []string) bool { return naming.IsImageName(decodeCell(CellAt(row, column))) })) > 0
	if m.hasExtensions && len(t.ImageCandidates) == 1 {
		return m
	}

	// A name that several folders have may have a row for each.
	isNamed := map[int]bool{}
	ambiguous := map[string]int{}
	_ = t.ForEachRecord(func(_ int, cells []string) error { // inspect has reported errors
		at := t.FindImage(r, cells, column, filetree.Query{})
		m.images = append(m.images, int32(at))
		m.hasGaps = m.hasGaps || at == filetree.Missing
		m.repeats = m.repeats || at >= 0 && isNamed[at]
		isNamed[at] = true
		if cell := CellAt(cells, column); at == filetree.Ambiguous {
			ambiguous[cell]++
			m.repeats = m.repeats || ambiguous[cell] > 1 && ambiguous[cell] > t.countNamesakes(r, cells, column)
		}
		if !m.hasExtensions && (m.hasGaps || m.repeats) {
			return textfile.ErrStop
		}
		return nil
	})
	return m
}

// ListNamesakes returns the images in a scope that a cell names equally well.
func (t *Table) ListNamesakes(r Resolver, cells []string, column int, scope func(int) bool) (images []int) {
	t.FindImage(r, cells, column, filetree.Query{Scope: func(i int) bool {
		if scope(i) {
			images = append(images, i)
		}
		return scope(i)
	}})
	slices.Sort(images)
	return images
}

func (t *Table) countNamesakes(r Resolver, cells []string, column int) int {
	return len(t.ListNamesakes(r, cells, column, func(int) bool { return true }))
}

// NamesImages reports whether t is about the images. Small numbers equal the stems of numbered images by coincidence, so
// a column of numbers counts only if they are distinct, and most name an image.
func (t *Table) NamesImages(r Resolver) bool {
	return t.ImageColumn >= 0 && t.ImageCandidates != nil || slices.ContainsFunc(t.ImageCandidates, func(i int) bool {
		named := t.FilterSample(func(row []string) bool { return t.FindImage(r, row, i, filetree.Query{}) != filetree.Missing })
		areDistinct := 2*len(t.ValueCounts(i)) > len(t.Sample)
		return !t.HasNumbers(i) || areDistinct && 2*len(named) > len(t.Sample)
	})
}

// HasNumbers reports whether the sampled cells of a column are bare numbers.
func (t *Table) HasNumbers(column int) bool {
	for cell := range t.ValueCounts(column) {
		if !naming.IsDigits(decodeCell(cell)) {
			return false
		}
	}
	return true
}

func (t *Table) hasDistinctValues(column int) bool {
	return len(t.ValueCounts(column)) == len(t.Sample)
}
