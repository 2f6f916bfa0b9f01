package tables

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"mp/data/layout/naming"
	"mp/internal/textfile"
)

// This file finds the header and the first row of a table.

// inspect reads all rows and sets t.Sample, t.Rows, t.Start and t.Header.
func (t *Table) inspect(r Resolver) error {
	var leading [][]string // rows above the first image
	var lines []int
	stride := 1
	hasImage := func(cells []string) bool {
		return slices.ContainsFunc(cells, func(c string) bool { return t.scoreCell(r, c) > 0 })
	}
	err := t.ForEachRow(func(line int, cells []string) error {
		mayPrecedeData := t.Start == 0 && t.Delimiter != "json"
		isCaption := len(cells) == 1 && t.Width > 1 && !naming.IsImageName(cells[0]) // it may be the number of an image
		if mayPrecedeData && (isCaption || isHeader(cells) || !hasImage(cells)) {
			leading = append(leading, slices.Clone(cells))
			lines = append(lines, line)
			return nil
		}

		t.Start = cmp.Or(t.Start, line)
		if t.Rows%stride == 0 && !IsComment(cells) {
			t.Sample = append(t.Sample, slices.Clone(cells))
		}
		t.Rows++

		isTooWide := len(t.Sample) > 20 && len(t.Sample)*t.Width > 1e6
		if len(t.Sample) == 2*SampleRows || isTooWide { // halve the sample
			for i := range len(t.Sample) / 2 {
				t.Sample[i] = t.Sample[2*i+i%2] // keep both odd and even rows, because labels often alternate
			}
			t.Sample = t.Sample[:len(t.Sample)/2]
			stride = 2*stride + 1
		}
		return nil
	})
	if err != nil || len(t.Sample) == 0 {
		return err
	}

	if t.startsWithPandasTitles() {
		t.Header = t.Sample[0]
		t.Sample = t.Sample[1:]
		t.Start++
		t.Rows--
		return nil
	}
	t.chooseHeader(leading, lines)
	return nil
}

// chooseHeader takes the last of the leading rows with a known title, or else the last one above those that share a value with the data.
func (t *Table) chooseHeader(leading [][]string, lines []int) {
	h := len(leading) - 1
	for h >= 0 && !isHeader(leading[h]) {
		h--
	}
	if h < 0 {
		h = len(leading) - 1
		if i := slices.IndexFunc(leading, t.resemblesData); i >= 0 {
			h = i - 1
			t.Start = lines[i]
		}
	} else if h+1 < len(leading) {
		t.Start = lines[h+1]
	}
	if h < 0 {
		return
	}

	isTooNarrow := len(leading[h]) < t.Width-1 && !isHeader(leading[h])
	if len(leading[h]) < min(2, t.Width) || isTooNarrow { // a caption, not a header
		return
	}
	t.Header = leading[h]
	for len(t.Header) > t.Width && t.Header[len(t.Header)-1] == "" {
		t.Header = t.Header[:len(t.Header)-1]
	}
	if len(t.Header) == t.Width-1 && len(t.ValueCounts(t.Width-1)) > 0 {
		t.Header = slices.Insert(t.Header, 0, "") // R omits the title of the row names
	}
}

// isHeader reports whether a row has a well-known column title and no image name.
func isHeader(cells []string) bool {
	return !slices.ContainsFunc(cells, naming.IsImageName) && slices.ContainsFunc(cells, func(c string) bool {
		c = naming.NormalizeTitle(c)
		return fileTitle.MatchString(c) || c == "id" || c == "label"
	})
}

func IsComment(cells []string) bool {
	return strings.HasPrefix(cells[0], "#") && !slices.ContainsFunc(cells, naming.IsImageName)
}

// resemblesData reports whether a row has the table's width and shares a value with the sample.
func (t *Table) resemblesData(cells []string) bool {
	hasPandasTitles := cells[0] != "" && arePandasTitles(cells)
	if len(cells) != t.Width || IsComment(cells) || hasPandasTitles {
		return false
	}
	for i, c := range cells {
		if t.ValueCounts(i)[c] > 0 {
			return true
		}
	}
	return false
}

// startsWithPandasTitles reports whether the first row is "0,1" above file names, and so is not that of 0.jpg.
func (t *Table) startsWithPandasTitles() bool {
	return t.Header == nil && len(t.Sample) > 1 && arePandasTitles(t.Sample[0]) && slices.ContainsFunc(t.Sample[1], naming.IsImageName)
}

// arePandasTitles reports whether cells number the columns from 0, after any empty title of the index.
func arePandasTitles(cells []string) bool {
	if cells[0] == "" {
		cells = cells[1:]
	}
	return len(cells) > 1 && cells[0] == "0" && cells[len(cells)-1] == strconv.Itoa(len(cells)-1)
}

// startsWithHeader reports whether the first sampled row has titles: words that no other row repeats.
func (t *Table) startsWithHeader() bool {
	if t.Delimiter == "json" || len(t.Sample) < 2 {
		return false
	}
	for i, title := range t.Sample[0] {
		if _, isNumber := textfile.ParseIndex(title); isNumber || title != "" && t.ValueCounts(i)[title] > 1 {
			return false
		}
	}
	return t.Width > 1 || isHeader(t.Sample[0]) || IsNameTitle(t.Sample[0][0]) || naming.IsGroupTitle(t.Sample[0][0])
}
