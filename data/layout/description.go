package layout

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"

	"mp/data"
	"mp/internal/bounded"
	"mp/internal/plain"
)

// DescriptionFile is the name of the file in which users describe a dataset.
const DescriptionFile = "dataset.yaml"

// Values of source.labels that are neither a file nor a pattern.
const (
	byFolders = "folders"  // the folder directly below the split's images
	byParent  = "parent"   // the folder that contains the image
	embedded  = "embedded" // the labels in a container file
	none      = "none"     // also disables a split column, a value in it, or validation data
)

// description specifies the images and labels of each split. It is the only input of the reader; docs/data.md documents its YAML form.
type description struct {
	splits  map[data.Split]*source
	classes []string // a file of class names, or the names
}

// source specifies the images of one split. Paths are relative to the dataset, or absolute. A column is a title or a position from 1.
type source struct {
	images      []string // folders or container files; may contain wildcards
	labels      string   // a keyword, a table, or a regular expression for file names
	list        string   // a table that selects images
	ids         string   // a table that maps the identifiers in the other tables to images
	delimiter   string
	imageColumn string
	labelColumn []string // several: one-hot
	labelRegexp string   // extracts the label from its cell
	splitColumn string   // moves rows to other splits
	splitValues map[string]string
	groupColumn string
}

// field is a key of a source in YAML. Its value is a *string, a *[]string or a *map[string]string.
type field struct {
	key   string
	value any
}

func (s *source) fields() []field {
	return []field{
		{"images", &s.images}, {"labels", &s.labels}, {"list", &s.list}, {"ids", &s.ids}, {"delimiter", &s.delimiter}, {"image-column", &s.imageColumn},
		{"label-column", &s.labelColumn}, {"label-pattern", &s.labelRegexp}, {"split-column", &s.splitColumn}, {"split-values", &s.splitValues}, {"group-column", &s.groupColumn},
	}
}

// override copies the fields that are set in other.
func (s *source) override(other source) {
	from := other.fields()
	for i, f := range s.fields() {
		if from[i].text() == "" {
			continue
		}
		switch to := f.value.(type) {
		case *string:
			*to = *from[i].value.(*string)
		case *[]string:
			*to = slices.Clone(*from[i].value.(*[]string))
		case *map[string]string:
			*to = maps.Clone(*from[i].value.(*map[string]string))
		}
	}
}

