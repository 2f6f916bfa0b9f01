package tables

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/textfile"
)

// This file reads the exports of Label Studio and FiftyOne.

// record is a row of an export that is not a table itself.
type record struct {
	line   int
	values map[string]any
}

// task is an element of Label Studio's JSON export. Its predictions are not labels.
type task struct {
	Data        map[string]any `json:"data"`
	Annotations []annotation   `json:"annotations"`
}

type annotation struct {
	ID           any  `json:"id"`
	CompletedBy  any  `json:"completed_by"` // a number, or an object that has it as id
	WasCancelled bool `json:"was_cancelled"`
	GroundTruth  bool `json:"ground_truth"`
	Result       []struct {
		Control string         `json:"from_name"`
		Value   map[string]any `json:"value"`
	} `json:"result"`
}

// AnnotatorColumn identifies who has labelled a row of Label Studio's exports.
const AnnotatorColumn = "annotator"

const annotationColumn = "annotation_id"

type exportFormat int

const (
	noExport exportFormat = iota
	labelStudioTasks
	labelStudioRows // JSON-MIN
	fiftyOneLabels
)

func newDecoder(text string) *json.Decoder {
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	return d
}

// IsExport reports whether t is a file that Label Studio or FiftyOne has written.
func (t *Table) IsExport() bool { return t.detectExport() != noExport || t.hasExportHeader() }

// hasExportHeader reports whether t starts like Label Studio's CSV.
func (t *Table) hasExportHeader() bool {
	header, _, _ := strings.Cut(t.Text, "\n")
	return t.Delimiter != "json" && strings.Contains(header, annotationColumn) && strings.Contains(header, AnnotatorColumn)
}

// detectExport examines the start of t.Text.
func (t *Table) detectExport() exportFormat {
	if t.Delimiter != "json" {
		return noExport
	}

	d := newDecoder(t.Text)
	switch open, _ := d.Token(); open { // reading the rows reports errors
	case json.Delim('['):
		var first map[string]json.RawMessage
		_ = d.Decode(&first)
		if first["annotations"] != nil && strings.HasPrefix(string(first["data"]), "{") {
			return labelStudioTasks
		}
		if first[annotationColumn] != nil && first[AnnotatorColumn] != nil {
			return labelStudioRows
		}
	case json.Delim('{'):
		key, _ := d.Token()
		if key == "classes" {
			_ = d.Decode(new(json.RawMessage))
			key, _ = d.Token()
		}
		if value, _ := d.Token(); key == "labels" && value == json.Delim('{') {
			return fiftyOneLabels
		}
	}
	return noExport
}

// readExport sets t.records if t is an export with nested labels, or is from pandas.
func (t *Table) readExport() (err error) {
	if t.Delimiter == "json" {
		if records := readPandas(t.Text); records != nil {
			t.records = records
			return nil
		}
	}

	switch format := t.detectExport(); {
	case format == labelStudioTasks:
		t.records, err = readTasks(t.Text)
	case format == fiftyOneLabels:
		t.records, err = readFiftyOneLabels(t.Text)
	}
	if err != nil {
		return data.Errorf("read %s: %w", t.File, err)
	}
	return nil
}

// lineCounter finds the lines of the values that a decoder reads.
type lineCounter struct {
	text          string
	offset, lines int
}

// findNext returns the line of the next value of d, counted from 1.
func (c *lineCounter) findNext(d *json.Decoder) int {
	next := len(c.text) - len(strings.TrimLeft(c.text[d.InputOffset():], ", \t\n"))
	c.lines += strings.Count(c.text[c.offset:next], "\n")
	c.offset = next
	return c.lines + 1
}

// readTasks returns a record for each annotation, with the columns of Label Studio's CSV export.
func readTasks(text string) ([]record, error) {
	var tasks []task
	var lines []int
	controls := map[string]bool{}
	counter := lineCounter{text: text}
	d := newDecoder(text)
	_, _ = d.Token() // detectExport has read it

	for d.More() {
		var k task
		line := counter.findNext(d)
		if err := d.Decode(&k); err != nil {
			return nil, fmt.Errorf("line %d: invalid Label Studio task: %w", line, err)
		}
		tasks = append(tasks, k)
		lines = append(lines, line)
		for _, a := range k.Annotations {
			for _, result := range a.Result {
				controls[result.Control] = true
			}
		}
	}

	if _, err := d.Token(); err != nil {
		return nil, fmt.Errorf("line %d: invalid or truncated JSON", counter.findNext(d))
	}

	var records []record
	for i, k := range tasks {
		for _, a := range k.selectAnnotations() {
			values := a.listValues()
			for key, value := range k.Data {
				if controls[key] {
					key = "data." + key
				}
				values[key] = value
			}
			records = append(records, record{line: lines[i], values: values})
		}
	}
	return records, nil
}

