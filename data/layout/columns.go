package layout

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/internal/textfile"
)

// Patterns for column titles, as normalised by imageTable.title.
var (
	fileTitle     = regexp.MustCompile(`^(image|img|file|path|photo|picture|fname|filename|filepath|imagename|imagepath|imageid)(_?(name|path|file|id))?$`)
	imageKeyTitle = regexp.MustCompile(`^(image|img|file|photo|picture)_?(index|idx|number|no|key|uid|url)$`)
	idTitle       = regexp.MustCompile(`^(.*_)?(id|name|key|code)$`)
	indexTitle    = regexp.MustCompile(`^(|index|unnamed.*|level_0)$`) // row numbers, as pandas writes them
	flagTitle     = regexp.MustCompile(`^(is|has)_`)
	splitTitle    = regexp.MustCompile(`^(split|subset|partition|usage|data_?set|set|phase|is_(val|valid|validation|test|train|training))$`)
)

// labelTitles returns the common titles of a label column, the least ambiguous first.
func labelTitles() []string {
	return []string{
		"label", "labels", "class", "class_name", "classname", "category", "category_name", "target",
		"species", "breed", "variety", "diagnosis", "class_id", "label_id", "category_id", "y",
	}
}

func normalizeTitle(title string) string {
	return strings.NewReplacer(" ", "_", "-", "_").Replace(textfile.Fold(strings.TrimLeft(title, "# ")))
}

// title returns the normalised title of a column, or "" if it has none.
func (t *imageTable) title(i int) string { return normalizeTitle(cellAt(t.header, i)) }

// cellAt returns cells[i], or "" if i is out of range.
func cellAt(cells []string, i int) string {
	if i < 0 || i >= len(cells) {
		return ""
	}
	return cells[i]
}

// columnName returns the name by which dataset.yaml refers to a column.
func (t *imageTable) columnName(i int) string {
	if title := cellAt(t.header, i); title != "" && t.columnIndex(title) == i {
		return title
	}
	return strconv.Itoa(i + 1)
}

// columnIndex returns the index of the column with the given title or 1-based position, or -1.
func (t *imageTable) columnIndex(name string) int {
	if name == "" || name == none {
		return -1
	}
	if i := slices.Index(t.header, name); i >= 0 {
		return i
	}
	if i := slices.IndexFunc(t.header, func(title string) bool { return normalizeTitle(title) == normalizeTitle(name) }); i >= 0 {
		return i
	}
	if n, err := strconv.Atoi(name); err == nil && n >= 1 && n <= t.numColumns() {
		return n - 1
	}
	return -1
}

// ignores reports whether the description ignores column i.
func (t *imageTable) ignores(i int) bool {
	return slices.ContainsFunc(t.ignored, func(name string) bool { return t.fieldIndex(name) == i })
}

func (t *imageTable) numColumns() int { return max(t.width, len(t.header)) }

// valueCounts counts the distinct values of column i in the sample, except missing ones.
func (t *imageTable) valueCounts(i int) map[string]int {
	counts := map[string]int{}
	for _, row := range t.sample {
		if c := cellAt(row, i); !isMissing(c) {
			counts[c]++
		}
	}
	return counts
}

