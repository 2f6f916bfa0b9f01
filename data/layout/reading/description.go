package reading

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"

	"mp/data"
	"mp/data/layout/filetree"
	"mp/data/layout/naming"
	"mp/internal/bounded"
	"mp/internal/plain"
)

// Keywords for Source.Labels, which is otherwise a regular expression or a table: a text file with
// a row per image.
const (
	ByFolders = "folders"  // the folder directly below the split's images
	ByParent  = "parent"   // the folder that contains the image
	Embedded  = "embedded" // the labels in a file of many images, such as Parquet
	None      = "none"     // also disables a split column, a value in it, or validation data
)

// Description specifies the images and labels of each split. It alone determines the entries;
// docs/datasets.md documents its YAML form.
type Description struct {
	Splits  map[data.Split]*Source
	Classes []string // a file of class names, or the names
	Filter  []string // clauses that select images
	Ignore  []string // fields and tables that have no role
	Join    []string // how tables that name no images refer to them; see ParseJoin
}

// Source specifies the images of one split. Paths are relative to the dataset, or absolute. A
// column is a title or a 1-based position.
type Source struct {
	Images      []string // folders or files of many images; may contain wildcards
	Labels      string   // a keyword, a table, or a regular expression for file names
	List        string   // a table that selects images
	IDs         string   // a table that maps the identifiers in the other tables to images
	Delimiter   string
	ImageColumn string
	LabelColumn []string          // several: one-hot
	LabelRegexp string            // extracts the label from its cell
	SplitColumn string            // moves rows to other splits
	SplitValues map[string]string // maps values of the split column to splits
	GroupColumn string            // images with the same value in it stay in one split
	ClassFile   string            // names its numeric labels, instead of Description.Classes

	// Not part of the YAML form:
	Embedded *EmbeddedImages // the images, if their labels are embedded
	Rules    map[Role]string // the rules that proposed its labels and columns
}

// yamlKey is a key of a source in YAML. Its value is a *string, a *[]string or a *map[string]string.
type yamlKey struct {
	key   string
	value any
}

func (s *Source) fields() []yamlKey {
	return []yamlKey{
		{"images", &s.Images},
		{"labels", &s.Labels},
		{"list", &s.List},
		{"ids", &s.IDs},
		{"delimiter", &s.Delimiter},
		{"image-column", &s.ImageColumn},
		{"label-column", &s.LabelColumn},
		{"label-pattern", &s.LabelRegexp},
		{"split-column", &s.SplitColumn},
		{"split-values", &s.SplitValues},
		{"group-column", &s.GroupColumn},
		{"class-file", &s.ClassFile},
	}
}

