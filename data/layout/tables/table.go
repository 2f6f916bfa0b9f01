package tables

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/textfile"
)

// Limits of tables.
const (
	MaxTable   = 1 << 30 // bytes
	MaxJSON    = 256 << 20
	MaxJoined  = 64 << 20 // bytes of a table that names no images
	MaxColumns = 1000     // of JSON records
	maxDepth   = 16       // components of a path
	SniffRows  = 200      // leading rows that determine the delimiter and the header
	SampleRows = 1000     // rows, spread over the file, that determine the columns
)

// AfterImage is the delimiter of lists such as "a beach.jpg hot dog": the space after the extension, or else the last one.
const AfterImage = "after-image"

// Table is a text file with a row per image.
type Table struct {
	Name   string // as written in dataset.yaml
	File   string // its path in the file system
	Folder string // its folder in the dataset, to which its paths may be relative
	Text   string

	Delimiter          string            // for textfile.ForEachRow, AfterImage or "json"
	IDs                map[string]string // image paths by identifier
	Ignored            []string          // the fields that the description ignores
	ChosenLabelColumns []string          // as the user has named them; they may be meant for another table

	Header          []string   // nil if there is none
	OmitsKeys       bool       // it is JSON with more than MaxColumns keys
	Rows            int        // from the first one that names an image
	Start           int        // line of the first row
	Width           int        // cells in most rows
	Sample          [][]string // rows spread evenly over the file
	ImageColumn     int        // identifies the images; -1 if the table leaves that open
	ImageCandidates []int      // columns that name an existing image

	styles        map[int]pathStyle // of ImageCandidates
	records       []record          // the rows of an export, which replace those of Text
	namesExisting bool              // one of its leading rows names an existing image
	isLabelStudio bool
}

// ForEachRow calls row for every non-empty row, including the header. The cells slice is reused.
func (t *Table) ForEachRow(row func(line int, cells []string) error) (err error) {
	switch t.Delimiter {
	case "json":
		err = t.forEachJSONRow(row)
	case AfterImage:
		buffer := make([]string, 0, 3)
		err = textfile.ForEachRow(t.Text, textfile.Lines, func(line int, cells []string) error {
			return row(line, appendImageAndLabel(buffer, cells[0]))
		})
	default:
		err = textfile.ForEachRow(t.Text, t.Delimiter, t.withTaxonomies(row))
	}
	if err != nil && !errors.Is(err, textfile.ErrStop) {
		return data.Errorf("read %s: %w", t.File, err)
	}
	return nil
}

// ForEachRecord is like ForEachRow, without the header, comments and totals.
func (t *Table) ForEachRecord(row func(line int, cells []string) error) error {
	return t.ForEachRow(func(line int, cells []string) error {
		if line < t.Start || IsComment(cells) || isTotalRow(cells) || t.Delimiter != "json" && slices.Equal(cells, t.Header) {
			return nil
		}
		return row(line, cells)
	})
}

// isTotalRow reports whether cells is the summary row at the end of a spreadsheet.
func isTotalRow(cells []string) bool {
	titles := []string{"total", "sum", "count", "grand total"}
	return len(cells[0]) < 16 && slices.Contains(titles, strings.TrimRight(strings.ToLower(cells[0]), ":"))
}

// appendImageAndLabel splits a line at the delimiter AfterImage, and appends its one or two cells.
func appendImageAndLabel(cells []string, text string) []string {
	cut := -1
	for i := 0; i < len(text) && (cut < 0 || !naming.IsImageName(text[:cut])); i++ {
		if text[i] == ' ' || text[i] == '\t' {
			cut = i
		}
	}
	if cut < 0 {
		return append(cells, text)
	}
	return append(cells, strings.Trim(textfile.Trim(text[:cut]), `"`), strings.Trim(textfile.Trim(text[cut:]), `"`))
}

// scoreCell returns 2 if cell names an existing image, 1 if it only has an image extension, and
// otherwise 0.
func (t *Table) scoreCell(r Resolver, cell string) int {
	switch {
	case t.namesImage(r, cell):
		return 2
	case naming.IsImageName(decodeCell(cell)):
		return 1
	}
	return 0
}

