package layout

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/textfile"
)

// Limits of tables.
const (
	maxTable   = 1 << 30 // bytes
	maxJSON    = 256 << 20
	maxColumns = 1000 // of JSON records
	sniffRows  = 200  // leading rows that determine the delimiter and the header
	sampleRows = 1000 // rows, spread over the file, that determine the columns
)

// afterImage is the delimiter of lists such as "a beach.jpg hot dog": the space after the extension, or else the last one.
const afterImage = "after-image"

// imageTable is a text file with a row per image.
type imageTable struct {
	name string // as written in dataset.yaml
	// file system path
	file          string
	text          string
	isWindows1252 bool              // the encoding was assumed to be Windows-1252
	omitsKeys     bool              // it is JSON with more than maxColumns keys
	delimiter     string            // for textfile.ForEachRow, afterImage or "json"
	endsInSplit   bool              // with afterImage, the last word is a third cell
	query         query             // how the image paths in it are resolved
	split         data.Split        // as inferred by detection; empty: all splits
	ids           map[string]string // image paths by identifier
	ignored       []string          // the fields that the description ignores

	appliesRevisedRule func() bool // that of its reader

	header          []string   // nil if there is none
	start           int        // line of the first row
	width           int        // cells in most rows
	sample          [][]string // rows spread evenly over the file
	imageCandidates []int      // columns that may name the images
	listsExisting   bool       // at least one listed image exists
}

// readText reads a text file of at most limit bytes in any common encoding.
func readText(file string, limit int64) (text string, isWindows1252 bool, err error) {
	info, err := os.Stat(file)
	switch {
	case err != nil:
		return "", false, data.Errorf("read %s: %w", file, errors.Unwrap(err))
	case !info.Mode().IsRegular():
		return "", false, data.Errorf("read %s: not a regular file", file)
	case isSpreadsheet(file):
		return "", false, data.Errorf("read %s: Excel, OpenDocument and MATLAB files are not supported; save the table as CSV", file)
	case info.Size() > limit:
		return "", false, data.Errorf("read %s: it has %d bytes, and the limit is %d", file, info.Size(), limit)
	}
	b, err := os.ReadFile(file)
	if err == nil {
		text, isWindows1252, err = textfile.DecodeAny(b)
	}
	if err != nil {
		return "", false, data.Errorf("read %s: %w", file, err)
	}
	return text, isWindows1252, nil
}

// readTable reads the text of a table, named as in dataset.yaml, without parsing its rows.
func (r *datasetReader) readTable(name string) (*imageTable, error) {
	file, err := r.externalPath(name)
	if err != nil {
		return nil, err
	}
	t := &imageTable{name: name, file: file, ignored: r.ignored, appliesRevisedRule: r.appliesRevisedRule}
	if file == "" {
		if found := r.match(name); len(found) == 1 {
			name = found[0].relPath
		}
		t.file, t.query.base = r.path(name), strings.TrimPrefix(path.Dir("/"+name), "/")
	}
	limit := int64(maxTable)
	if ext := strings.ToLower(path.Ext(name)); ext == ".json" {
		t.delimiter, limit = "json", maxJSON
	} else if ext == ".jsonl" {
		t.delimiter = "json"
	}
	if name == r.options.Labels && file == "" && !exists(t.file) {
		return t, data.Errorf("--labels %s: no such file in %s or in the working directory", name, r.dir)
	}
	t.text, t.isWindows1252, err = readText(t.file, limit)
	return t, err
}

// forEachRow calls row for every non-empty row, including the header. The cells slice is reused.
func (t *imageTable) forEachRow(row func(line int, cells []string) error) (err error) {
	switch t.delimiter {
	case "json":
		err = t.forEachJSONRow(row)
	case afterImage:
		buffer := make([]string, 0, 3)
		err = textfile.ForEachRow(t.text, textfile.Lines, func(line int, cells []string) error {
			if t.endsInSplit {
				if text, split, ok := cutLastWord(cells[0]); ok {
					return row(line, append(appendImageAndLabel(buffer, text), split))
				}
			}
			return row(line, appendImageAndLabel(buffer, cells[0]))
		})
	default:
		err = textfile.ForEachRow(t.text, t.delimiter, row)
	}
	if err != nil && !errors.Is(err, textfile.ErrStop) {
		return data.Errorf("read %s: %w", t.file, err)
	}
	return nil
}

// appendImageAndLabel splits a line at the delimiter afterImage, and appends its one or two cells.
func appendImageAndLabel(cells []string, text string) []string {
	cut := -1
	for i := 0; i < len(text) && (cut < 0 || !isImageName(text[:cut])); i++ {
		if text[i] == ' ' || text[i] == '\t' {
			cut = i
		}
	}
	if cut < 0 {
		return append(cells, text)
	}
	return append(cells, strings.Trim(textfile.Trim(text[:cut]), `"`), strings.Trim(textfile.Trim(text[cut:]), `"`))
}

func isImageName(cell string) bool { return kindOfExtension(cell) == imageFile }

