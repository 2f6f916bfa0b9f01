package job

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"

	"mp/internal/bounded"
	"mp/internal/plain"
	"mp/internal/textfile"
)

// Layer is a source of configuration, such as a job file or the flags. It sets the options that it
// specifies and leaves the others unchanged.
type Layer func(*Spec) error

// Resolve applies layers to the recipe's defaults; later layers override earlier ones. The layers
// also select the recipe and the model that determine the defaults. The result is not validated.
func Resolve(layers ...Layer) (Spec, error) {
	var explicit Spec
	for _, layer := range layers {
		if err := layer(&explicit); err != nil {
			return Spec{}, err
		}
	}

	s, err := Default(explicit)
	if err != nil {
		return Spec{}, err
	}
	for _, layer := range layers {
		if err := layer(&s); err != nil {
			return Spec{}, err
		}
	}
	return s, nil
}

// File returns the Layer of a job file, a YAML mapping from option names to values. Unknown keys, duplicate keys
// and invalid values are errors that include the line number. name is used only in errors. The options in the file
// are marked as explicit, unless a run wrote it.
func File(name string, content []byte) Layer {
	parse := sync.OnceValues(func() (*ast.MappingNode, error) { return ParseFile(name, content) })
	return func(s *Spec) error {
		mapping, err := parse()
		if mapping == nil {
			return err
		}
		return applyFile(s, name, mapping)
	}
}

// applyFile sets the options of a parsed job file.
func applyFile(s *Spec, name string, mapping *ast.MappingNode) error {
	if !listsDefaults(mapping) {
		return setEntries(s, name, mapping, s.MarkExplicit)
	}

	stopOnPlateau := s.StopOnPlateau
	s.fillMissingKeys(hasKeys(mapping, "val-size"))
	// A run's job.yaml lists the defaults too, so its keys do not count as explicit.
	if err := setEntries(s, name, mapping, func(Option) {}); err != nil {
		return err
	}
	s.migrateInputOptions()
	if s.EarlyStop == 0 { // a run without early stopping has no rule for it to keep
		s.StopOnPlateau = stopOnPlateau
	}
	return nil
}

// setEntries applies the entries of a job file to s, and calls onSet after each.
func setEntries(s *Spec, name string, mapping *ast.MappingNode, onSet func(Option)) error {
	anchors := make(map[string]string)
	for _, entry := range mapping.Values {
		if err := setEntry(s, entry, anchors); err != nil {
			return fmt.Errorf("%w: job file %s line %d: %w", ErrConfig, name, lineNumber(entry.Key), err)
		}
		o, _ := FindOption(entry.Key.GetToken().Value)
		onSet(o)
	}
	return nil
}

// ParseFile returns the entries of a job file, or nil if it is empty or invalid.
func ParseFile(name string, content []byte) (mapping *ast.MappingNode, err error) {
	if mapping = parseFlatFile(string(content)); mapping == nil {
		mapping, err = parseYAML(name, content)
	}
	if mapping != nil {
		dropRetiredKeys(mapping)
	}
	return mapping, err
}

func parseYAML(name string, content []byte) (*ast.MappingNode, error) {
	text, err := textfile.Decode(content)
	if err != nil {
		return nil, fmt.Errorf("%w: job file %s: %w", ErrConfig, name, err)
	}
	text = strings.ReplaceAll(text, "\u00a0", " ")  // non-breaking spaces, as pasted from web pages
	if err := bounded.CheckYAML(text); err != nil { // limits the parser's memory
		return nil, fmt.Errorf("%w: job file %s: %w", ErrConfig, name, err)
	}

	tree, err := parser.ParseBytes([]byte(text), 0)
	if err != nil {
		return nil, wrapYAMLError(name, err)
	}
	if len(tree.Docs) > 1 {
		return nil, fmt.Errorf("%w: job file %s contains %d YAML documents: expected one", ErrConfig, name, len(tree.Docs))
	}
	if len(tree.Docs) == 0 || tree.Docs[0].Body == nil {
		return nil, nil
	}

	body := tree.Docs[0].Body
	mapping, ok := body.(*ast.MappingNode)
	if !ok {
		return nil, fmt.Errorf("%w: job file %s line %d: expected \"key: value\" lines, such as \"epochs: 12\"", ErrConfig, name, lineNumber(body))
	}
	return mapping, nil
}

// MergeFiles returns one job file that sets the options of several. Later files override earlier ones.
func MergeFiles(names []string, contents [][]byte) ([]byte, error) {
	if len(contents) == 1 {
		return contents[0], nil
	}

	var s Spec
	var keys []string // in the order in which they were last set, because model resets other options
	for i, content := range contents {
		if err := File(names[i], content)(&s); err != nil {
			return nil, err
		}
		mapping, _ := ParseFile(names[i], content) // File has reported its errors
		if mapping == nil {
			continue
		}
		for _, entry := range mapping.Values {
			key := entry.Key.GetToken().Value
			keys = append(slices.DeleteFunc(keys, func(k string) bool { return k == key }), key)
		}
	}

	var merged []byte
	for _, key := range keys {
		o, _ := FindOption(key)
		merged = fmt.Appendf(merged, "%s: %q\n", key, o.Value(s))
	}
	return merged, nil
}

