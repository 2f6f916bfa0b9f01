package layout

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"

	"mp/data"
	"mp/internal/textfile"
)

// listTable is a list of images as a table: from a spreadsheet, a script or an editor.
type listTable struct {
	name  string // of the file
	text  string
	comma rune // between cells; blank: the last white space of a line; 0: a line is one cell
}

const (
	blank   = ' '
	sampled = 200     // rows by which a table is judged
	maxList = 1 << 30 // bytes: no list of images is larger
)

// readTable reads a text file. Western says that it is in neither UTF-8 nor UTF-16 and was taken for Windows-1252.
func readTable(path string) (t *listTable, western bool, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, false, data.Errorf("read list: %w", err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxList+1))
	if err != nil {
		return nil, false, fmt.Errorf("read list: %w", err)
	}
	if len(b) > maxList {
		return nil, false, data.Errorf("read list %s: it is larger than %d bytes", path, maxList)
	}
	t = &listTable{name: path}
	if t.text, western, err = textfile.DecodeAny(b); err != nil {
		return nil, false, data.Errorf("read list %s: %w", path, err)
	}
	return t, western, nil
}

// separate finds out what parts the cells: whatever gives the most rows with an image in one of several cells. It returns false where no row
// has an image.
func (t *listTable) separate(isImage func(cell string) bool) bool {
	rows, chosen := 0, rune(0)
	for _, comma := range []rune{'\t', ';', ',', '|', blank, 0} {
		t.comma = comma
		images, wide := 0, 0
		t.each(sampled, func(_ int, cells []string) error {
			for _, c := range cells {
				if isImage(c) {
					images++
					if len(cells) > 1 {
						wide++
					}
					break
				}
			}
			return nil
		})
		if comma != 0 {
			images = wide
		}
		if images > rows {
			rows, chosen = images, comma
		}
	}
	t.comma = chosen
	return rows > 0
}

// errEnough ends the reading of a table early.
var errEnough = errors.New("enough")

// each calls row for every line that is not empty, with its number from 1; most is how many, 0 for all. The cells are overwritten
// after it returns.
func (t *listTable) each(most int, row func(line int, cells []string) error) error {
	seen := 0
	next := func(line int, cells []string) error {
		empty := true
		for i, c := range cells {
			cells[i] = trim(c)
			empty = empty && cells[i] == ""
		}
		if empty {
			return nil
		}
		if seen++; most > 0 && seen > most {
			return errEnough
		}
		return row(line, cells)
	}
	var err error
	if t.comma == blank || t.comma == 0 {
		err = t.lines(next)
	} else {
		err = t.cells(next)
	}
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

func trim(cell string) string {
	if cell == "" || cell[0] > ' ' && cell[0] < 0x7f && cell[len(cell)-1] > ' ' && cell[len(cell)-1] < 0x7f {
		return cell
	}
	return strings.TrimFunc(cell, func(c rune) bool { return unicode.IsSpace(c) || c == '\ufeff' || c == 0 })
}

// lines reads lines such as `a beach.jpg 3`: the last white space parts them, or none.
func (t *listTable) lines(row func(line int, cells []string) error) error {
	cells := make([]string, 0, 2)
	number := 0
	for line := range strings.Lines(t.text) {
		number++
		line = trim(line)
		cells = append(cells[:0], line)
		if i := strings.LastIndexAny(line, " \t"); t.comma == blank && i >= 0 {
			cells = append(cells[:0], line[:i], line[i+1:])
		}
		for i, c := range cells {
			if c = trim(c); len(c) > 1 && c[0] == '"' && c[len(c)-1] == '"' {
				cells[i] = c[1 : len(c)-1]
			}
		}
		if err := row(number, cells); err != nil {
			return err
		}
	}
	return nil
}

// cells reads lines as spreadsheets write them, where a cell in quotes may hold what parts cells elsewhere.
func (t *listTable) cells(row func(line int, cells []string) error) error {
	r := csv.NewReader(strings.NewReader(t.text))
	r.Comma, r.LazyQuotes, r.FieldsPerRecord, r.ReuseRecord, r.TrimLeadingSpace = t.comma, true, -1, true, t.comma != '\t'
	for {
		cells, err := r.Read()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return data.Errorf("read list %s: %w", t.name, err)
		}
		line, _ := r.FieldPos(0)
		if err := row(line, cells); err != nil {
			return err
		}
	}
}
