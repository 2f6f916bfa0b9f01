package layout

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// mostClasses is the limit of a dataset.
const mostClasses = 100_000

// primary returns the source whose labels define the classes.
func (d description) primary() *source {
	return cmp.Or(d.splits[data.Train], d.splits[data.Val], d.splits[data.Test])
}

// defines reports whether a label contributes to the classes: those of training folders or names do, or else those of all tables.
func (m *marking) defines(l label) bool {
	return l.from == m.d.primary() || isTable(l.from.labels) && isTable(m.d.primary().labels)
}

// number returns the classes and the class of each label, which is -1 if the label belongs to none.
func (m *marking) number() (classes []string, of []int32, err error) {
	var texts []string
	for _, l := range m.labels {
		if m.defines(l) {
			texts = append(texts, l.text)
		}
	}
	slices.Sort(texts)
	texts = slices.Compact(texts)
	numbers := indices(texts)
	if err := m.checkLabels(texts); err != nil {
		return nil, nil, err
	}
	byNumber := map[int]int32{}
	switch names := m.d.classes; {
	case len(names) > 0 && numbers != nil:
		if classes, byNumber, err = m.nameIndices(numbers); err != nil {
			return nil, nil, err
		}
	case len(names) > 1:
		classes = names
	case numbers == nil || m.d.primary().labels == byFolders:
		classes = texts
	case slices.Max(numbers) < 2*len(texts): // indices are kept
		for i := range slices.Max(numbers) + 1 {
			classes = append(classes, strconv.Itoa(i))
		}
	default:
		classes = texts
		slices.SortStableFunc(classes, func(a, b string) int { x, _ := textfile.Index(a); y, _ := textfile.Index(b); return x - y })
	}
	exact, folded := map[string]int32{}, map[string]int32{}
	for i, name := range slices.Backward(classes) {
		exact[name], folded[textfile.Fold(name)] = int32(i), int32(i)
		if n, ok := textfile.Index(name); ok && len(m.d.classes) == 0 {
			byNumber[n] = int32(i)
		}
	}
	if numbers == nil {
		if err := m.indexClasses(classes, exact, folded, byNumber); err != nil {
			return nil, nil, err
		}
	}
	for _, l := range m.labels {
		n, isNumber := textfile.Index(l.text)
		class, ok := exact[l.text]
		if numbered, has := byNumber[n]; isNumber && has && (!ok || numbers != nil && len(m.d.classes) > 0) {
			class, ok = numbered, true
		}
		if !ok && l.from.labels != byFolders {
			class, ok = folded[textfile.Fold(l.text)]
		}
		if !ok && m.defines(l) {
			return nil, nil, data.Errorf("open dataset %s: the label %q in %s is not among the classes", m.dir, l.text, l.first)
		} else if !ok {
			class = -1
		}
		of = append(of, class)
	}
	return classes, of, nil
}

// indices returns labels as numbers, or nil unless all are.
func indices(labels []string) (numbers []int) {
	for _, text := range labels {
		n, ok := textfile.Index(text)
		if !ok {
			return nil
		}
		numbers = append(numbers, n)
	}
	return numbers
}

// checkLabels rejects a label that only a malformed row explains: a single word among indices, or an extra word in a list without delimiters.
func (m *marking) checkLabels(texts []string) error {
	var words []label
	rows := 0
	for _, l := range m.labels {
		if !m.defines(l) || !isTable(l.from.labels) {
			continue
		}
		if _, ok := textfile.Index(l.text); !ok {
			words = append(words, l)
		}
		rows += l.rows
		first, _, spaced := strings.Cut(l.text, " ")
		if id, ok := m.ids[l.from][first]; spaced && ok && l.rows == 1 && m.labels[id].rows > 2 && m.tables[[3]string{l.from.labels, l.from.delimiter, l.from.ids}].delimiter == afterImage {
			return data.Errorf("open dataset %s: %s has an extra word after the label %s; if %q is a class, separate the columns with commas", m.dir, l.first, first, l.text)
		}
	}
	if len(words) == 1 && words[0].rows == 1 && len(texts) > 2 && rows > 2*len(texts) {
		return data.Errorf("open dataset %s: the label %q in %s is not a class index like all others", m.dir, words[0].text, words[0].first)
	}
	if len(words) > 0 && len(words) < len(texts)/2 {
		m.said.note("labels are read as names, not indices, because %s is not an integer", words[0].text)
	}
	return nil
}

