package tables

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/quantity"
	"mp/internal/textfile"
)

// Patterns for column titles, as normalised by Table.Title.
var (
	fileTitle     = regexp.MustCompile(`^(image|img|file|path|photo|picture|fname|filename|filepath|imagename|imagepath|imageid)(_?(name|path|file|id))?$`)
	imageKeyTitle = regexp.MustCompile(`^(image|img|file|photo|picture)_?(index|idx|number|no|key|uid|url)$`)
	idTitle       = regexp.MustCompile(`^(.*_)?(id|name|key|code)$`)
	IndexTitle    = regexp.MustCompile(`^(|index|unnamed.*|level_0)$`) // row numbers, as pandas writes them
	FlagTitle     = regexp.MustCompile(`^(is|has)_`)
	SplitTitle    = regexp.MustCompile(`^(split|subset|partition|usage|data_?set|set|phase|is_(val|valid|validation|test|train|training))$`)
)

// LabelTitles returns the common titles of a label column, the least ambiguous first.
func LabelTitles() []string {
	return []string{
		"label", "labels", "class", "class_name", "classname", "category", "category_name", "target",
		"species", "breed", "variety", "diagnosis", "class_id", "label_id", "category_id", "y",
	}
}

// Title returns the normalised title of a column, or "" if it has none.
func (t *Table) Title(i int) string { return naming.NormalizeTitle(CellAt(t.Header, i)) }

// CellAt returns cells[i], or "" if i is out of range.
func CellAt(cells []string, i int) string {
	if i < 0 || i >= len(cells) {
		return ""
	}
	return cells[i]
}

// ColumnName returns the name by which dataset.yaml refers to a column.
func (t *Table) ColumnName(i int) string {
	if title := CellAt(t.Header, i); title != "" && t.ColumnIndex(title) == i {
		return title
	}
	return strconv.Itoa(i + 1)
}

// ColumnIndex returns the index of the column with the given title or 1-based position, or -1.
func (t *Table) ColumnIndex(name string) int {
	if name == "" || name == reading.None {
		return -1
	}
	if i := slices.Index(t.Header, name); i >= 0 {
		return i
	}
	if i := slices.IndexFunc(t.Header, func(title string) bool { return naming.NormalizeTitle(title) == naming.NormalizeTitle(name) }); i >= 0 {
		return i
	}
	if n, err := strconv.Atoi(name); err == nil && n >= 1 && n <= t.NumColumns() {
		return n - 1
	}
	return -1
}

// ignores reports whether the description ignores column i.
func (t *Table) ignores(i int) bool {
	return slices.ContainsFunc(t.Ignored, func(name string) bool { return t.FieldIndex(name) == i })
}

func (t *Table) NumColumns() int { return max(t.Width, len(t.Header)) }

// ValueCounts counts the distinct values of column i in the sample, except missing ones.
func (t *Table) ValueCounts(i int) map[string]int {
	counts := map[string]int{}
	for _, row := range t.Sample {
		if c := CellAt(row, i); !IsMissing(c) {
			counts[c]++
		}
	}
	return counts
}

