package tables

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/internal/textfile"
)

// Limits of tables.
const (
	MaxTable   = 1 << 30 // bytes
	MaxJSON    = 256 << 20
	MaxJoined  = 64 << 20 // bytes of a table that names no images
	MaxColumns = 1000     // of JSON records
	SniffRows  = 200      // leading rows that determine the delimiter and the header
	SampleRows = 1000     // rows, spread over the file, that determine the columns
)

// AfterImage is the delimiter of lists such as "a beach.jpg hot dog": the space after the extension, or else the last one.
const AfterImage = "after-image"

// Table is a text file with a row per image.
type Table struct {
	Name string // as written in dataset.yaml
	// File system path
	File        string
	Text        string
	OmitsKeys   bool              // it is JSON with more than MaxColumns keys
	Delimiter   string            // for textfile.ForEachRow, AfterImage or "json"
	endsInSplit bool              // with AfterImage, the last word is a third cell
	Query       filetree.Query    // how the image paths in it are resolved
	Split       data.Split        // as inferred by detection; empty: all splits
	IDs         map[string]string // image paths by identifier
	Ignored     []string          // the fields that the description ignores

	ChosenImageColumn  string      // as the user has named it; may be meant for another table
	ChosenLabelColumns []string    // likewise
	AppliesRevisedRule func() bool // see Reader.AppliesRevisedRule; it records its use, so call it last in a condition
	ResolvesColumns    func() bool // like AppliesRevisedRule, for reading.ResolvedColumns

	Header          []string   // nil if there is none
	Rows            int        // from the first one that names an image
	Start           int        // line of the first row
	Width           int        // cells in most rows
	Sample          [][]string // rows spread evenly over the file
	ImageCandidates []int      // columns that may name the images
	ListsExisting   bool       // at least one listed image exists
	ListsGroups     bool       // its rows are groups of images, whose numbers only resemble those of images

	// Only for a file of class names.
	LabelTitle    string // of the column whose numbers it names; may be empty
	DoubtfulTitle string // its first name, if ParseClassNames finds that this may be a column title
	hasTitleRow   bool

	styles        map[int]*pathStyle // of the columns whose paths Query does not describe
	isResolved    bool               // resolveColumns has chosen ImageCandidates
	records       []record           // the rows of an export, which replace those of Text
	paddedWidth   int                // of the numbers that name the images, if the table omits their leading zeros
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
			if t.endsInSplit {
				if text, split, ok := cutLastWord(cells[0]); ok {
					return row(line, append(appendImageAndLabel(buffer, text), split))
				}
			}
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
	case t.findCell(r, cell, filetree.Query{Loose: t.Query.Loose}) != filetree.Missing || naming.IsImageName(cell) && r.IsExternalFile(cell):
		return 2
	case naming.IsImageName(cell):
		return 1
	}
	return 0
}

// scoreDelimiter rates t.Delimiter by the images found in the leading rows, and sets t.Width and
// t.ListsExisting. If strict is set, only rows that the delimiter splits count.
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
			t.ListsExisting = t.ListsExisting || score == 2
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

// Parse returns t with the delimiter, header and image columns under which its rows match the most
// images. given is the delimiter of the description; empty: try all.
func (t *Table) Parse(r Resolver, given string) (*Table, error) {
	unparsed := *t
	parsed, err := t.parse(r, given)
	width := r.MeasurePaddedWidth()
	if err != nil || width == 0 || t.IDs != nil || !parsed.mayLackZeros(r, width) {
		return parsed, err
	}

	unparsed.paddedWidth = width
	if padded, err := unparsed.parse(r, given); err == nil && padded.hasImageIDs(r) && t.ResolvesColumns() {
		return padded, nil
	}
	return parsed, nil
}

func (t *Table) parse(r Resolver, given string) (_ *Table, err error) {
	delimiters := []string{"\t", ";", ",", "|", textfile.Spaces, AfterImage, textfile.FirstSpace, textfile.Lines}
	if explicit := cmp.Or(t.Delimiter, given); explicit != "" {
		if explicit != "json" && !slices.Contains(delimiters, explicit) && explicit != textfile.LastSpace {
			return nil, data.Errorf("read %s: invalid delimiter %q: use ',', ';', '|', \"\\t\", spaces, first-space, last-space or none",
				t.File, explicit)
		}
		delimiters = []string{explicit}
	}
	if err := t.readExport(); err != nil {
		return nil, err
	}

	var best *Table
	bestScore := 0
	for _, loose := range []bool{false, true} {
		for _, delimiter := range delimiters {
			hasStrictMatch := best != nil && best.ListsExisting && !best.Query.Loose
			if loose && hasStrictMatch {
				break
			}

			candidate := *t
			candidate.Delimiter = delimiter
			candidate.Query.Loose = loose
			points, invalid := candidate.scoreDelimiter(r, len(delimiters) > 1)
			isTied := points > 0 && points == bestScore
			winsTie := isTied && delimiter == textfile.Lines && best.splitsPathsAtSpaces()
			if points > bestScore || winsTie {
				best = &candidate
				bestScore = points
			}
			if delimiter == "," || len(delimiters) == 1 {
				err = invalid // explains why no image is found
			}
		}
	}

	if best == nil && len(delimiters) > 1 {
		best = t.readAsSplitList(r)
	}
	if best != nil {
		t = best
		if err = t.inspect(r); err == nil {
			t, err = t.correctInspection(r)
		}
		t.ListsExisting = t.ListsExisting && len(t.ImageCandidates) > 0
	}

	if err == nil && len(t.Sample) > 0 {
		t.recognizeLabelStudio()
		t.resolveColumns(r)
		t.dropRepeatingColumns(r)
		t.dropGroupColumns(r)
	}
	return t, err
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
			if t.StartsWithHeader() {
				t.Header = t.Sample[0]
				t.Sample = t.Sample[1:]
				first++
			}
			t.Start = lines[first]
			return true
		}
	}
	return false
}