// selectAnnotations returns the ground truth if there is one, else the annotations that were
// completed, else an empty one.
func (k task) selectAnnotations() []annotation {
	selected := slices.DeleteFunc(k.Annotations, func(a annotation) bool { return a.WasCancelled || len(a.Result) == 0 })
	if slices.ContainsFunc(selected, func(a annotation) bool { return a.GroundTruth }) {
		return slices.DeleteFunc(selected, func(a annotation) bool { return !a.GroundTruth })
	}
	if len(selected) == 0 {
		return []annotation{{}}
	}
	return selected
}

// listValues returns the annotator, and the list of choices for each control. Any other result, such
// as a box, remains an object, which is not a valid label.
func (a annotation) listValues() map[string]any {
	values := map[string]any{annotationColumn: a.ID, AnnotatorColumn: a.CompletedBy}
	if user, isObject := a.CompletedBy.(map[string]any); isObject {
		values[AnnotatorColumn] = user["id"]
	}

	for _, result := range a.Result {
		choices, isChoice := result.Value["choices"].([]any)
		if !isChoice {
			choices = []any{result.Value}
		}
		if result.Control != "" && len(choices) > 0 { // a relation has no control
			earlier, _ := values[result.Control].([]any)
			values[result.Control] = append(earlier, choices...)
		}
	}
	return values
}

// readFiftyOneLabels returns the image and the label of each entry of a FiftyOneImageClassificationDataset.
func readFiftyOneLabels(text string) ([]record, error) {
	var file struct {
		Classes []any          `json:"classes"`
		Labels  map[string]any `json:"labels"`
	}
	if err := newDecoder(text).Decode(&file); err != nil {
		return nil, fmt.Errorf("invalid FiftyOne labels: %w", err)
	}

	records := []record{}
	for _, image := range slices.Sorted(maps.Keys(file.Labels)) {
		label, err := decodeTarget(file.Labels[image], file.Classes)
		if err != nil {
			return nil, fmt.Errorf("%s %w", image, err)
		}
		records = append(records, record{line: 1, values: map[string]any{"image": image, "label": label}})
	}
	return records, nil
}

// decodeTarget returns the class in one of FiftyOne's labels, or nil. classes may be nil.
func decodeTarget(target any, classes []any) (any, error) {
	switch v := target.(type) {
	case []any:
		if len(v) > 1 {
			return nil, fmt.Errorf("has %d labels; each image must have one class", len(v))
		}
		if len(v) == 0 {
			return nil, nil
		}
		return decodeTarget(v[0], classes)
	case map[string]any:
		if v["bounding_box"] != nil {
			return nil, errors.New("has a bounding box; export a FiftyOneImageClassificationDataset instead")
		}
		return decodeTarget(v["label"], classes)
	}

	text := fmt.Sprint(target)
	i, isIndex := textfile.ParseIndex(text)
	_, isNumber := target.(json.Number)
	isName := !isNumber && (!isIndex || slices.Contains(classes, any(text)))
	if len(classes) == 0 || isName {
		return target, nil
	}
	if !isIndex || i >= len(classes) {
		return nil, fmt.Errorf("has the label %s, but the classes are numbered 0 to %d", text, len(classes)-1)
	}
	return classes[i], nil
}

// isBookkeeping reports whether Label Studio has added a column, which then has neither images nor labels.
func (t *Table) isBookkeeping(column int) bool {
	titles := []string{"id", annotationColumn, AnnotatorColumn, "created_at", "updated_at", "lead_time", "agreement", "history"}
	return t.isLabelStudio && slices.Contains(titles, t.Title(column))
}

// isStructured reports whether a cell of Label Studio's CSV has several choices, or regions.
func (t *Table) isStructured(cell string) bool {
	return t.isLabelStudio && (strings.HasPrefix(cell, `{"`) || strings.HasPrefix(cell, `[{"`) || strings.HasPrefix(cell, `["`))
}