// inspect reads all rows and sets t.sample, t.start, t.header and t.imageCandidates.
func (t *imageTable) inspect(r *datasetReader) error {
	var leading [][]string // rows above the first image
	var lines []int
	stride, n := 1, 0
	hasImage := func(cells []string) bool {
		return slices.ContainsFunc(cells, func(c string) bool { return t.scoreCell(r, c) > 0 })
	}
	err := t.forEachRow(func(line int, cells []string) error {
		mayPrecedeData := t.start == 0 && t.delimiter != "json"
		if mayPrecedeData && (t.isHeader(cells) || !hasImage(cells)) {
			leading, lines = append(leading, slices.Clone(cells)), append(lines, line)
			return nil
		}
		if t.start = cmp.Or(t.start, line); n%stride == 0 && !isComment(cells) {
			t.sample = append(t.sample, slices.Clone(cells))
		}
		n++
		isTooWide := len(t.sample) > 20 && len(t.sample)*t.width > 1e6
		if len(t.sample) == 2*sampleRows || isTooWide { // halve the sample
			for i := range len(t.sample) / 2 {
				t.sample[i] = t.sample[2*i+i%2] // keep both odd and even rows, because labels often alternate
			}
			t.sample, stride = t.sample[:len(t.sample)/2], 2*stride+1
		}
		return nil
	})
	if err != nil || len(t.sample) == 0 {
		return err
	}
	t.findImageColumns(r)
	// The header is the last row with a known title, or else the last one above those that share a value with the data.
	h := len(leading) - 1
	for h >= 0 && !t.isHeader(leading[h]) {
		h--
	}
	if h < 0 {
		h = len(leading) - 1
		if i := slices.IndexFunc(leading, t.resemblesData); i >= 0 {
			h, t.start = i-1, lines[i]
		}
	} else if h+1 < len(leading) {
		t.start = lines[h+1]
	}
	if h < 0 {
		return nil
	}
	isTooNarrow := len(leading[h]) < t.width-1 && !isHeader(leading[h])
	if len(leading[h]) < min(2, t.width) || isTooNarrow { // a caption, not a header
		return nil
	}
	t.header = leading[h]
	for len(t.header) > t.width && t.header[len(t.header)-1] == "" {
		t.header = t.header[:len(t.header)-1]
	}
	hasImageTitle := func(i int) bool { return fileTitle.MatchString(t.title(i)) || idTitle.MatchString(t.title(i)) }
	if len(t.header) == t.width-1 && len(t.valueCounts(t.width-1)) > 0 && !slices.ContainsFunc(t.imageCandidates, hasImageTitle) {
		t.header = slices.Insert(t.header, 0, "") // R omits the title of the row names
	}
	return nil
}

// isHeader reports whether a row has a well-known column title and no image name.
func isHeader(cells []string) bool {
	return !slices.ContainsFunc(cells, isImageName) && slices.ContainsFunc(cells, func(c string) bool {
		c = normalizeTitle(c)
		return fileTitle.MatchString(c) || c == "id" || c == "label"
	})
}

// isHeader also accepts a less common title of the images next to numbers, as in "Image Index,0,1,2",
// which would otherwise pass for data.
func (t *imageTable) isHeader(cells []string) bool {
	if isHeader(cells) {
		return true
	}
	isImageTitle := func(c string) bool { return imageKeyTitle.MatchString(normalizeTitle(c)) }
	hasNumber := slices.Contains(cells, "0") || slices.Contains(cells, "1")
	return hasNumber && slices.ContainsFunc(cells, isImageTitle) && !slices.ContainsFunc(cells, isImageName) && t.appliesRevisedRule()
}

func isComment(cells []string) bool {
	return strings.HasPrefix(cells[0], "#") && !slices.ContainsFunc(cells, isImageName)
}

// resemblesData reports whether a row has the table's width and shares a value with the sample.
func (t *imageTable) resemblesData(cells []string) bool {
	hasPandasTitles := len(cells) > 1 && cells[0] == "0" && cells[len(cells)-1] == strconv.Itoa(len(cells)-1)
	if len(cells) != t.width || isComment(cells) || hasPandasTitles {
		return false
	}
	for i, c := range cells {
		if t.valueCounts(i)[c] > 0 {
			return true
		}
	}
	return false
}