// indexClasses handles indices in the validation or test table of a dataset whose training labels are names. They refer to the file of
// class names or else, if they start at 0, to the classes in order.
func (m *marking) indexClasses(classes []string, exact, folded map[string]int32, byNumber map[int]int32) error {
	var texts []string
	for _, l := range m.labels {
		if _, named := exact[l.text]; !m.defines(l) && isTable(l.from.labels) && !named {
			texts = append(texts, l.text)
		}
	}
	numbers := indices(texts)
	switch {
	case numbers == nil:
	case len(m.d.classes) > 0:
		names, index, err := m.nameIndices(numbers)
		for n, i := range index {
			if class, ok := folded[textfile.Fold(names[i])]; ok {
				byNumber[n] = class
			}
		}
		return err
	case slices.Min(numbers) == 0 && slices.Max(numbers) < len(classes) && len(byNumber) == 0:
		for i := range classes {
			byNumber[i] = int32(i)
		}
		m.said.note("numeric labels are read as indices into the sorted class folders, as in torchvision: 0 is %s", classes[0])
	}
	return nil
}

// nameIndices returns the names that the description gives to numeric labels, and the position of each number's name.
func (m *marking) nameIndices(numbers []int) (names []string, index map[int]int32, err error) {
	where, named := DescriptionFile, map[int]string(nil)
	if len(m.d.classes) > 1 {
		named, err = numberLines(m.d.classes, numbers)
	} else {
		var t *imageTable
		if t, err = m.readTable(m.d.classes[0]); err != nil {
			return nil, nil, err
		}
		m.use(t)
		m.said.note("class names are from %s", t.name)
		where = t.file
		named, err = t.classNames(numbers)
	}
	if err != nil {
		return nil, nil, data.Errorf("read class names %s: %w", where, err)
	}
	index = map[int]int32{}
	for i, n := range slices.Sorted(maps.Keys(named)) {
		name := plainName(named[n])
		if strings.HasPrefix(path.Base(where), "categories") && strings.HasPrefix(name, "/") { // of Places
			name = className(name)
		}
		names, index[n] = append(names, name), int32(i)
	}
	return names, index, nil
}

// isNameTitle reports whether a cell is a title in a file of class names.
func isNameTitle(text string) bool {
	all := words(text)
	return len(all) > 0 && !strings.ContainsAny(text, "0123456789") && !slices.ContainsFunc(all, func(w string) bool {
		return !slices.Contains([]string{"name", "names", "class", "classes", "classname", "label", "labels", "category", "categories", "species", "breed", "id", "index", "idx", "display", "sign"}, w)
	})
}

// classNames reads a file of class names for some numeric labels: one name per line, in order or with its number.
func (t *imageTable) classNames(labels []int) (map[int]string, error) {
	delimiters := []string{"\t", ";", ",", "|", ":", "=", textfile.FirstSpace, textfile.LastSpace, textfile.Lines}
	if t.delimiter != "" {
		delimiters = []string{t.delimiter}
	}
	var names []string
	for _, t.delimiter = range delimiters {
		var rows [][]string
		var lines []int
		err := t.each(func(line int, cells []string) error {
			if len(rows) > 2*mostClasses {
				return fmt.Errorf("more than %d classes", mostClasses)
			}
			if !strings.HasPrefix(cells[0]+" ", "# ") && !strings.HasPrefix(cells[0], "sep=") {
				rows, lines = append(rows, slices.Clone(cells)), append(lines, line)
			}
			return nil
		})
		if err != nil && len(t.delimiter) > 1 {
			return nil, err
		}
		if err != nil || len(rows) == 0 {
			continue
		}
		header := t.header
		if h := slices.IndexFunc(rows[:min(len(rows), 4)], func(row []string) bool { return slices.ContainsFunc(row, isNameTitle) }); h >= 0 && header == nil {
			if !slices.ContainsFunc(rows[h], func(c string) bool { _, ok := textfile.Index(c); return ok }) && (h == 0 || len(t.delimiter) == 1 && len(rows[h]) > 1) && len(rows) > slices.Max(labels)+1-min(1, slices.Min(labels)) {
				header, rows, lines = rows[h], rows[h+1:], lines[h+1:]
			}
		}
		if named, err := t.numberedNames(header, rows, lines, labels); named != nil || err != nil {
			return named, err
		}
		// Without numbers, a delimiter counts only under a header, in a single line, or if it is a tab.
		switch {
		case names != nil || len(t.delimiter) > 1 && t.delimiter != textfile.Lines && t.delimiter != "json":
		case len(rows) == 1 && len(rows[0]) > 1:
			names = rows[0]
		case len(header) > 1 || len(t.delimiter) > 1 || t.delimiter == "\t" && len(rows[0]) > 1:
			for _, row := range rows {
				names = append(names, strings.TrimRight(cell(row, nameColumn(header, row, -1)), ",;"))
			}
		}
	}
	return numberLines(names, labels)
}