// scoreDelimiter rates t.Delimiter by the images found in the leading rows, and sets t.Width and
// t.namesExisting. If strict is set, only rows that the delimiter splits count.
func (t *Table) scoreDelimiter(r Resolver, strict bool) (points int, err error) {
	widths := map[int]int{}
	rows := 0
	listed := 0
	err = t.ForEachRow(func(_ int, cells []string) error {
		score := 0
		for i := 0; i < min(len(cells), MaxColumns) && score < 2; i++ {
			score = max(score, t.scoreCell(r, cells[i]))
		}
		isCounted := len(cells) > 1 || !strict || t.Delimiter == textfile.Lines
		if score > 0 && isCounted {
			points += score
			listed++
			t.namesExisting = t.namesExisting || score == 2
			widths[len(cells)]++
			if widths[len(cells)] > widths[t.Width] {
				t.Width = len(cells)
			}
		}
		rows++
		if rows == SniffRows {
			return textfile.ErrStop
		}
		return nil
	})

	isIrregular := t.Width < 3 || widths[t.Width]*5 < listed*4
	if strict && t.Delimiter == textfile.Spaces && isIrregular { // names or labels contain spaces
		return 0, err
	}
	return points, err
}

// Parse returns t with its delimiter, header and image column. The source s may declare them.
func (t *Table) Parse(r Resolver, s *reading.Source) (_ *Table, err error) {
	delimiters := []string{"\t", ";", ",", "|", textfile.Spaces, AfterImage, textfile.FirstSpace, textfile.Lines}
	if explicit := cmp.Or(t.Delimiter, s.Delimiter); explicit != "" {
		if explicit != "json" && !slices.Contains(delimiters, explicit) && explicit != textfile.LastSpace {
			return nil, data.Errorf("read %s: invalid delimiter %q: use ',', ';', '|', \"\\t\", spaces, first-space, last-space or none",
				t.File, explicit)
		}
		delimiters = []string{explicit}
	}
	if err := t.readExport(); err != nil {
		return nil, err
	}

	t.ImageColumn = -1
	best := t
	bestScore := 0
	for _, delimiter := range delimiters {
		candidate := *t
		candidate.Delimiter = delimiter
		points, invalid := candidate.scoreDelimiter(r, len(delimiters) > 1)
		isOnePath := delimiter == textfile.Lines && points > 0 && points == bestScore && best.splitsPathAtSpaces()
		if points > bestScore || isOnePath {
			best = &candidate
			bestScore = points
		}
		if delimiter == "," || len(delimiters) == 1 {
			err = invalid // explains why no image is found
		}
	}
	if bestScore == 0 {
		return t, err
	}

	if err := best.inspect(r); err != nil {
		return nil, err
	}
	best.isLabelStudio = best.HasColumns(annotationColumn, AnnotatorColumn)
	best.matchColumns(r, s.ImageColumn)
	return best, nil
}

var absolutePath = regexp.MustCompile(`^([A-Za-z]:)?[/\\]`)

// splitsPathAtSpaces reports whether t's delimiter cuts a path such as C:\My Pictures\1.jpg in two.
func (t *Table) splitsPathAtSpaces() bool {
	line, _, _ := strings.Cut(t.Text, "\n")
	line = textfile.Trim(line)
	isOnePath := absolutePath.MatchString(line) && naming.IsImageName(line) && !naming.IsImageName(appendImageAndLabel(nil, line)[0])
	return isOnePath && len(t.Delimiter) > 1
}

// ParseWithoutImages finds the delimiter and the header of a table that need not name images, and
// samples its leading rows. It reports whether the text is a table.
func (t *Table) ParseWithoutImages() bool {
	delimiters := []string{"\t", ";", ",", "|", textfile.Spaces, textfile.Lines}
	if t.Delimiter != "" {
		delimiters = []string{t.Delimiter}
	}
	for i, delimiter := range delimiters {
		t.Delimiter = delimiter
		t.Sample = nil
		var lines []int
		err := t.ForEachRow(func(line int, cells []string) error {
			lines = append(lines, line)
			t.Sample = append(t.Sample, slices.Clone(cells))
			if len(t.Sample) == SniffRows {
				return textfile.ErrStop
			}
			return nil
		})
		if err != nil || t.Sample == nil {
			continue
		}

		t.Width = len(t.Sample[len(t.Sample)/2])
		hasWidth := func(row []string) bool { return len(row) == t.Width }
		isRegular := t.Width > 1 && 5*len(t.FilterSample(hasWidth)) >= 4*len(t.Sample)
		if isRegular || i == len(delimiters)-1 {
			// Captions may precede the header, also with empty cells to its width.
			isCaption := func(row []string) bool { return !hasWidth(row) || t.Width > 1 && strings.Join(row[1:], "") == "" }
			first := 0
			for t.Delimiter != "json" && first < len(t.Sample)/2 && isCaption(t.Sample[first]) {
				first++
			}

			t.Sample = t.Sample[first:]
			if t.startsWithHeader() {
				t.Header = t.Sample[0]
				t.Sample = t.Sample[1:]
				first++
			}
			t.Start = lines[first]
			t.Rows = len(t.Sample)
			t.ImageColumn = -1
			return true
		}
	}
	return false
}