// findImage returns the index of the image that a cell names, as finder.find does.
func (t *imageTable) findImage(r *datasetReader, cell string, q query) int {
	if t.ids != nil {
		cell = t.ids[cell]
	}
	q.base, q.loose = t.query.base, t.query.loose
	at := r.finder.find(cell, q)
	if id, isFloat := strings.CutSuffix(cell, ".0"); at == missing && isFloat { // pandas writes integers as floats if a column has gaps
		return r.finder.find(id, q)
	}
	if at == missing && strings.Contains(cell, "%") && r.options.Mode != Legacy { // a URL, as labelling tools export it
		if decoded, err := url.PathUnescape(cell); err == nil {
			at = r.finder.find(decoded, q)
			r.differsFromLegacy = r.differsFromLegacy || at != missing
		}
	}
	return at
}

// openTable reads a table with the delimiter and ids that s specifies, if any, and finds its
// delimiter, its header and the columns that may name images. The result is cached.
func (r *datasetReader) openTable(name string, s *source) (*imageTable, error) {
	key := [3]string{name, s.delimiter, s.ids}
	if t := r.tables[key]; t != nil {
		return t, nil
	}
	t, err := r.readTable(name)
	if err == nil && s.ids != "" {
		t.ids, err = r.readIDs(s.ids)
	}
	if err != nil {
		return nil, err
	}
	delimiters := []string{"\t", ";", ",", "|", textfile.Spaces, afterImage, textfile.FirstSpace, textfile.Lines}
	if explicit := cmp.Or(t.delimiter, s.delimiter); explicit != "" {
		if explicit != "json" && !slices.Contains(delimiters, explicit) && explicit != textfile.LastSpace {
			return nil, data.Errorf("read %s: invalid delimiter %q: use ',', ';', '|', \"\\t\", spaces, first-space, last-space or none",
				t.file, explicit)
		}
		delimiters = []string{explicit}
	}
	var best *imageTable
	bestScore := 0
	for _, loose := range []bool{false, true} {
		for _, delimiter := range delimiters {
			hasStrictMatch := best != nil && best.listsExisting && !best.query.loose
			if loose && hasStrictMatch {
				break
			}
			candidate := *t
			candidate.delimiter, candidate.query.loose = delimiter, loose
			points, invalid := candidate.scoreDelimiter(r, len(delimiters) > 1)
			if points > bestScore {
				best, bestScore = &candidate, points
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
		t.listsExisting = t.listsExisting && len(t.imageCandidates) > 0
	}
	if err != nil {
		return nil, err
	}
	r.tables[key] = t
	return t, nil
}

// scoreCell returns 2 if cell names an existing image, 1 if it only has an image extension, and
// otherwise 0.
func (t *imageTable) scoreCell(r *datasetReader, cell string) int {
	switch {
	case t.findImage(r, cell, query{}) != missing || isImageName(cell) && r.isExternalFile(cell):
		return 2
	case isImageName(cell):
		return 1
	}
	return 0
}

// scoreDelimiter rates t.delimiter by the images found in the leading rows, and sets t.width and
// t.listsExisting. If strict is set, only rows that the delimiter splits count.
func (t *imageTable) scoreDelimiter(r *datasetReader, strict bool) (points int, err error) {
	widths := map[int]int{}
	rows, listed := 0, 0
	err = t.forEachRow(func(_ int, cells []string) error {
		score := 0
		for i := 0; i < min(len(cells), maxColumns) && score < 2; i++ {
			score = max(score, t.scoreCell(r, cells[i]))
		}
		isCounted := len(cells) > 1 || !strict || t.delimiter == textfile.Lines
		if score > 0 && isCounted {
			points, listed, t.listsExisting = points+score, listed+1, t.listsExisting || score == 2
			if widths[len(cells)]++; widths[len(cells)] > widths[t.width] {
				t.width = len(cells)
			}
		}
		if rows++; rows == sniffRows {
			return textfile.ErrStop
		}
		return nil
	})
	isIrregular := t.width < 3 || widths[t.width]*5 < listed*4
	if strict && t.delimiter == textfile.Spaces && isIrregular { // names or labels contain spaces
		return 0, err
	}
	return points, err
}

// readIDs reads a table of identifiers and image paths, and marks the file as used.
func (r *datasetReader) readIDs(name string) (map[string]string, error) {
	t, err := r.readTable(name)
	if err != nil {
		return nil, err
	}
	t.delimiter = cmp.Or(t.delimiter, map[string]string{".csv": ",", ".tsv": "\t"}[strings.ToLower(path.Ext(name))], textfile.FirstSpace)
	ids := map[string]string{}
	r.markUsed(t)
	return ids, t.forEachRow(func(line int, cells []string) error {
		if _, twice := ids[cells[0]]; twice || len(cells) != 2 {
			return fmt.Errorf("line %d: expected a unique identifier and an image", line)
		}
		ids[cells[0]] = cells[1]
		return nil
	})
}
