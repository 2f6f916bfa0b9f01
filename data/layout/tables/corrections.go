package tables

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
	"mp/internal/textfile"
)

// correctInspection inspects t again if its image column matched file names only by coincidence, or if its
// labels end in split names. Otherwise it returns t.
func (t *Table) correctInspection(r Resolver) (*Table, error) {
	other := *t
	other.Start = 0
	other.Sample = nil
	other.ImageCandidates = nil
	if t.Delimiter != "json" {
		other.Header = nil
	}

	switch {
	case t.startsWithPandasTitles() && t.ResolvesColumns():
		t.Header = t.Sample[0]
		t.Sample = t.Sample[1:]
		t.Start++
		t.findImageColumns(r)
		return t.correctInspection(r)
	case t.mayMatchByCoincidence():
		other.Query.Loose = true
		if other.inspect(r) == nil && !other.mayMatchByCoincidence() && r.AppliesRevisedRule() {
			return &other, nil
		}
	case t.labelsEndInSplits() && r.AppliesRevisedRule():
		other.endsInSplit = true
		other.Width = 3
		return &other, other.inspect(r)
	}

	t.ImageCandidates = slices.DeleteFunc(t.ImageCandidates, t.isMeasurement)
	return t, nil
}

// startsWithPandasTitles reports whether the first row is "0,1", and was taken for that of 0.jpg.
func (t *Table) startsWithPandasTitles() bool {
	if t.Header != nil || len(t.Sample) < 2 {
		return false
	}
	first := t.Sample[0]
	if slices.Equal(first, []string{"", "0"}) { // a Series
		return true
	}
	if !arePandasTitles(first) {
		return false
	}

	// As data, its cells would be the only numbers in a column, or give image 0 a second row.
	rest := Table{Sample: t.Sample[1:]}
	for i, title := range first {
		isSecondRow := title == "0" && rest.ValueCounts(i)[title] == 1 && len(rest.ValueCounts(i)) == len(rest.Sample)
		if isSecondRow || title != "" && !rest.hasNumbers(i) && len(rest.ValueCounts(i)) > 0 {
			return true
		}
	}
	return false
}

// arePandasTitles reports whether cells number the columns from 0, after any empty title of the index.
func arePandasTitles(cells []string) bool {
	if cells[0] == "" {
		cells = cells[1:]
	}
	return len(cells) > 1 && cells[0] == "0" && cells[len(cells)-1] == strconv.Itoa(len(cells)-1)
}

// mayMatchByCoincidence reports whether the image column has labels or row numbers, which may equal
// the stems of numbered images, while another column has paths.
func (t *Table) mayMatchByCoincidence() bool {
	if len(t.ImageCandidates) == 0 {
		return false
	}
	column := t.ImageCandidates[0]
	repeats := 2*len(t.ValueCounts(column)) <= len(t.Sample)
	isRowNumber := len(t.Header) > 2 && IndexTitle.MatchString(t.Title(column))
	return (repeats || isRowNumber) && !naming.IsImageName(CellAt(t.Sample[0], column)) && slices.ContainsFunc(t.Sample[0], naming.IsImageName)
}

// isMeasurement reports whether a column such as age has numbers that equal the stems of numbered
// images by coincidence.
func (t *Table) isMeasurement(column int) bool {
	_, isNumber := textfile.ParseIndex(CellAt(t.Sample[0], column))
	return isNumber && naming.MetadataTitleWord.MatchString(t.Title(column)) && t.AppliesRevisedRule()
}

var absolutePath = regexp.MustCompile(`^([A-Za-z]:)?[/\\]`)

// splitsPathsAtSpaces reports whether t's delimiter cuts a list of paths such as C:\My Pictures\1.jpg in two.
func (t *Table) splitsPathsAtSpaces() bool {
	line, _, _ := strings.Cut(t.Text, "\n")
	line = textfile.Trim(line)
	cells := appendImageAndLabel(nil, line)
	isOnePath := absolutePath.MatchString(line) && naming.IsImageName(line) && !naming.IsImageName(cells[0])
	isSpace := t.Delimiter == AfterImage || t.Delimiter == textfile.Spaces || t.Delimiter == textfile.FirstSpace
	return isOnePath && isSpace && t.ResolvesColumns()
}

// labelsEndInSplits reports whether a list has rows such as "a beach.jpg cat test", for several splits.
func (t *Table) labelsEndInSplits() bool {
	splits := map[data.Split]bool{}
	for i := 0; i < len(t.Sample) && t.Delimiter == AfterImage; i++ {
		_, word, _ := cutLastWord(CellAt(t.Sample[i], 1))
		split, _ := data.ParseSplit(word)
		splits[split] = true
	}
	return len(splits) > 1 && !splits[""]
}

// readAsSplitList returns t as a list with rows such as "a beach cat test", in which no extension
// marks the end of the name, or nil if it is not one.
func (t *Table) readAsSplitList(r Resolver) *Table {
	line, _, _ := strings.Cut(t.Text, "\n")
	_, word, _ := cutLastWord(textfile.Trim(line))
	if split, _ := data.ParseSplit(word); split == "" {
		return nil
	}

	list := *t
	list.Delimiter = AfterImage
	list.endsInSplit = true
	if _, err := list.scoreDelimiter(r, true); err != nil || !list.ListsExisting || !r.AppliesRevisedRule() {
		return nil
	}
	return &list
}

// cutLastWord splits text at its last space. last is empty if there is none.
func cutLastWord(text string) (before, last string, found bool) {
	if i := strings.LastIndexAny(text, " \t"); i >= 0 {
		return textfile.Trim(text[:i]), text[i+1:], true
	}
	return text, "", false
}
