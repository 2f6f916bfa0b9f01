package tables

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"

	"mp/data/layout/naming"
	"mp/internal/badinput"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// ErrFirstNumber is wrapped by the error of NumberLines if the names may count from 0 or from 1.
var ErrFirstNumber = badinput.New("put each name's number before it")

// IsNameTitle reports whether a cell is a typical column title in a file of class names.
func IsNameTitle(text string) bool {
	titleWords := []string{
		"name", "names", "class", "classes", "classname", "label", "labels", "category", "categories",
		"species", "breed", "id", "index", "idx", "display", "sign",
	}
	all := naming.SplitWords(text)
	hasOtherWord := slices.ContainsFunc(all, func(w string) bool { return !slices.Contains(titleWords, w) })
	return len(all) > 0 && !hasOtherWord && !strings.ContainsAny(text, "0123456789")
}

// ParseClassNames reads t as a file of class names for the numeric labels. It has one name per
// line, either in order or with its number, or is YOLO's description of a dataset.
func (t *Table) ParseClassNames(labels []int) (map[int]string, error) {
	if named := t.ParseYOLONames(); named != nil && t.ResolvesColumns() {
		if i := slices.IndexFunc(labels, func(n int) bool { return named[n] == "" }); i >= 0 {
			return nil, fmt.Errorf("it has no name for the label %d", labels[i])
		}
		return named, nil
	}

	delimiters := []string{"\t", ";", ",", "|", ":", "=", textfile.FirstSpace, textfile.LastSpace, textfile.Lines}
	if t.Delimiter != "" {
		delimiters = []string{t.Delimiter}
	}

	var names []string
	for _, t.Delimiter = range delimiters {
		var rows [][]string
		var lines []int
		err := t.ForEachRow(func(line int, cells []string) error {
			if len(rows) > 2*naming.MaxClasses {
				return fmt.Errorf("more than %d classes", naming.MaxClasses)
			}
			if !strings.HasPrefix(cells[0]+" ", "# ") && !strings.HasPrefix(cells[0], "sep=") {
				rows = append(rows, slices.Clone(cells))
				lines = append(lines, line)
			}
			return nil
		})
		if err != nil && len(t.Delimiter) > 1 {
			return nil, err
		}
		if err != nil || len(rows) == 0 {
			continue
		}

		header := t.Header
		h := slices.IndexFunc(rows[:min(len(rows), 4)], func(row []string) bool { return slices.ContainsFunc(row, IsNameTitle) })
		if h >= 0 && header == nil {
			hasNumber := slices.ContainsFunc(rows[h], func(c string) bool {
				_, ok := textfile.ParseIndex(c)
				return ok
			})
			mayBeHeader := h == 0 || len(t.Delimiter) == 1 && len(rows[h]) > 1
			hasSpareRow := len(rows) > slices.Max(labels)+1-min(1, slices.Min(labels))
			if !hasNumber && mayBeHeader && hasSpareRow {
				header = rows[h]
				rows = rows[h+1:]
				lines = lines[h+1:]
			}
		}

		if named, err := t.parseNumberedNames(header, rows, lines, labels); named != nil || err != nil {
			return named, err
		}

		// Without numbers, a delimiter counts only under a header, in a single line, or if it is a tab.
		splitsAtSpace := len(t.Delimiter) > 1 && t.Delimiter != textfile.Lines && t.Delimiter != "json"
		if names != nil || splitsAtSpace {
			continue
		}
		hasColumns := len(header) > 1 || t.Delimiter == "\t" && len(rows[0]) > 1
		t.hasTitleRow = header != nil
		switch {
		case len(rows) == 1 && len(rows[0]) > 1:
			names = rows[0]
		case hasColumns || len(t.Delimiter) > 1:
			for _, row := range rows {
				names = append(names, strings.TrimRight(CellAt(row, nameColumn(header, row, -1)), ",;"))
			}
		}
	}

	return NumberLines(t.dropTitle(names, labels), labels)
}

// ParseYOLONames returns the key `names` of a YAML file, which is a list that counts from 0 or a mapping, or else nil.
func (t *Table) ParseYOLONames() map[int]string {
	if !slices.Contains([]string{".yaml", ".yml"}, strings.ToLower(path.Ext(t.Name))) {
		return nil
	}

	var listed struct{ Names []string }
	if yaml.Unmarshal([]byte(t.Text), &listed) == nil && len(listed.Names) > 0 {
		return maps.Collect(slices.All(listed.Names))
	}
	var numbered struct{ Names map[int]string }
	if yaml.Unmarshal([]byte(t.Text), &numbered) == nil && len(numbered.Names) > 0 {
		return numbered.Names
	}
	return nil
}

// dropTitle removes the first of a column's names if it is spare and is certainly a title. If it only may be
// one, it sets t.DoubtfulTitle.
func (t *Table) dropTitle(names []string, labels []int) []string {
	used := slices.Max(labels) + 1 - min(1, slices.Min(labels))
	if len(names) <= used || t.hasTitleRow {
		return names
	}

	title := naming.NormalizeTitle(names[0])
	isSeriesTitle := names[0] == "0" && !slices.ContainsFunc(names[1:], naming.IsDigits) // pandas' default
	isLabelTitle := title == naming.NormalizeTitle(t.LabelTitle) || slices.Contains(LabelTitles(), title)
	mayBeClass := slices.Contains([]string{"", "target", "y"}, title)
	if (isSeriesTitle || isLabelTitle && !mayBeClass) && t.ResolvesColumns() {
		return names[1:]
	}

	if len(names) == used+1 {
		t.DoubtfulTitle = names[0]
	}
	return names
}