// findImageColumns sets t.imageCandidates to the columns most likely to name images. It prefers
// names of existing images, then names with an image extension, then distinct values.
func (t *imageTable) findImageColumns(r *datasetReader) {
	var best [2]int
	distinct := map[int]int{}
	for i := range min(t.width, maxColumns) {
		values := t.valueCounts(i)
		var counts [2]int // existing images; extensions
		for c := range values {
			counts[0] += t.scoreCell(r, c) / 2
			if isImageName(c) {
				counts[1]++
			}
		}
		rank := [2]int{min(counts[0], 1), min(counts[1], 1)}
		if order := slices.Compare(rank[:], best[:]); order > 0 {
			best, t.imageCandidates = rank, []int{i}
		} else if order == 0 && rank != [2]int{} {
			t.imageCandidates = append(t.imageCandidates, i)
		}
		distinct[i] = len(values) + counts[0]
	}
	maxDistinct := 0
	for _, i := range t.imageCandidates {
		maxDistinct = max(maxDistinct, distinct[i])
	}
	t.imageCandidates = slices.DeleteFunc(t.imageCandidates, func(i int) bool { return distinct[i]*2 <= maxDistinct })
}

// imageColumns narrows the candidate image columns by their titles: file names first, then
// identifiers, then anything but row numbers.
func (t *imageTable) imageColumns() []int {
	isNotRowNumber := func(title string) bool { return !indexTitle.MatchString(title) }
	for _, keep := range []func(title string) bool{fileTitle.MatchString, idTitle.MatchString, isNotRowNumber} {
		if kept := slices.DeleteFunc(slices.Clone(t.imageCandidates), func(i int) bool { return !keep(t.title(i)) }); len(kept) > 0 {
			return t.distinctColumns(kept)
		}
	}
	return t.imageCandidates
}

// distinctColumns drops the image columns that name the same files as the first one, such as a path next to a file name.
func (t *imageTable) distinctColumns(columns []int) []int {
	slices.SortStableFunc(columns, func(a, b int) int {
		return strings.Count(cellAt(t.sample[0], b), "/") - strings.Count(cellAt(t.sample[0], a), "/")
	})
	first := columns[0]
	return slices.DeleteFunc(columns, func(i int) bool {
		differs := func(row []string) bool { return !strings.HasSuffix(cellAt(row, first), cellAt(row, i)) }
		return i != first && !slices.ContainsFunc(t.sample, differs)
	})
}

// otherColumns returns the non-empty columns other than the image, split, group and row number
// columns.
func (t *imageTable) otherColumns(s *source) (columns []int) {
	taken := append(t.splitColumns(), t.columnIndex(s.groupColumn))
	if s.imageColumn != "" {
		taken = append(taken, t.columnIndex(s.imageColumn))
	} else {
		taken = append(taken, t.imageColumns()...)
	}
	if s.splitColumn != "" && s.list == "" {
		taken = append(taken, t.columnIndex(s.splitColumn))
	}
	for i := range t.numColumns() {
		isRowNumber := len(t.header) > 2 && indexTitle.MatchString(t.title(i))
		if !slices.Contains(taken, i) && !isRowNumber && !t.ignores(i) && len(t.valueCounts(i)) > 0 {
			columns = append(columns, i)
		}
	}
	return columns
}

