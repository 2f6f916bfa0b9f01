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

// Titles of columns, as imageTable.title returns them.
var (
	fileTitle  = regexp.MustCompile(`^(image|img|file|path|photo|picture|fname|filename|filepath|imagename|imagepath|imageid)(_?(name|path|file|id))?$`)
	idTitle    = regexp.MustCompile(`^(.*_)?(id|name|key|code)$`)
	indexTitle = regexp.MustCompile(`^(|index|unnamed.*|level_0)$`) // row numbers, as pandas writes them
	splitTitle = regexp.MustCompile(`^(split|subset|partition|usage|data_?set|set|phase|is_(val|valid|validation|test|train|training))$`)
	groupTitle = regexp.MustCompile(`^(patient|subject|lesion|person|group)_?(id)?$`)
)

// labelTitles are the usual titles of the label column, the clearest first.
func labelTitles() []string {
	return []string{"label", "labels", "class", "class_name", "classname", "category", "category_name", "target", "species", "breed", "variety", "diagnosis",
		"class_id", "label_id", "category_id", "y"}
}

func normalTitle(title string) string {
	return strings.NewReplacer(" ", "_", "-", "_").Replace(textfile.Fold(strings.TrimLeft(title, "# ")))
}

// title returns the normalised title of a column, or "" if it has none.
func (t *imageTable) title(i int) string { return normalTitle(cell(t.header, i)) }

func cell(cells []string, i int) string {
	if i < 0 || i >= len(cells) {
		return ""
	}
	return cells[i]
}

// columnName returns the name by which a description refers to a column.
func (t *imageTable) columnName(i int) string {
	if title := cell(t.header, i); title != "" && t.column(title) == i {
		return title
	}
	return strconv.Itoa(i + 1)
}

// column returns the index of the column with a title or a position from 1, or -1.
func (t *imageTable) column(name string) int {
	if name == "" || name == none {
		return -1
	}
	if i := slices.Index(t.header, name); i >= 0 {
		return i
	}
	if i := slices.IndexFunc(t.header, func(title string) bool { return normalTitle(title) == normalTitle(name) }); i >= 0 {
		return i
	}
	if n, err := strconv.Atoi(name); err == nil && n >= 1 && n <= t.columns() {
		return n - 1
	}
	return -1
}

func (t *imageTable) columns() int { return max(t.width, len(t.header)) }

// values counts the distinct values of a column in the sample.
func (t *imageTable) values(i int) map[string]int {
	counts := map[string]int{}
	for _, row := range t.sample {
		if c := cell(row, i); !isMissing(c) {
			counts[c]++
		}
	}
	return counts
}