// Override copies the fields that are set in other.
func (s *Source) Override(other Source) {
	from := other.fields()
	for i, f := range s.fields() {
		if from[i].text(quoteYAML) == "" {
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

// IsPattern reports whether a value of labels is a regular expression, which must contain a group.
func IsPattern(labels string) bool {
	isFileName := naming.KindOfExtension(labels) == naming.TextFile && !strings.Contains(labels, `\`)
	return strings.Contains(labels, "(") && !isFileName
}

// IsTable reports whether a value of labels is a file.
func IsTable(labels string) bool {
	return !slices.Contains([]string{"", ByFolders, ByParent, Embedded, None}, labels) && !IsPattern(labels) && !IsFieldName(labels)
}

// RowsFile returns the table whose rows are the split's images, or "" if there is none.
func (s *Source) RowsFile() string {
	if s.List == "" && IsTable(s.Labels) {
		return s.Labels
	}
	return s.List
}

// ColumnsFile returns the table that image-column and group-column refer to, or "" if there is
// none.
func (s *Source) ColumnsFile() string {
	if IsTable(s.Labels) {
		return s.Labels
	}
	return s.List
}

// Rebase converts d's paths from relative to dir to relative to the dataset.
func (d *Description) Rebase(dir string) {
	for _, s := range d.Splits {
		s.Rebase(dir)
	}
	if len(d.Classes) == 1 {
		d.Classes = []string{JoinPath(dir, d.Classes[0])}
	}
	for i, name := range d.Ignore {
		d.Ignore[i] = rebaseField(dir, name)
	}
	for i, text := range d.Join {
		if j, err := ParseJoin(text); err == nil { // readChoices reports the error
			j.File = JoinPath(dir, j.File)
			j.Key = rebaseField(dir, j.Key)
			d.Join[i] = j.String()
		}
	}
	for i, text := range d.Filter {
		if filter, err := ParseFilter(text); err == nil { // readChoices reports the error
			for j := range filter {
				filter[j].Field = rebaseField(dir, filter[j].Field)
			}
			d.Filter[i] = FormatFilter(filter)
		}
	}
}

func (s *Source) Rebase(dir string) {
	for i := range s.Images {
		s.Images[i] = JoinPath(dir, s.Images[i])
	}
	s.List = JoinPath(dir, s.List)
	s.IDs = JoinPath(dir, s.IDs)
	s.ClassFile = JoinPath(dir, s.ClassFile)
	if IsTable(s.Labels) {
		s.Labels = JoinPath(dir, s.Labels)
	} else if IsFieldName(s.Labels) {
		s.Labels = rebaseField(dir, s.Labels)
	}
	s.SplitColumn = rebaseField(dir, s.SplitColumn)
	s.GroupColumn = rebaseField(dir, s.GroupColumn)
}

// JoinPath converts name to forward slashes and, if it is relative and not empty, prefixes it with
// dir.
func JoinPath(dir, name string) string {
	if name = strings.ReplaceAll(name, `\`, "/"); name == "" || path.IsAbs(name) {
		return name
	}
	return path.Join(dir, name)
}

// ErrYOLOFile is returned by ParseDescription for a dataset.yaml in YOLO's format.
var ErrYOLOFile = errors.New("not a description of mp")

// ReadDescription reads a description file, and returns the results of ParseDescription. A missing
// file is an empty description.
func ReadDescription(file string) (d Description, common Source, err error) {
	if !filetree.IsFile(file) {
		return d, common, nil
	}
	text, err := filetree.ReadText(file, bounded.MaxYAMLBytes)
	if err != nil {
		return d, common, err
	}
	if d, common, err = ParseDescription(text); err != nil {
		err = data.Errorf("read %s: %w", file, err)
	}
	return d, common, err
}

// ReadDescription is the function of that name, unless o.Description replaces the file.
func (o Options) ReadDescription(file string) (Description, Source, error) {
	if o.Description == "" {
		return ReadDescription(file)
	}
	d, common, err := ParseDescription(o.Description)
	if err != nil {
		err = data.Errorf("read the recorded description: %w", err)
	}
	return d, common, err
}

// ParseDescription reads YAML. Keys at the top level are defaults for the splits, and are returned
// as common. If those keys name images and there is no key train, they also describe the training
// split.
func ParseDescription(text string) (d Description, common Source, err error) {
	d.Splits = map[data.Split]*Source{}
	// Reject documents that would take too much memory to parse.
	if err := bounded.CheckYAML(text); err != nil {
		return d, common, err
	}

	file, err := parser.ParseBytes([]byte(strings.ReplaceAll(text, "\u00a0", " ")), 0)
	if yamlErr, ok := errors.AsType[yaml.Error](err); ok && yamlErr.GetToken() != nil {
		return d, common, fmt.Errorf("line %d: %s", yamlErr.GetToken().Position.Line, yamlErr.GetMessage())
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
		return d, common, ErrYOLOFile
	}

	var perSplit [3]*Source
	fields := append(append(common.fields(), d.topLevelFields()...),
		yamlKey{"train", &perSplit[0]}, yamlKey{"val", &perSplit[1]}, yamlKey{"test", &perSplit[2]})
	if err := decodeMapping(top, fields); err != nil {
		return d, common, err
	}

	if perSplit[0] == nil && common.Images != nil {
		perSplit[0] = &Source{}
	}

	for i, split := range naming.SplitNames() {
		if perSplit[i] == nil {
			continue
		}
		s := &Source{Images: []string{"."}}
		s.Override(common)
		if perSplit[i].Labels != "" && common.Labels != "" { // the columns belong to another table
			s = &Source{Images: s.Images}
		}
		s.Override(*perSplit[i])
		d.Splits[split] = s
	}
	return d, common, nil
}

// decodeMapping stores a YAML mapping in fields. Scalars keep their spelling, so that a folder can be named 007.
func decodeMapping(node *ast.MappingNode, fields []yamlKey) error {
	for _, entry := range node.Values {
		key := entry.Key.GetToken().Value
		line := entry.Key.GetToken().Position.Line
		i := slices.IndexFunc(fields, func(f yamlKey) bool { return f.key == strings.ReplaceAll(key, "_", "-") })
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

		values, ok := scalarValues(entry.Value)
		mapping, isMapping := entry.Value.(*ast.MappingNode)
		switch to := fields[i].value.(type) {
		case *string:
			ok = ok && len(values) == 1
			if ok {
				*to = values[0]
			}
		case *[]string:
			*to = values
		case *map[string]string:
			if ok && len(values) == 1 { // written like the flag
				var err error
				if *to, err = ParseSplitValues(values[0]); err != nil {
					return fmt.Errorf("line %d: %w", line, err)
				}
				break
			}
			ok = isMapping
			*to = map[string]string{}
			for i := 0; ok && i < len(mapping.Values); i++ {
				values, ok = scalarValues(mapping.Values[i].Value)
				(*to)[mapping.Values[i].Key.GetToken().Value] = strings.Join(values, " ")
			}
		case **Source:
			*to = &Source{Images: values}
			if isMapping {
				if err := decodeMapping(mapping, (*to).fields()); err != nil {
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

// scalarValues returns a single value, or the items of a flat sequence.
func scalarValues(node ast.Node) (values []string, ok bool) {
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

func quoteYAML(value string) string {
	if bareWord.MatchString(value) && !strings.EqualFold(value, "null") {
		return value
	}
	if plain.Sanitize(value) == value {
		return "'" + strings.ReplaceAll(value, "'", "''") + "'"
	}
	text, _ := json.Marshal(value) // a string always marshals
	return string(text)
}

// quoteForShell is quoteYAML without single quotes, which a shell command would have to escape.
func quoteForShell(value string) string {
	if quoted := quoteYAML(value); quoted[0] != '\'' {
		return quoted
	}
	return strconv.Quote(value)
}

// text returns the key's value as YAML, or "" if it is not set.
func (f yamlKey) text(quote func(string) string) string {
	var items []string
	switch v := f.value.(type) {
	case *string:
		if *v != "" {
			return quote(*v)
		}
	case *[]string:
		for _, item := range *v {
			items = append(items, quote(item))
		}
		if len(items) > 1 {
			return "[" + strings.Join(items, ", ") + "]"
		}
	case *map[string]string:
		for _, key := range slices.Sorted(maps.Keys(*v)) {
			items = append(items, quote(key)+": "+quote((*v)[key]))
		}
		if len(items) > 0 {
			return "{" + strings.Join(items, ", ") + "}"
		}
	}
	return strings.Join(items, "")
}

// String returns the YAML that ParseDescription reads.
func (d Description) String() string {
	var b strings.Builder
	for _, split := range naming.SplitNames() {
		if s := d.Splits[split]; s != nil {
			fmt.Fprintf(&b, "%s:\n  %s\n", split, strings.Join(formatKeys(s.fields(), quoteYAML), "\n  "))
		}
	}
	for _, line := range formatKeys(d.topLevelFields(), quoteYAML) {
		fmt.Fprintln(&b, line)
	}
	return b.String()
}

// FormatLine is like String, in one line.
func (d Description) FormatLine() string {
	var pairs []string
	for _, split := range naming.SplitNames() {
		if s := d.Splits[split]; s != nil {
			pairs = append(pairs, fmt.Sprintf("%s: {%s}", split, strings.Join(formatKeys(s.fields(), quoteForShell), ", ")))
		}
	}
	return "{" + strings.Join(append(pairs, formatKeys(d.topLevelFields(), quoteForShell)...), ", ") + "}"
}

func (d *Description) topLevelFields() []yamlKey {
	return []yamlKey{{"classes", &d.Classes}, {"filter", &d.Filter}, {"ignore", &d.Ignore}, {"join", &d.Join}}
}

// formatKeys returns "key: value" for each of the fields that is set.
func formatKeys(fields []yamlKey, quote func(string) string) (pairs []string) {
	for _, f := range fields {
		if text := f.text(quote); text != "" {
			pairs = append(pairs, f.key+": "+text)
		}
	}
	return pairs
}

// Primary returns the source whose labels define the classes: that of the training split, or else
// the first that exists.
func (d Description) Primary() *Source {
	return cmp.Or(d.Splits[data.Train], d.Splits[data.Val], d.Splits[data.Test])
}

// EmbeddedImages are rows of the inventory that come with their labels: the Label of each is an
// index into classes.
type EmbeddedImages struct {
	filetree.Node
	Classes []string
	Split   data.Split // its split in r.containers; empty if it is from another dataset
}

// DropValidationRows leaves out the rows that the split column of s assigns to validation.
func (s *Source) DropValidationRows() {
	s.SplitValues = maps.Collect(maps.All(s.SplitValues))
	s.SplitValues[string(data.Val)] = None
}

// Sources returns the sources of d in the order of their splits.
func (d Description) Sources() (sources []*Source) {
	for _, split := range naming.SplitNames() {
		sources = append(sources, d.Splits[split])
	}
	return slices.DeleteFunc(sources, func(s *Source) bool { return s == nil })
}