// labelColumns returns the candidates for the label: each is one column or a set of one-hot
// columns. titled reports that they were identified by their titles or their one-hot form.
func (t *imageTable) labelColumns(s *source) (choices [][]int, titled bool) {
	others := t.otherColumns(s)
	for _, title := range labelTitles() {
		for _, i := range others {
			if t.title(i) != title {
				continue
			}
			value := func(row []string) string { return cellAt(row, i) }
			isRedundant := choices != nil && (t.title(choices[0][0]) == "label" || t.isEquivalent(choices[0][0], value))
			if !isRedundant {
				choices = append(choices, []int{i})
			}
		}
	}
	binary := slices.DeleteFunc(slices.Clone(others), func(i int) bool {
		return 10*len(t.filterSample(func(row []string) bool { _, ok := parseBool(cellAt(row, i)); return !ok })) > len(t.sample)+9
	})
	countSingle := func(columns []int) int {
		return len(t.filterSample(func(row []string) bool { _, err := decodeOneHot(row, columns); return err == nil }))
	}
	// A flag such as is_blurry is no class if the other columns are one-hot without it.
	unflagged := slices.DeleteFunc(slices.Clone(binary), func(i int) bool { return flagTitle.MatchString(t.title(i)) })
	if len(unflagged) > 1 && len(unflagged) < len(binary) && countSingle(unflagged) == len(t.sample) && countSingle(binary) < len(t.sample) {
		binary = unflagged
	}
	isOneHot := t.header != nil && len(binary) > 1 && 4*countSingle(binary) >= 3*len(t.sample)
	isOneHot = isOneHot && (choices == nil || slices.Contains(binary, choices[0][0]))
	// A label and its name, such as 0 and yes, are complementary too.
	isNumeric := func(i int) bool { _, ok := textfile.ParseIndex(cellAt(t.sample[0], i)); return ok }
	if isOneHot && (choices == nil || isNumeric(binary[0]) == isNumeric(binary[1]) || !t.appliesRevisedRule()) {
		return [][]int{binary}, true
	}
	// never substitute another column for an empty label column
	if i := t.columnIndex("label"); choices != nil || i >= 0 && len(t.valueCounts(i)) == 0 {
		return choices, true
	}
	for _, i := range others {
		choices = append(choices, []int{i})
	}
	return choices, false
}

// filterSample returns the sampled rows for which keep is true.
func (t *imageTable) filterSample(keep func(row []string) bool) [][]string {
	return slices.DeleteFunc(slices.Clone(t.sample), func(row []string) bool { return !keep(row) })
}

// isEquivalent reports whether the values of column i correspond one to one to those of other, in
// the sampled rows that have both.
func (t *imageTable) isEquivalent(i int, other func(row []string) string) bool {
	to, from := map[string]string{}, map[string]string{}
	for _, row := range t.sample {
		if a, b := cellAt(row, i), other(row); !isMissing(a) && b != "" {
			to[a], from[b] = cmp.Or(to[a], b), cmp.Or(from[b], a)
			if to[a] != b || from[b] != a {
				return false
			}
		}
	}
	return len(to) > 0
}

// decodeOneHot returns the column, among columns, that is set in a row. It returns an error unless
// exactly one is set.
func decodeOneHot(cells []string, columns []int) (set int, err error) {
	n := 0
	for _, i := range columns {
		yes, ok := parseBool(cellAt(cells, i))
		if !ok {
			return 0, fmt.Errorf("%q in a one-hot column is neither 0 nor 1", cellAt(cells, i))
		}
		if yes {
			set, n = i, n+1
		}
	}
	if n != 1 {
		return 0, fmt.Errorf("%d of the one-hot columns are set; each image must have one class", n)
	}
	return set, nil
}

// checkLabelCardinality returns an error if most rows have a unique value in column i, which
// suggests captions or measurements instead of classes.
func (t *imageTable) checkLabelCardinality(i int) error {
	if 2*len(t.valueCounts(i)) <= len(t.sample) {
		return nil
	}
	values, rows := map[string]bool{}, 0
	_ = t.forEachRow(func(line int, cells []string) error { // inspect has reported errors
		if line >= t.start {
			values[cellAt(cells, i)], rows = true, rows+1
		}
		return nil
	})
	if rows > 20 && len(values) > rows/2 {
		return data.Errorf("read %s: %d distinct labels for %s are too many to be classes; if they are, pass --label-column %s",
			t.file, len(values), pluralize(rows, "image"), t.columnName(i))
	}
	return nil
}

// isMissing reports whether a cell is empty or a common marker for a missing value.
func isMissing(label string) bool {
	switch strings.ToLower(label) {
	case "", "nan", "n/a", "null", "<na>", "#n/a", "#ref!", "#div/0!", "#value!", "#name?", "#null!", "#num!":
		return true
	}
	return false
}
