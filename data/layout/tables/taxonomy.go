package tables

import (
	"encoding/json"
	"fmt"
	"strings"
)

// This file reads Label Studio's Taxonomy, whose result is {"taxonomy": [["animal", "cat"]]}.

// decodeTaxonomy returns the class in a result with exactly one choice: its levels, joined by slashes.
func (t *Table) decodeTaxonomy(result any) (class string, ok bool) {
	object, _ := result.(map[string]any)
	choices, _ := object["taxonomy"].([]any)
	if len(object) != 1 || len(choices) != 1 { // the result of a region also has its coordinates
		return "", false
	}

	levels, _ := choices[0].([]any)
	var names []string
	for _, level := range levels {
		names = append(names, fmt.Sprint(level))
	}
	return strings.Join(names, "/"), len(names) > 0
}

// withTaxonomies wraps a callback of ForEachRow, so that it gets the classes of the taxonomies in a CSV export.
func (t *Table) withTaxonomies(row func(line int, cells []string) error) func(int, []string) error {
	if !t.hasExportHeader() {
		return row
	}

	return func(line int, cells []string) error {
		for i, cell := range cells {
			var results []any
			if !strings.HasPrefix(cell, `[{"taxonomy"`) || json.Unmarshal([]byte(cell), &results) != nil || len(results) != 1 {
				continue
			}
			if class, ok := t.decodeTaxonomy(results[0]); ok {
				cells[i] = class
			}
		}
		return row(line, cells)
	}
}