// hasKeys reports whether a job file has all of the keys.
func hasKeys(file *ast.MappingNode, keys ...string) bool {
	return !slices.ContainsFunc(keys, func(key string) bool {
		return !slices.ContainsFunc(file.Values, func(v *ast.MappingValueNode) bool { return v.Key.GetToken().Value == key })
	})
}

// setEntry applies one entry of a job file to s. anchors holds the YAML anchors defined so far.
func setEntry(s *Spec, entry *ast.MappingValueNode, anchors map[string]string) error {
	key := entry.Key.GetToken().Value
	if IsGridKey(key) {
		return fmt.Errorf("%q makes it a grid, but a single job is expected here: pass the file to `mp train` or `mp submit` (see `mp help experiments`)", key)
	}
	o, isOption := FindOption(key)
	if !isOption {
		keys := []string{GridKey, StagesKey, AttacksKey}
		for _, o := range Options() {
			keys = append(keys, o.Name)
		}
		return UnknownKeyError{Key: key, nearest: plain.Nearest(key, keys)}
	}

	text, ok := scalarText(entry.Value, anchors)
	if list, isList := entry.Value.(*ast.SequenceNode); isList && o.Has(AcceptsList) {
		text, ok = listText(list, o.Has(NamesFile))
	} else if isList {
		return fmt.Errorf("%s: expected a single value; to train with each, move the line under \"grid:\" (see `mp help experiments`)", key)
	}
	if pairs, isMapping := entry.Value.(*ast.MappingNode); isMapping && key == "hyperparameters" {
		text, ok = pairsText(pairs, anchors)
	}
	if !ok {
		return fmt.Errorf("%s: expected a single value", key)
	}
	return o.Override(s, text)
}

// UnknownKeyError reports a key of a job file that is not an option.
type UnknownKeyError struct {
	Key     string
	nearest string // the most similar valid key; may be empty
}

func (e UnknownKeyError) Error() string {
	if e.nearest != "" {
		return fmt.Sprintf("unknown key %q: did you mean %q?", e.Key, e.nearest)
	}
	return fmt.Sprintf("unknown key %q: valid keys are the flags of `mp train` without the leading dashes, except those for this machine, such as --workers", e.Key)
}

// listText returns the items of a list as one value: paths, or else words separated by commas.
func listText(list *ast.SequenceNode, arePaths bool) (text string, ok bool) {
	var items []string
	for _, item := range list.Values {
		items = append(items, item.GetToken().Value)
	}
	if arePaths {
		return strings.Join(items, PathSeparator), len(items) > 0
	}
	return strings.Join(strings.Fields(strings.Join(items, " ")), ","), len(items) > 0
}

// pairsText returns a mapping of scalars as NAME=VALUE pairs that are separated by commas.
func pairsText(mapping *ast.MappingNode, anchors map[string]string) (text string, ok bool) {
	var pairs []string
	for _, entry := range mapping.Values {
		value, ok := scalarText(entry.Value, anchors)
		if !ok {
			return "", false
		}
		pairs = append(pairs, entry.Key.GetToken().Value+"="+value)
	}
	return strings.Join(pairs, ","), true
}

// scalarText returns the text of a plain or block scalar. It records anchors (&name) and resolves
// aliases (*name).
func scalarText(value ast.Node, anchors map[string]string) (text string, ok bool) {
	switch v := value.(type) {
	case *ast.AnchorNode:
		if text, ok = scalarText(v.Value, anchors); ok {
			anchors[v.Name.GetToken().Value] = text
		}
		return text, ok
	case *ast.AliasNode:
		text, ok = anchors[v.Value.GetToken().Value]
		return text, ok
	case *ast.TagNode:
		return scalarText(v.Value, anchors)
	case *ast.LiteralNode:
		return v.Value.Value, true
	case *ast.NullNode:
		return "", false
	case ast.ScalarNode:
		return v.GetToken().Value, true
	}
	return "", false
}

// lineNumber returns a node's line number, or 0 if it is unknown.
func lineNumber(n ast.Node) int {
	if t := n.GetToken(); t != nil && t.Position != nil {
		return t.Position.Line
	}
	return 0
}

// wrapYAMLError reduces a parser error, which quotes the file, to the line number and the reason.
func wrapYAMLError(name string, err error) error {
	var yamlErr yaml.Error
	if errors.As(err, &yamlErr) && yamlErr.GetToken() != nil {
		return fmt.Errorf("%w: job file %s line %d: %s", ErrConfig, name, yamlErr.GetToken().Position.Line, yamlErr.GetMessage())
	}
	return fmt.Errorf("%w: job file %s: %w", ErrConfig, name, err)
}

// YAML encodes s as a job file, which File decodes to the same Spec.
func (s Spec) YAML() ([]byte, error) {
	out, err := yaml.Marshal(s)
	if err != nil {
		return nil, fmt.Errorf("write job as YAML: %w", err)
	}
	return out, nil
}

// IsRunFile reports whether a job file lists the defaults too, as those that runs of all versions write.
func IsRunFile(content []byte) bool {
	mapping, _ := ParseFile("", content)
	return mapping != nil && listsDefaults(mapping)
}

func listsDefaults(file *ast.MappingNode) bool {
	return hasKeys(file, "image-size", "val-batch", "scale", "interpolation", "print-freq", "keep-checkpoints")
}