// nameColumn returns the column of row that holds the class name, other than the column number. It
// prefers non-numeric cells, then columns titled as names, then earlier columns.
func nameColumn(header, row []string, number int) int {
	best := -1
	bestScore := 0
	for i, c := range row {
		score := 1
		if _, isNumber := textfile.ParseIndex(c); !isNumber {
			score += 4
		}
		if title := CellAt(header, i); naming.HasWord(title, "name", "classname") {
			score += 2
		} else if IsNameTitle(title) {
			score++
		}
		if i != number && c != "" && score > bestScore {
			best = i
			bestScore = score
		}
	}
	return best
}

// parseNumberedNames reads rows that have a number and a name. It returns nil if the numbers are
// part of the names, as in "stage 1" or "50 cent".
func (t *Table) parseNumberedNames(header []string, rows [][]string, lines, labels []int) (named map[int]string, failure error) {
	spaced := t.Delimiter == textfile.FirstSpace || t.Delimiter == textfile.LastSpace
	for pass := range 3 { // titled columns first, and row numbers last
		for number := 0; len(rows) > 0 && number < min(len(rows[len(rows)-1]), MaxColumns); number++ {
			rank := 1
			if title := CellAt(header, number); IsNameTitle(title) {
				rank = 0
			} else if title == "" && len(header) > 2 {
				rank = 2
			}
			isAtWrongEnd := spaced && (number == 0) != (t.Delimiter == textfile.FirstSpace)
			if rank != pass || isAtWrongEnd {
				continue
			}

			found := map[int]string{}
			distinct := map[string]bool{}
			bad := -1
			for i, row := range rows {
				n, ok := textfile.ParseIndex(strings.TrimRight(strings.TrimLeft(CellAt(row, number), "{"), ".)"))
				name := CellAt(row, nameColumn(header, row, number))
				if rest, hasDash := strings.CutPrefix(name, "- "); hasDash && spaced && t.ResolvesColumns() { // as in "0 - cat"
					name = rest
				}
				isHeaderlessCSV := t.Delimiter == "," && header == nil && number == 0
				hasOtherWidth := func(other []string) bool { return len(other) != len(row) }
				if isHeaderlessCSV && slices.ContainsFunc(rows[:min(len(rows), SniffRows)], hasOtherWidth) {
					name = strings.Join(row[1:], ", ") // unquoted commas
				}
				mayBeHeader := i == 0 && !ok && header == nil
				isInShortTable := len(row) > 1 && !spaced && len(rows) < 3
				if _, isDuplicate := found[n]; ok && !isDuplicate && name != "" {
					found[n] = strings.Trim(name, `'",}`)
					distinct[name] = true
				} else if bad < 0 && (!mayBeHeader || isInShortTable) {
					bad = i
				}
			}

			if 2*len(found) <= len(rows) {
				continue
			}

			all := slices.Sorted(maps.Keys(found))
			consecutive := all[0] <= 1 && all[len(all)-1]-all[0] < len(rows)
			isComplete := consecutive && bad < 0 && len(found) == len(rows)
			repeatsNames := 10*len(distinct) < 9*len(found)
			isPlainList := isComplete && !spaced && 2*len(distinct) > len(found)
			if repeatsNames && !(isPlainList && t.ResolvesColumns()) {
				continue
			}

			labelsAreZeroBased := slices.Min(labels) == 0 && slices.Max(labels) < len(found)
			if isComplete && all[0] == 1 && labelsAreZeroBased { // only the file counts from 1
				shifted := map[int]string{}
				for n, name := range found {
					shifted[n-1] = name
				}
				found = shifted
			}

			unnamed := slices.IndexFunc(labels, func(n int) bool { return found[n] == "" })
			if failure != nil {
				continue
			}
			numbersAreIndices := consecutive || !spaced || slices.Max(labels) > len(rows)
			if bad < 0 && unnamed < 0 && numbersAreIndices {
				return found, nil
			}

			hasFewTrailingNumbers := number > 0 && len(rows) < 5
			hasUnnumberedFirstRow := len(found) < len(rows) && bad < 0
			numbersMayBeNames := !consecutive || hasFewTrailingNumbers || hasUnnumberedFirstRow
			if spaced && numbersMayBeNames {
				continue
			}

			switch {
			case bad >= 0:
				failure = fmt.Errorf("line %d: expected a class number that is not yet used, and a name: %.80q", lines[bad], rows[bad])
			case consecutive || header != nil:
				failure = fmt.Errorf("it has no name for the label %d", labels[unnamed])
			}
		}
	}
	return nil, failure
}

// NumberLines numbers names in order: from 1 if the labels run from 1 to their count, and else from 0.
func NumberLines(names []string, labels []int) (map[int]string, error) {
	lowest := slices.Min(labels)
	highest := slices.Max(labels)
	first := 0
	switch {
	case lowest > 0 && highest == len(names):
		first = 1
	case highest >= len(names):
		return nil, fmt.Errorf("it has %d names, but labels go up to %d", len(names), highest)
	case lowest > 0 && !naming.HasWord(names[0], "background", "unknown", "none", "other", "unlabeled", "unlabelled"):
		return nil, fmt.Errorf("labels run from %d to %d, so its %d names (%s) may count from 0 or from 1; %w",
			lowest, highest, len(names), plain.JoinTruncated(names, 3), ErrFirstNumber)
	}

	named := map[int]string{}
	for i, name := range names {
		named[first+i] = name
	}
	return named, nil
}