// nameColumn returns the column of a row with the class name: the text titled as a name, or else the first text.
func nameColumn(header, row []string, number int) int {
	best, most := -1, 0
	for i, c := range row {
		points := 1
		if _, isNumber := textfile.Index(c); !isNumber {
			points += 4
		}
		if title := cell(header, i); hasWord(title, "name", "classname") {
			points += 2
		} else if isNameTitle(title) {
			points++
		}
		if i != number && c != "" && points > most {
			best, most = i, points
		}
	}
	return best
}

// numberedNames reads rows with a number and a name. It returns nil if the numbers are part of the names, as in "stage 1" or "50 cent".
func (t *imageTable) numberedNames(header []string, rows [][]string, lines, labels []int) (named map[int]string, failure error) {
	spaced := t.delimiter == textfile.FirstSpace || t.delimiter == textfile.LastSpace
	for pass := range 3 { // titled columns first, and row numbers last
		for number := 0; len(rows) > 0 && number < min(len(rows[len(rows)-1]), maxColumns); number++ {
			rank := 1
			if title := cell(header, number); isNameTitle(title) {
				rank = 0
			} else if title == "" && len(header) > 2 {
				rank = 2
			}
			if rank != pass || spaced && (number == 0) != (t.delimiter == textfile.FirstSpace) {
				continue
			}
			found, distinct, bad := map[int]string{}, map[string]bool{}, -1
			for i, row := range rows {
				n, ok := textfile.Index(strings.TrimRight(strings.TrimLeft(cell(row, number), "{"), ".)"))
				name := cell(row, nameColumn(header, row, number))
				if t.delimiter == "," && header == nil && number == 0 && slices.ContainsFunc(rows[:min(len(rows), sniffed)], func(other []string) bool { return len(other) != len(row) }) {
					name = strings.Join(row[1:], ", ") // unquoted commas
				}
				if _, twice := found[n]; ok && !twice && name != "" {
					found[n], distinct[name] = strings.Trim(name, `'",}`), true
				} else if bad < 0 && (i > 0 || ok || header != nil || len(row) > 1 && !spaced && len(rows) < 3) {
					bad = i
				}
			}
			if 2*len(found) <= len(rows) || 10*len(distinct) < 9*len(found) {
				continue
			}
			all := slices.Sorted(maps.Keys(found))
			run := all[0] <= 1 && all[len(all)-1]-all[0] < len(rows)
			if run && bad < 0 && len(found) == len(rows) && all[0] == 1 && slices.Min(labels) == 0 && slices.Max(labels) < len(found) { // only the file counts from 1
				shifted := map[int]string{}
				for n, name := range found {
					shifted[n-1] = name
				}
				found = shifted
			}
			lacking := slices.IndexFunc(labels, func(n int) bool { return found[n] == "" })
			switch {
			case failure == nil && bad < 0 && lacking < 0 && (run || !spaced || slices.Max(labels) > len(rows)):
				return found, nil
			case failure != nil || spaced && (!run || number > 0 && len(rows) < 5 || len(found) < len(rows) && bad < 0):
			case bad >= 0:
				failure = fmt.Errorf("line %d: expected a class number that is not yet used, and a name: %.80q", lines[bad], rows[bad])
			case run || header != nil:
				failure = fmt.Errorf("it has no name for the label %d", labels[lacking])
			}
		}
	}
	return nil, failure
}

// numberLines numbers names in order: from 1 if the labels run from 1 to their count, and else from 0.
func numberLines(names []string, labels []int) (map[int]string, error) {
	least, most, first := slices.Min(labels), slices.Max(labels), 0
	switch {
	case least > 0 && most == len(names):
		first = 1
	case most >= len(names):
		return nil, fmt.Errorf("it has %d names, but labels go up to %d", len(names), most)
	case least > 0 && !hasWord(names[0], "background", "unknown", "none", "other", "unlabeled", "unlabelled"):
		return nil, fmt.Errorf("labels run from %d to %d, so its %d names (%s) may count from 0 or from 1; put each name's number before it", least, most, len(names), plain.Some(names, 3))
	}
	named := map[int]string{}
	for i, name := range names {
		named[first+i] = name
	}
	return named, nil
}
