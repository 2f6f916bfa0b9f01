package tables

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"mp/data/layout/naming"
)

// readPandas returns the rows of JSON from DataFrame.to_json in the orientations columns, split and table, or else nil.
func readPandas(text string) (records []record) {
	d := newDecoder(text)
	_, _ = d.Token() // the brace
	if firstKey, _ := d.Token(); firstKey != "columns" && firstKey != "schema" {
		return readPandasColumns(text)
	}

	var frame struct {
		Columns []any
		Data    []any
	}
	if err := newDecoder(text).Decode(&frame); err != nil {
		return nil
	}
	for _, row := range frame.Data {
		values, isObject := row.(map[string]any)
		if cells, ok := row.([]any); ok && len(cells) == len(frame.Columns) {
			values = map[string]any{}
			for i, cell := range cells {
				values[fmt.Sprint(frame.Columns[i])] = cell
			}
		} else if !isObject {
			return nil
		}
		records = append(records, record{line: 1, values: values})
	}
	return records
}

// readPandasColumns returns the rows of JSON that has an object for each column, whose keys are the row
// numbers, as DataFrame.to_json writes by default. It returns nil for any other text, or if no column names images.
func readPandasColumns(text string) []record {
	if !startsWithNumberedObject(text) {
		return nil
	}
	var columns map[string]map[string]any
	if err := newDecoder(text).Decode(&columns); err != nil {
		return nil // reading the rows reports invalid JSON
	}

	rows := map[string]map[string]any{}
	namesImages := false
	for title, cells := range columns {
		namesImages = namesImages || fileTitle.MatchString(naming.NormalizeTitle(title))
		for number, cell := range cells {
			if rows[number] == nil {
				rows[number] = map[string]any{}
			}
			rows[number][title] = cell
			namesImages = namesImages || naming.IsImageName(fmt.Sprint(cell))
		}
	}
	if !namesImages {
		return nil
	}

	var records []record
	byNumber := func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }
	for _, number := range slices.SortedFunc(maps.Keys(rows), byNumber) {
		records = append(records, record{line: 1, values: rows[number]})
	}
	return records
}

// startsWithNumberedObject reports whether JSON starts like {"title": {"0".
func startsWithNumberedObject(text string) bool {
	d := newDecoder(text)
	var tokens [4]json.Token
	for i := range tokens {
		tokens[i], _ = d.Token() // nil after an error
	}
	title, _ := tokens[1].(string)
	number, _ := tokens[3].(string)
	return tokens[0] == json.Delim('{') && tokens[2] == json.Delim('{') && naming.IsDigits(number) && !naming.IsImageName(title)
}