// inspect reads all rows and sets t.Sample, t.Start, t.Header and t.ImageCandidates.
func (t *Table) inspect(r Resolver) error {
	var leading [][]string // rows above the first image
	var lines []int
	stride := 1
	n := 0
	hasImage := func(cells []string) bool {
		if slices.ContainsFunc(cells, func(c string) bool { return t.scoreCell(r, c) > 0 }) {
			return true
		}
		return slices.ContainsFunc(cells, isImageURL) && t.ResolvesColumns() // its image may have been deleted
	}

	err := t.ForEachRow(func(line int, cells []string) error {
		mayPrecedeData := t.Start == 0 && t.Delimiter != "json"
		if mayPrecedeData && (t.isHeader(cells) || !hasImage(cells)) {
			leading = append(leading, slices.Clone(cells))
			lines = append(lines, line)
			return nil
		}

		t.Start = cmp.Or(t.Start, line)
		if n%stride == 0 && !IsComment(cells) {
			t.Sample = append(t.Sample, slices.Clone(cells))
		}
		n++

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

	t.Rows = n
	t.findImageColumns(r)

	// The header is the last row with a known title, or else the last one above those that share a value with the data.
	h := len(leading) - 1
	for h >= 0 && !t.isHeader(leading[h]) {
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
		return nil
	}
	isTooNarrow := len(leading[h]) < t.Width-1 && !isHeader(leading[h])
	if len(leading[h]) < min(2, t.Width) || isTooNarrow { // a caption, not a header
		return nil
	}

	t.Header = leading[h]
	for len(t.Header) > t.Width && t.Header[len(t.Header)-1] == "" {
		t.Header = t.Header[:len(t.Header)-1]
	}
	hasImageTitle := func(i int) bool { return fileTitle.MatchString(t.Title(i)) || idTitle.MatchString(t.Title(i)) }
	if len(t.Header) != t.Width-1 || len(t.ValueCounts(t.Width-1)) == 0 {
		return nil
	}
	// Row names match numbered images too.
	areBothNumbered := slices.Contains(t.ImageCandidates, 0) && slices.Contains(t.ImageCandidates, 1) && t.hasNumbers(0)
	if !slices.ContainsFunc(t.ImageCandidates, hasImageTitle) || areBothNumbered && t.ResolvesColumns() {
		t.Header = slices.Insert(t.Header, 0, "") // R omits the title of the row names
	}
	return nil
}

// isHeader reports whether a row has a well-known column title and no image name.
func isHeader(cells []string) bool {
	return !slices.ContainsFunc(cells, naming.IsImageName) && slices.ContainsFunc(cells, func(c string) bool {
		c = naming.NormalizeTitle(c)
		return fileTitle.MatchString(c) || c == "id" || c == "label"
	})
}

// isHeader also accepts a less common title of the images next to numbers, as in "Image Index,0,1,2",
// which would otherwise pass for data.
func (t *Table) isHeader(cells []string) bool {
	if isHeader(cells) {
		return true
	}
	isImageTitle := func(c string) bool { return imageKeyTitle.MatchString(naming.NormalizeTitle(c)) }
	hasNumber := slices.Contains(cells, "0") || slices.Contains(cells, "1")
	return hasNumber && slices.ContainsFunc(cells, isImageTitle) && !slices.ContainsFunc(cells, naming.IsImageName) && t.AppliesRevisedRule()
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

// findImageColumns sets t.ImageCandidates to the columns most likely to name images. It prefers
// names of existing images, then names with an image extension, then distinct values.
func (t *Table) findImageColumns(r Resolver) {
	var best [2]int
	distinct := map[int]int{}
	for i := range min(t.Width, MaxColumns) {
		values := t.ValueCounts(i)
		var counts [2]int // existing images; extensions
		for c := range values {
			counts[0] += t.scoreCell(r, c) / 2
			if naming.IsImageName(c) {
				counts[1]++
			}
		}

		rank := [2]int{min(counts[0], 1), min(counts[1], 1)}
		if order := slices.Compare(rank[:], best[:]); order > 0 {
			best = rank
			t.ImageCandidates = []int{i}
		} else if order == 0 && rank != [2]int{} {
			t.ImageCandidates = append(t.ImageCandidates, i)
		}
		distinct[i] = len(values) + counts[0]
	}

	maxDistinct := 0
	for _, i := range t.ImageCandidates {
		maxDistinct = max(maxDistinct, distinct[i])
	}
	t.ImageCandidates = slices.DeleteFunc(t.ImageCandidates, func(i int) bool { return distinct[i]*2 <= maxDistinct })
}

// ImageColumns narrows the candidate image columns by their titles: file names first, then
// identifiers, then anything but row numbers.
func (t *Table) ImageColumns() []int {
	if t.isResolved {
		return slices.Clone(t.ImageCandidates)
	}
	isNotRowNumber := func(title string) bool { return !IndexTitle.MatchString(title) }
	for _, keep := range []func(title string) bool{fileTitle.MatchString, idTitle.MatchString, isNotRowNumber} {
		if kept := slices.DeleteFunc(slices.Clone(t.ImageCandidates), func(i int) bool { return !keep(t.Title(i)) }); len(kept) > 0 {
			return t.distinctColumns(kept)
		}
	}
	return t.ImageCandidates
}

// distinctColumns drops the image columns that name the same files as the first one, such as a path next to a file name.
func (t *Table) distinctColumns(columns []int) []int {
	slices.SortStableFunc(columns, func(a, b int) int {
		return strings.Count(CellAt(t.Sample[0], b), "/") - strings.Count(CellAt(t.Sample[0], a), "/")
	})
	first := columns[0]
	return slices.DeleteFunc(columns, func(i int) bool {
		differs := func(row []string) bool { return !strings.HasSuffix(CellAt(row, first), CellAt(row, i)) }
		return i != first && !slices.ContainsFunc(t.Sample, differs)
	})
}

// OtherColumns returns the non-empty columns other than the image, split, group and row number
// columns.
func (t *Table) OtherColumns(s *reading.Source) (columns []int) {
	taken := append(t.SplitColumns(), t.ColumnIndex(s.GroupColumn))
	if s.ImageColumn != "" {
		taken = append(taken, t.ColumnIndex(s.ImageColumn))
	} else {
		taken = append(taken, t.ImageColumns()...)
	}
	if s.SplitColumn != "" && s.List == "" {
		taken = append(taken, t.ColumnIndex(s.SplitColumn))
	}

	for i := range t.NumColumns() {
		isRowNumber := len(t.Header) > 2 && IndexTitle.MatchString(t.Title(i))
		if !slices.Contains(taken, i) && !isRowNumber && !t.ignores(i) && !t.isBookkeeping(i) && len(t.ValueCounts(i)) > 0 {
			columns = append(columns, i)
		}
	}
	return columns
}

// maxFlaggedClasses bounds the search for a flag among one-hot columns, which takes quadratic time.
const maxFlaggedClasses = 30

// LabelColumns returns the candidates for the label: each is one column or a set of one-hot
// columns. titled reports that they were identified by their titles or their one-hot form.
func (t *Table) LabelColumns(s *reading.Source) (choices [][]int, titled bool) {
	others := t.OtherColumns(s)
	if t.isLabelStudio { // a column titled like labels may be imported data, and not the annotation
		return slices.Collect(slices.Chunk(others, 1)), true
	}

	for _, title := range LabelTitles() {
		for _, i := range others {
			if t.Title(i) != title {
				continue
			}
			value := func(row []string) string { return CellAt(row, i) }
			isRedundant := choices != nil && (t.Title(choices[0][0]) == "label" || t.IsEquivalent(choices[0][0], value))
			if !isRedundant {
				choices = append(choices, []int{i})
			}
		}
	}

	binary := slices.DeleteFunc(slices.Clone(others), func(i int) bool {
		isOther := func(row []string) bool {
			_, ok := ParseBool(CellAt(row, i))
			return !ok
		}
		return 10*len(t.FilterSample(isOther)) > len(t.Sample)+9
	})
	countSingle := func(columns []int) int {
		return len(t.FilterSample(func(row []string) bool {
			_, err := decodeOneHot(row, columns)
			return err == nil
		}))
	}
	// A flag such as is_blurry is no class if the other columns are one-hot without it.
	unflagged := slices.DeleteFunc(slices.Clone(binary), func(i int) bool { return FlagTitle.MatchString(t.Title(i)) })
	if len(unflagged) > 1 && len(unflagged) < len(binary) && countSingle(unflagged) == len(t.Sample) && countSingle(binary) < len(t.Sample) {
		binary = unflagged
	}

	isOneHot := t.Header != nil && len(binary) > 1 && 4*countSingle(binary) >= 3*len(t.Sample)
	isOneHot = isOneHot && (choices == nil || slices.Contains(binary, choices[0][0]))
	// A label and its name, such as 0 and yes, are complementary too.
	isNumeric := func(i int) bool {
		_, ok := textfile.ParseIndex(CellAt(t.Sample[0], i))
		return ok
	}
	if isOneHot && (choices == nil || isNumeric(binary[0]) == isNumeric(binary[1]) || !t.AppliesRevisedRule()) {
		return [][]int{binary}, true
	}

	// Never substitute another column for an empty label column.
	label := t.ColumnIndex("label")
	hasEmptyLabelColumn := label >= 0 && len(t.ValueCounts(label)) == 0
	if choices != nil || hasEmptyLabelColumn {
		return choices, true
	}

	// A flag with any other title cannot be told from a class, so the rest is only offered.
	for i := 0; i < len(binary) && len(binary) > 2 && len(binary) <= maxFlaggedClasses; i++ {
		if rest := slices.Delete(slices.Clone(binary), i, i+1); countSingle(rest) == len(t.Sample) {
			choices = append(choices, rest)
		}
	}
	for _, i := range others {
		choices = append(choices, []int{i})
	}
	return choices, false
}

// FilterSample returns the sampled rows for which keep is true.
func (t *Table) FilterSample(keep func(row []string) bool) [][]string {
	return slices.DeleteFunc(slices.Clone(t.Sample), func(row []string) bool { return !keep(row) })
}

// IsEquivalent reports whether the values of column i correspond one to one to those of other, in
// the sampled rows that have both.
func (t *Table) IsEquivalent(i int, other func(row []string) string) bool {
	to := map[string]string{}
	from := map[string]string{}
	for _, row := range t.Sample {
		a := CellAt(row, i)
		b := other(row)
		if !IsMissing(a) && b != "" {
			to[a] = cmp.Or(to[a], b)
			from[b] = cmp.Or(from[b], a)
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
		yes, ok := ParseBool(CellAt(cells, i))
		if !ok {
			return 0, fmt.Errorf("%q in a one-hot column is neither 0 nor 1", CellAt(cells, i))
		}
		if yes {
			set = i
			n++
		}
	}
	if n != 1 {
		return 0, fmt.Errorf("%d of the one-hot columns are set; each image must have one class", n)
	}
	return set, nil
}

// CheckLabelCardinality returns an error if most rows have a unique value in column i, which
// suggests captions or measurements instead of classes.
func (t *Table) CheckLabelCardinality(i int) error {
	if 2*len(t.ValueCounts(i)) <= len(t.Sample) || t.isLabelStudio {
		return nil
	}

	values := map[string]bool{}
	rows := 0
	_ = t.ForEachRow(func(line int, cells []string) error { // inspect has reported errors
		if line >= t.Start {
			values[CellAt(cells, i)] = true
			rows++
		}
		return nil
	})

	if rows > 20 && len(values) > rows/2 {
		return data.Errorf("read %s: %d distinct labels for %s are too many to be classes; if they are, pass --label-column %s",
			t.File, len(values), quantity.Count(rows, "image"), t.ColumnName(i))
	}
	return nil
}

// IsMissing reports whether a cell is empty or a common marker for a missing value.
func IsMissing(label string) bool {
	switch strings.ToLower(label) {
	case "", "nan", "n/a", "null", "<na>", "#n/a", "#ref!", "#div/0!", "#value!", "#name?", "#null!", "#num!":
		return true
	}
	return false
}