// isPattern reports whether a value of labels is a regular expression, which needs a group, rather than a file.
func isPattern(labels string) bool {
	return strings.Contains(labels, "(") && !(kindOfEnding(labels) == textFile && !strings.Contains(labels, `\`))
}

// isTable reports whether a value of labels is a file.
func isTable(labels string) bool {
	return !slices.Contains([]string{"", byFolders, byParent, embedded, none}, labels) && !isPattern(labels)
}

// rowsFile is the table whose rows are the split's images; empty if there is none.
func (s *source) rowsFile() string {
	if s.list == "" && isTable(s.labels) {
		return s.labels
	}
	return s.list
}

// columnsFile is the table that image-column and group-column refer to; empty if there is none.
func (s *source) columnsFile() string {
	if isTable(s.labels) {
		return s.labels
	}
	return s.list
}

func splitNames() []data.Split { return []data.Split{data.Train, data.Val, data.Test} }

// rebase makes the paths of a description in the folder at relative to the dataset.
func (d *description) rebase(at string) {
	for _, s := range d.splits {
		s.rebase(at)
	}
	if len(d.classes) == 1 {
		d.classes = []string{below(at, d.classes[0])}
	}
}

func (s *source) rebase(at string) {
	for i := range s.images {
		s.images[i] = below(at, s.images[i])
	}
	if s.list, s.ids = below(at, s.list), below(at, s.ids); isTable(s.labels) {
		s.labels = below(at, s.labels)
	}
}

func below(at, name string) string {
	if name = strings.ReplaceAll(name, `\`, "/"); name == "" || path.IsAbs(name) {
		return name
	}
	return path.Join(at, name)
}

// errForeign is returned by parseDescription for the file of the same name that YOLO uses.
var errForeign = errors.New("not a description of mp")

// readDescription is parseDescription for a file. A missing file is an empty description.
func readDescription(file string) (d description, common source, err error) {
	if !isFile(file) {
		return d, common, nil
	}
	text, _, err := readText(file, bounded.YAMLBytes)
	if err != nil {
		return d, common, err
	}
	if d, common, err = parseDescription(text); err != nil {
		err = data.Errorf("read %s: %w", file, err)
	}
	return d, common, err
}

// parseDescription reads YAML. Keys at the top level are defaults for the splits, and are returned as common. If they name images and
// there is no key train, they also describe the training split.
func parseDescription(text string) (d description, common source, err error) {
	d.splits = map[data.Split]*source{}
	if err := bounded.YAML(text); err != nil {
		return d, common, err
	}
	file, err := parser.ParseBytes([]byte(strings.ReplaceAll(text, "\u00a0", " ")), 0)
	if at, ok := errors.AsType[yaml.Error](err); ok && at.GetToken() != nil {
		return d, common, fmt.Errorf("line %d: %s", at.GetToken().Position.Line, at.GetMessage())
	}
	if err != nil || len(file.Docs) == 0 || file.Docs[0].Body == nil {
		return d, common, err
	}
	top, ok := file.Docs[0].Body.(*ast.MappingNode)
	if !ok || len(file.Docs) > 1 {
		return d, common, errors.New("expected one document of \"key: value\" lines, such as \"images: photos\"")
	}
	if slices.ContainsFunc(top.Values, func(v *ast.MappingValueNode) bool {
		key := v.Key.GetToken().Value
		return key == "names" || key == "nc"
	}) {
		return d, common, errForeign
	}
	var own [3]*source
	if err := decode(top, append(common.fields(), field{"classes", &d.classes}, field{"train", &own[0]}, field{"val", &own[1]}, field{"test", &own[2]})); err != nil {
		return d, common, err
	}
	if own[0] == nil && common.images != nil {
		own[0] = &source{}
	}
	for i, split := range splitNames() {
		if own[i] == nil {
			continue
		}
		s := &source{images: []string{"."}}
		if s.override(common); own[i].labels != "" && common.labels != "" { // the columns belong to another table
			s = &source{images: s.images}
		}
		s.override(*own[i])
		d.splits[split] = s
	}
	return d, common, nil
}

// decode stores a YAML mapping in fields. Scalars keep their spelling, so that a folder can be named 007.
func decode(node *ast.MappingNode, fields []field) error {
	for _, entry := range node.Values {
		key, line := entry.Key.GetToken().Value, entry.Key.GetToken().Position.Line
		i := slices.IndexFunc(fields, func(f field) bool { return f.key == strings.ReplaceAll(key, "_", "-") })
		if i < 0 {
			var keys []string
			for _, f := range fields {
				keys = append(keys, f.key)
			}
			if near := plain.Nearest(key, keys); near != "" {
				return fmt.Errorf("line %d: unknown key %q: did you mean %q?", line, key, near)
			}
			return fmt.Errorf("line %d: unknown key %q: the keys are %s", line, key, strings.Join(keys, ", "))
		}
		values, ok := scalars(entry.Value)
		mapping, isMapping := entry.Value.(*ast.MappingNode)
		switch to := fields[i].value.(type) {
		case *string:
			if ok = ok && len(values) == 1; ok {
				*to = values[0]
			}
		case *[]string:
			*to = values
		case *map[string]string:
			ok, *to = isMapping, map[string]string{}
			for i := 0; ok && i < len(mapping.Values); i++ {
				values, ok = scalars(mapping.Values[i].Value)
				(*to)[mapping.Values[i].Key.GetToken().Value] = strings.Join(values, " ")
			}
		case **source:
			if *to = (&source{images: values}); isMapping {
				if err := decode(mapping, (*to).fields()); err != nil {
					return err
				}
				ok = true
			}
		}
		if !ok {
			return fmt.Errorf("line %d: %s has no value, or one of the wrong type; quote a value that starts with *, [ or {", line, key)
		}
	}
	return nil
}

// scalars returns a single value, or the items of a flat sequence.
func scalars(node ast.Node) (values []string, ok bool) {
	items := []ast.Node{node}
	if list, ok := node.(*ast.SequenceNode); ok {
		items = list.Values
	}
	for _, item := range items {
		switch v := item.(type) {
		case *ast.NullNode:
			return nil, false
		case *ast.LiteralNode:
			values = append(values, strings.TrimSpace(v.Value.Value))
		case *ast.StringNode, *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.NanNode, *ast.InfinityNode:
			values = append(values, v.GetToken().Value)
		default:
			return nil, false
		}
	}
	return values, len(values) > 0
}

// bareWord matches values that need no quotes in YAML.
var bareWord = regexp.MustCompile(`^(\.|[\pL\d_/][\pL\d_./-]*)$`)

func quoted(value string) string {
	if bareWord.MatchString(value) && !strings.EqualFold(value, "null") {
		return value
	}
	if plain.Text(value) == value {
		return "'" + strings.ReplaceAll(value, "'", "''") + "'"
	}
	text, _ := json.Marshal(value) // a string always marshals
	return string(text)
}

// text is the field's value in YAML, or empty if it is not set.
func (f field) text() string {
	var items []string
	switch v := f.value.(type) {
	case *string:
		if *v != "" {
			return quoted(*v)
		}
	case *[]string:
		for _, item := range *v {
			items = append(items, quoted(item))
		}
		if len(items) > 1 {
			return "[" + strings.Join(items, ", ") + "]"
		}
	case *map[string]string:
		for _, key := range slices.Sorted(maps.Keys(*v)) {
			items = append(items, quoted(key)+": "+quoted((*v)[key]))
		}
		if len(items) > 0 {
			return "{" + strings.Join(items, ", ") + "}"
		}
	}
	return strings.Join(items, "")
}

// String returns the YAML that parseDescription reads.
func (d description) String() string {
	var b strings.Builder
	write := func(indent string, fields ...field) {
		for _, f := range fields {
			if text := f.text(); text != "" {
				fmt.Fprintf(&b, "%s%s: %s\n", indent, f.key, text)
			}
		}
	}
	for _, split := range splitNames() {
		if s := d.splits[split]; s != nil {
			fmt.Fprintf(&b, "%s:\n", split)
			write("  ", s.fields()...)
		}
	}
	write("", field{"classes", &d.classes})
	return b.String()
}