// inspect samples the rows, and finds the header and the columns that may name images.
func (t *imageTable) inspect(r *reading) error {
	var above [][]string // rows above the first image
	var lines []int
	stride, n := 1, 0
	err := t.each(func(line int, cells []string) error {
		if t.start == 0 && t.delimiter != "json" && (isHeader(cells) || !slices.ContainsFunc(cells, func(c string) bool { return t.score(r, c) > 0 })) {
			above, lines = append(above, slices.Clone(cells)), append(lines, line)
			return nil
		}
		if t.start = cmp.Or(t.start, line); n%stride == 0 && !isComment(cells) {
			t.sample = append(t.sample, slices.Clone(cells))
		}
		if n++; len(t.sample) == 2*sampled || len(t.sample) > 20 && len(t.sample)*t.width > 1e6 {
			for i := range len(t.sample) / 2 {
				t.sample[i] = t.sample[2*i+i%2] // alternate, because labels often do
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
	h := len(above) - 1
	for h >= 0 && !isHeader(above[h]) {
		h--
	}
	if h < 0 {
		h = len(above) - 1
		if i := slices.IndexFunc(above, t.resemblesData); i >= 0 {
			h, t.start = i-1, lines[i]
		}
	} else if h+1 < len(above) {
		t.start = lines[h+1]
	}
	if h < 0 || len(above[h]) < min(2, t.width) || len(above[h]) < t.width-1 && !isHeader(above[h]) { // a title
		return nil
	}
	t.header = above[h]
	for len(t.header) > t.width && t.header[len(t.header)-1] == "" {
		t.header = t.header[:len(t.header)-1]
	}
	if len(t.header) == t.width-1 && len(t.values(t.width-1)) > 0 && !slices.ContainsFunc(t.images, func(i int) bool { return fileTitle.MatchString(t.title(i)) || idTitle.MatchString(t.title(i)) }) {
		t.header = slices.Insert(t.header, 0, "") // R omits the title of the row names
	}
	return nil
}

func isHeader(cells []string) bool {
	return !slices.ContainsFunc(cells, isImageName) && slices.ContainsFunc(cells, func(c string) bool {
		c = normalTitle(c)
		return fileTitle.MatchString(c) || c == "id" || c == "label"
	})
}

func isComment(cells []string) bool {
	return strings.HasPrefix(cells[0], "#") && !slices.ContainsFunc(cells, isImageName)
}

func (t *imageTable) resemblesData(cells []string) bool {
	if len(cells) != t.width || isComment(cells) || len(cells) > 1 && cells[len(cells)-1] == strconv.Itoa(len(cells)-1) && cells[0] == "0" { // pandas' default titles
		return false
	}
	for i, c := range cells {
		if t.values(i)[c] > 0 {
			return true
		}
	}
	return false
}

// findImageColumns keeps the columns that name images most convincingly: existing ones, by their extension, and each only once.
func (t *imageTable) findImageColumns(r *reading) {
	var best [2]int
	distinct := map[int]int{}
	for i := range min(t.width, maxColumns) {
		values := t.values(i)
		var counts [2]int // existing images; extensions
		for c := range values {
			counts[0] += t.score(r, c) / 2
			if isImageName(c) {
				counts[1]++
			}
		}
		rank := [2]int{min(counts[0], 1), min(counts[1], 1)}
		if order := slices.Compare(rank[:], best[:]); order > 0 {
			best, t.images = rank, []int{i}
		} else if order == 0 && rank != [2]int{} {
			t.images = append(t.images, i)
		}
		distinct[i] = len(values) + counts[0]
	}
	most := 0
	for _, i := range t.images {
		most = max(most, distinct[i])
	}
	t.images = slices.DeleteFunc(t.images, func(i int) bool { return distinct[i]*2 <= most })
}

// imageColumns returns the plausible image columns: by their titles if these differ, and never row numbers if there is another one.
func (t *imageTable) imageColumns() []int {
	for _, keep := range []func(title string) bool{fileTitle.MatchString, idTitle.MatchString, func(title string) bool { return !indexTitle.MatchString(title) }} {
		if kept := slices.DeleteFunc(slices.Clone(t.images), func(i int) bool { return !keep(t.title(i)) }); len(kept) > 0 {
			return t.distinctColumns(kept)
		}
	}
	return t.images
}

// distinctColumns drops the image columns that name the same files as the first one, such as a path next to a file name.
func (t *imageTable) distinctColumns(columns []int) []int {
	slices.SortStableFunc(columns, func(a, b int) int {
		return strings.Count(cell(t.sample[0], b), "/") - strings.Count(cell(t.sample[0], a), "/")
	})
	first := columns[0]
	return slices.DeleteFunc(columns, func(i int) bool {
		return i != first && !slices.ContainsFunc(t.sample, func(row []string) bool { return !strings.HasSuffix(cell(row, first), cell(row, i)) })
	})
}

// splitValue interprets a cell of a split column. It returns "" for an unknown value.
func splitValue(value, title string, given map[string]string) data.Split {
	if s, ok := given[value]; ok {
		value = s
	}
	split, _ := data.SplitOf(value)
	if name, ok := strings.CutPrefix(title, "is_"); ok && split == "" {
		named, _ := data.SplitOf(name)
		switch yes, ok := truth(value); {
		case ok && yes:
			split = named
		case ok && named == data.Train:
			split = data.Test
		case ok:
			split = data.Train
		}
	}
	if value == none || given[string(split)] == none {
		return none
	}
	return split
}

func truth(value string) (yes, ok bool) {
	switch strings.ToLower(value) {
	case "true", "yes":
		return true, true
	case "false", "no":
		return false, true
	}
	n, err := strconv.ParseFloat(strings.Replace(value, ",", ".", 1), 64)
	return n == 1, err == nil && (n == 0 || n == 1)
}

// splitColumns returns the columns that are titled like a split column, or mostly contain the names of splits.
func (t *imageTable) splitColumns() (columns []int) {
	for i := range min(t.columns(), maxColumns) {
		values, named, kinds := t.values(i), 0, map[data.Split]bool{}
		for value, n := range values {
			if split := splitValue(value, t.title(i), nil); split != "" {
				named, kinds[split] = named+n, true
			}
		}
		title := t.title(i)
		titled := splitTitle.MatchString(title) && (named > 0 || (title == "split" || title == "partition") && len(values) > 1)
		if !slices.Contains(t.images, i) && !slices.Contains(labelTitles(), title) && (titled || 2*named > len(t.sample) && (len(kinds) > 1 || len(values) == 1 && t.width > 2)) {
			columns = append(columns, i)
		}
	}
	return columns
}

// otherColumns returns the non-empty columns that name neither images, rows nor splits.
func (t *imageTable) otherColumns(s *source) (columns []int) {
	taken := append(t.splitColumns(), t.column(s.groupColumn))
	if s.imageColumn != "" {
		taken = append(taken, t.column(s.imageColumn))
	} else {
		taken = append(taken, t.imageColumns()...)
	}
	if s.splitColumn != "" && s.list == "" {
		taken = append(taken, t.column(s.splitColumn))
	}
	for i := range t.columns() {
		if !slices.Contains(taken, i) && !(len(t.header) > 2 && indexTitle.MatchString(t.title(i))) && len(t.values(i)) > 0 {
			columns = append(columns, i)
		}
	}
	return columns
}

// labelColumns returns the plausible label columns; each is one column, or a one-hot set. Titled means that titles or the one-hot form identify them.
func (t *imageTable) labelColumns(s *source) (choices [][]int, titled bool) {
	others := t.otherColumns(s)
	for _, title := range labelTitles() {
		for _, i := range others {
			if t.title(i) == title && (choices == nil || t.title(choices[0][0]) != "label" && !t.equivalent(choices[0][0], func(row []string) string { return cell(row, i) })) {
				choices = append(choices, []int{i})
			}
		}
	}
	binary := slices.DeleteFunc(slices.Clone(others), func(i int) bool {
		return 10*len(t.rows(func(row []string) bool { _, ok := truth(cell(row, i)); return !ok })) > len(t.sample)+9
	})
	single := t.rows(func(row []string) bool { _, err := oneHot(row, binary); return err == nil })
	if t.header != nil && len(binary) > 1 && 4*len(single) >= 3*len(t.sample) && (choices == nil || slices.Contains(binary, choices[0][0])) {
		return [][]int{binary}, true
	}
	if i := t.column("label"); choices != nil || i >= 0 && len(t.values(i)) == 0 { // no other column stands in for an empty one
		return choices, true
	}
	for _, i := range others {
		choices = append(choices, []int{i})
	}
	return choices, false
}

func (t *imageTable) rows(keep func(row []string) bool) [][]string {
	return slices.DeleteFunc(slices.Clone(t.sample), func(row []string) bool { return !keep(row) })
}

// equivalent reports whether the values of a column correspond one to one to those of other, in the rows of the sample that have both.
func (t *imageTable) equivalent(i int, other func(row []string) string) bool {
	to, from := map[string]string{}, map[string]string{}
	for _, row := range t.sample {
		if a, b := cell(row, i), other(row); !isMissing(a) && b != "" {
			to[a], from[b] = cmp.Or(to[a], b), cmp.Or(from[b], a)
			if to[a] != b || from[b] != a {
				return false
			}
		}
	}
	return len(to) > 0
}

// oneHot returns the one of some columns that is set in a row.
func oneHot(cells []string, columns []int) (set int, err error) {
	n := 0
	for _, i := range columns {
		yes, ok := truth(cell(cells, i))
		if !ok {
			return 0, fmt.Errorf("%q in a one-hot column is neither 0 nor 1", cell(cells, i))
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

// tooManyLabels returns an error if most rows have a value of their own in a column, which then contains captions or measurements.
func (t *imageTable) tooManyLabels(i int) error {
	if 2*len(t.values(i)) <= len(t.sample) {
		return nil
	}
	values, rows := map[string]bool{}, 0
	_ = t.each(func(line int, cells []string) error { // inspect has reported errors
		if line >= t.start {
			values[cell(cells, i)], rows = true, rows+1
		}
		return nil
	})
	if rows > 20 && len(values) > rows/2 {
		return data.Errorf("read %s: %d distinct labels for %s are too many to be classes; if they are, pass --label-column %s", t.file, len(values), count(rows, "image"), t.columnName(i))
	}
	return nil
}

// isMissing recognises what programs write for a missing value.
func isMissing(label string) bool {
	switch strings.ToLower(label) {
	case "", "nan", "n/a", "null", "<na>", "#n/a", "#ref!", "#div/0!", "#value!", "#name?", "#null!", "#num!":
		return true
	}
	return false
}
