package tables

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"mp/data/container"
	"mp/data/layout/naming"
	"mp/internal/textfile"
)

// nestedValue is the cell for a JSON array or object. It contains a line break, so it is not a
// valid label.
const nestedValue = "[\n]"

// forEachJSONRow reads JSON Lines, an array or an object as rows. For an object, each key is the
// first cell of one row for its value, or of one row per item if the value is an array. The keys of
// JSON objects become the header.
func (t *Table) forEachJSONRow(row func(line int, cells []string) error) error {
	if t.records != nil {
		for _, r := range t.records {
			if err := row(r.line, t.jsonCells(nil, r.values)); err != nil {
				return err
			}
		}
		return nil
	}

	d := newDecoder(t.Text)
	var open json.Token
	if !strings.EqualFold(path.Ext(t.File), ".jsonl") {
		open, _ = d.Token() // any error is reported below
	}

	line := 1
	counter := lineCounter{text: t.Text}
	for d.More() {
		line = counter.findNext(d)
		var lead []string
		if open == json.Delim('{') {
			key, _ := d.Token()
			lead = []string{fmt.Sprint(key)}
		}
		var value any
		if err := d.Decode(&value); err != nil {
			return fmt.Errorf("line %d: invalid JSON: %w", line, err)
		}

		records, isArray := value.([]any)
		if !isArray || lead == nil {
			records = []any{value}
		}
		for _, record := range records {
			if cells := t.jsonCells(slices.Clone(lead), record); len(cells) > 0 {
				if err := row(line, cells); err != nil {
					return err
				}
			}
		}
	}

	end, err := d.Token()
	isUnbalanced := (open == nil) != (err == io.EOF)
	isUnclosed := open != nil && end == nil
	if isUnbalanced || isUnclosed {
		return fmt.Errorf("line %d: invalid or truncated JSON", line)
	}
	return nil
}

// jsonCells appends the cells of one JSON row to cells, and adds new keys to the header.
func (t *Table) jsonCells(cells []string, record any) []string {
	values, isArray := record.([]any)
	if object, ok := record.(map[string]any); ok {
		if t.Header == nil {
			t.Header = make([]string, len(cells))
		}
		t.liftNestedKeys(object)
		for _, key := range slices.Sorted(maps.Keys(object)) {
			switch {
			case len(t.Header) == MaxColumns:
				t.OmitsKeys = t.OmitsKeys || !slices.Contains(t.Header, key)
			case !slices.Contains(t.Header, key):
				t.Header = append(t.Header, key)
			}
		}
		for _, key := range t.Header[len(cells):] {
			values = append(values, object[key])
		}
	} else if !isArray {
		values = []any{record}
	}

	for _, v := range values {
		if one, ok := v.([]any); ok && len(one) == 1 {
			v = one[0]
		}
		if class, ok := t.decodeTaxonomy(v); ok {
			v = class
		}
		switch v.(type) {
		case nil:
			cells = append(cells, "")
		case []any, map[string]any:
			cells = append(cells, nestedValue)
		default:
			cells = append(cells, textfile.Trim(fmt.Sprint(v)))
		}
	}
	return cells
}

// liftNestedKeys adds the nested keys that the user has chosen, or that are named like a split or a label, to a JSON
// row, as meta.split.
func (t *Table) liftNestedKeys(row map[string]any) {

	lifted := map[string]any{}
	for key, value := range row {
		if _, isObject := value.(map[string]any); !isObject {
			continue
		}
		container.ForEachScalar(map[string]any{key: value}, func(name, text string, _ bool) {
			title := naming.NormalizeTitle(name[strings.LastIndexByte(name, '.')+1:])
			isWanted := SplitTitle.MatchString(title) || title == "label" || slices.Contains(t.ChosenLabelColumns, name)
			if isWanted {
				lifted[name] = text
			}
		})
	}
	maps.Copy(row, lifted)
}
