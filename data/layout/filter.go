package layout

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"mp/data"
)

// clause is one condition of --filter: FIELD=A,B keeps the images with these values, and FIELD!=A,B
// leaves them out. Images that lack the field are kept.
type clause struct {
	field    string
	values   []string
	excludes bool
}

func (c clause) keeps(value string) bool { return slices.Contains(c.values, value) != c.excludes }

func (c clause) String() string {
	operator := "="
	if c.excludes {
		operator = "!="
	} else if strings.HasSuffix(c.field, "!") {
		operator = " =" // so that it is not read as !=
	}
	return joinEscaped([]string{c.field}) + operator + joinEscaped(c.values)
}

func formatFilter(filter []clause) string {
	var texts []string
	for _, c := range filter {
		texts = append(texts, c.String())
	}
	return strings.Join(texts, ";")
}

// parseFilter parses clauses that are separated by semicolons.
func parseFilter(text string) (filter []clause, err error) {
	for _, part := range splitEscaped(text, ';') {
		sides := splitEscaped(part, '=')
		if len(sides) != 2 || strings.TrimSpace(strings.ReplaceAll(sides[0], "!", "")) == "" {
			return nil, fmt.Errorf("invalid filter %q: write FIELD=A,B to keep these values or FIELD!=A,B to leave them out, "+
				"and separate conditions with semicolons", part)
		}
		name, excludes := strings.CutSuffix(sides[0], "!")
		c := clause{unescape(name), parseNames(sides[1]), excludes}
		if c.values == nil {
			c.values = []string{""}
		}
		// A repeated flag may repeat the earlier conditions.
		if !slices.ContainsFunc(filter, func(other clause) bool { return other.String() == c.String() }) {
			filter = append(filter, c)
		}
	}
	return filter, nil
}

// parseSplitValues parses VALUE=SPLIT pairs that are separated by commas.
func parseSplitValues(text string) (map[string]string, error) {
	mapping := map[string]string{}
	for _, pair := range splitEscaped(text, ',') {
		sides := splitEscaped(pair, '=')
		target := unescape(cellAt(sides, 1))
		if split, _ := data.ParseSplit(target); len(sides) != 2 || split == "" && target != none {
			return nil, fmt.Errorf("invalid split value %q: write VALUE=train, val, test or none, such as 0=val,*=train", pair)
		}
		mapping[unescape(sides[0])] = target
	}
	return mapping, nil
}

// parseNames parses what joinEscaped returns.
func parseNames(text string) []string {
	names := splitEscaped(text, ',')
	for i := range names {
		names[i] = unescape(names[i])
	}
	return names
}

// joinEscaped joins names with commas, and puts a backslash before the separators in them.
func joinEscaped(names []string) string {
	escaper := strings.NewReplacer(`\`, `\\`, ",", `\,`, ";", `\;`, "=", `\=`)
	escaped := make([]string, len(names))
	for i, name := range names {
		escaped[i] = escaper.Replace(name)
	}
	return strings.Join(escaped, ",")
}

// splitEscaped splits text at the separators that no backslash precedes.
func splitEscaped(text string, separator byte) (parts []string) {
	if text == "" {
		return nil
	}
	start := 0
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' {
			i++
		} else if text[i] == separator {
			parts, start = append(parts, text[start:i]), i+1
		}
	}
	return append(parts, text[start:])
}

func unescape(text string) string {
	return strings.NewReplacer(`\\`, `\`, `\,`, ",", `\;`, ";", `\=`, "=").Replace(strings.TrimSpace(text))
}

// filterPaths removes the images from the scanned folder p that the clauses on paths leave out, so
// that detection does not see them. The levels of a folder outside the dataset are unrelated to the
// dataset's, so only exclusions apply to them.
func (r *datasetReader) filterPaths(p treeNode) {
	filter := slices.DeleteFunc(slices.Clone(r.filter), func(c clause) bool {
		return !isPathField(c.field) || p.relPath != "" && !c.excludes && parseFolderLevel(c.field) > 0
	})
	if len(filter) > 0 {
		r.removeFiltered(p, filter)
	}
}

func (r *datasetReader) removeFiltered(p treeNode, filter []clause) {
	p.images = slices.DeleteFunc(p.images, func(name string) bool {
		name = path.Join(p.relPath, name)
		rejects := func(c clause) bool {
			value := pathValue(c.field, name)
			// Loose images next to the wanted folders are in none of them.
			isLoose := p.relPath == "" || parseFolderLevel(c.field) == p.depth()+1 && p.subfolder(c.values[0]) != nil
			return (value != "" || isLoose) && !c.keeps(value)
		}
		if !slices.ContainsFunc(filter, rejects) {
			return false
		}
		r.filteredOut.images = append(r.filteredOut.images, data.Entry{Name: name})
		return true
	})
	p.total = len(p.images)
	p.folders = slices.DeleteFunc(p.folders, func(f *folder) bool {
		hadImages := f.total > 0
		r.removeFiltered(p.child(f), filter)
		p.total += f.total
		return hadImages && f.total == 0 // with its tables
	})
}

// exclusion records why the filter leaves out an image.
type exclusion uint8

const (
	included      exclusion = iota
	rowExcluded             // one of its rows; another may still select it
	imageExcluded           // by a field of any other source
)

// filterFields marks the images that the clauses on other fields than paths and the columns of the
// description's tables leave out. readRows applies the latter.
func (m *labeler) filterFields() error {
	m.exclusions = make([]exclusion, len(m.assignments))
	for i, c := range m.filter {
		if isPathField(c.field) {
			continue
		}
		f, err := m.findField("filter", c.field)
		if err != nil {
			return err
		}
		if m.filter[i].field = f.name; f.inDescription {
			continue
		}
		if err := f.forEach(func(image int, value string) error {
			if !c.keeps(value) {
				m.exclusions[image] = imageExcluded
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// newRowFilter returns a function that reports whether the filter keeps a row of t.
func (m *labeler) newRowFilter(t *imageTable) func(cells []string) bool {
	byColumn := map[int][]clause{}
	for _, c := range m.filter {
		if i := t.fieldIndex(c.field); i >= 0 && !isPathField(c.field) {
			byColumn[i] = append(byColumn[i], c)
		}
	}
	return func(cells []string) bool {
		for i, clauses := range byColumn {
			if slices.ContainsFunc(clauses, func(c clause) bool { return !c.keeps(cellAt(cells, i)) }) {
				return false
			}
		}
		return true
	}
}
