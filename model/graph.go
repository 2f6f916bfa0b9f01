package model

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"mp/internal/graphtext"
	"mp/ops"
)

// Graph is a network exported from PyTorch: a list of values, each the result of a supported
// operation on earlier values. mp_trainer.export writes it, and GRAPH.md describes the
// format. ReadGraph validates it, so every argument is present and has the type that its operation
// takes.
type Graph struct {
	Version        int            `json:"version"`
	Name           string         `json:"name"`      // name of the exported class
	Torch          string         `json:"torch"`     // version of PyTorch that exported it
	Classes        int            `json:"classes"`   // number of outputs
	ImageSize      int            `json:"side"`      // image size at export, in pixels
	AnySize        bool           `json:"any_side"`  // accepts other image sizes too
	SizeStep       int            `json:"side_step"` // if not 0, other sizes must differ from ImageSize by a multiple of it
	Gray           bool           `json:"gray"`      // takes one channel instead of three
	NamedConstants map[string]int `json:"kept"`      // state-dict name -> index in Constants
	Hub            map[string]any `json:"hub"`       // config.json of a Hugging Face model, without id2label and similar keys

	Structure *Structure        `json:"structure"` // nil in the files of earlier releases, which use the next three instead
	TwoHeads  bool              `json:"two_heads"` // the result is the mean of two linear layers, as in a distilled DeiT
	Layers    map[string]string `json:"layers"`    // module name -> its output [N C H W], as "%INDEX" into Values
	Frozen    []string          `json:"frozen"`    // modules that were frozen in PyTorch: the default of --freeze

	Constants []Constant `json:"constants"`
	Result    string     `json:"result"` // the value that holds the logits, as "%INDEX"
	Values    [][]any    `json:"values"` // each an operation's name followed by its arguments

	Text string `json:"-"` // the uncompressed JSON that ReadGraph parsed

	signatures  map[string]operation
	nodes       []node // Values, parsed
	result      ref
	layerNames  map[ref]string
	featureMaps map[ref]FeatureMap
	featureAxes map[ref]int64 // of the inputs of the heads
}

// Channels returns the number of input channels. A nil graph means a built-in network.
func (g *Graph) Channels() int {
	if g != nil && g.Gray {
		return 1
	}
	return 3
}

// Constant is a tensor that never changes.
type Constant struct {
	Type  string  `json:"type"` // PyTorch dtype name, such as "int64"
	Shape []int64 `json:"shape"`
	Text  string  `json:"data"` // little-endian elements in C order, zlib-compressed, in base64

	Data []byte `json:"-"` // Text, decoded
}

// node is one value of a graph: an operation and its arguments. Each argument is a ref,
// batchMultiple, patchCount, int64, float64, bool, ops.Text, nil, or a []any of these.
type node struct {
	op   string
	args []any
}

type (
	ref           int   // index of an earlier value
	batchMultiple int64 // this multiple of the batch size N
	patchCount    int64 // holds a patch size in pixels; stands for the patches per side, the image size divided by it
)

// Limits on the graphs that ReadGraph accepts.
const (
	graphVersion  = 4
	maxGraphBytes = graphtext.MaxBytes // for the JSON, and for all constants together
	maxValues     = 100_000
)

// ReadGraph parses and validates a graph, given as JSON or in the compressed form of graphtext.Pack.
func ReadGraph(text string) (*Graph, error) {
	fail := func(err error) (*Graph, error) {
		return nil, fmt.Errorf("read the network's graph: %w: %w", err, ErrConfig)
	}
	if !strings.HasPrefix(text, "{") {
		plain, err := graphtext.Unpack(text)
		if err != nil {
			return fail(err)
		}
		text = string(plain)
	}
	if len(text) > maxGraphBytes {
		return fail(fmt.Errorf("%d bytes exceed the limit of %d", len(text), maxGraphBytes))
	}

	var version struct{ Version int }
	if err := json.Unmarshal([]byte(text), &version); err != nil {
		return fail(err)
	}
	if version.Version < 1 || version.Version > graphVersion {
		return fail(fmt.Errorf("unsupported format version %d, this mp reads 1 to %d: upgrade mp, or export the network again",
			version.Version, graphVersion))
	}

	g := &Graph{Text: text}
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if err := d.Decode(g); err != nil {
		return fail(err)
	}
	if err := g.validate(); err != nil {
		return fail(err)
	}
	return g, nil
}

// validate parses the constants, nodes and layers of g, and rejects invalid ones.
func (g *Graph) validate() error {
	validClasses := 1 <= g.Classes && g.Classes <= 1<<24
	validSize := 1 <= g.ImageSize && g.ImageSize <= 1<<16
	if !validClasses || !validSize {
		return fmt.Errorf("corrupt graph: %d classes and images of %d pixels", g.Classes, g.ImageSize)
	}
	if len(g.Values) > maxValues {
		return fmt.Errorf("%d values exceed the limit of %d", len(g.Values), maxValues)
	}
	if g.signatures == nil { // a Program has more
		g.signatures = operations()
	}

	total := 0
	for i := range g.Constants {
		n, err := g.Constants[i].decode(maxGraphBytes - total)
		if err != nil {
			return fmt.Errorf("constant %d: %w", i, err)
		}
		total += n
	}

	names := map[string]bool{}
	for i, v := range g.Values {
		n, err := readNode(v, i)
		if err == nil {
			err = g.validateNode(n, names)
		}
		if err != nil {
			return fmt.Errorf("value %d: %w", i, err)
		}
		g.nodes = append(g.nodes, n)
	}

	result, ok := g.findTensorValue(g.Result)
	if !ok {
		return fmt.Errorf("result %q is not a value of the graph", g.Result)
	}
	g.result = result

	g.layerNames = map[ref]string{}
	for name, value := range g.Layers {
		r, ok := g.findTensorValue(value)
		if !ok {
			return fmt.Errorf("layer %q refers to undefined value %q", name, value)
		}
		g.layerNames[r] = name
	}
	for name, i := range g.NamedConstants {
		if names[name] || i < 0 || i >= len(g.Constants) {
			return fmt.Errorf("%q refers to constant %d, but there are only %d", name, i, len(g.Constants))
		}
	}
	return g.validateStructure()
}

// returnsList reports whether value r is a list of tensors. An "item" node, Python's getitem,
// selects one of them.
func (g *Graph) returnsList(r ref) bool { return g.signatures[g.nodes[r].op].returnsList }

// validateNode rejects an unsupported operation or invalid arguments. names collects the names of
// parameters and buffers, which must be unique.
func (g *Graph) validateNode(n node, names map[string]bool) error {
	switch n.op {
	case "input":
		return checkArity(n, 0)
	case "constant":
		if k, ok := argument[int64](n, 0); !ok || k < 0 || k >= int64(len(g.Constants)) {
			return fmt.Errorf("constant index out of range")
		}
		return checkArity(n, 1)
	case "parameter", "buffer":
		name, ok := argument[ops.Text](n, 0)
		shape, err := shapeOf(n)
		hasUniqueName := ok && name != "" && !names[string(name)]
		if !hasUniqueName || err != nil {
			return fmt.Errorf("a %s %q of shape %v: expected a unique name and a shape", n.op, name, n.args[min(1, len(n.args)):])
		}
		names[string(name)] = true
		if ops.Numel(shape) > 1<<31 {
			return fmt.Errorf("%s %s has more than %d elements", n.op, name, int64(1)<<31)
		}
		return checkArity(n, 2)
	case "item": // getitem: list[k]
		list, isRef := argument[ref](n, 0)
		k, isInt := argument[int64](n, 1)
		validIndex := isInt && 0 <= k && k <= 255
		if !isRef || !validIndex || !g.returnsList(list) {
			return fmt.Errorf("getitem on a value that is not a list")
		}
		return checkArity(n, 2)
	}

	o, ok := g.signatures[n.op]
	if !ok {
		return fmt.Errorf("unsupported operation %q: upgrade mp, or export again without it", n.op)
	}
	for i, a := range n.args {
		if i >= len(o.argTypes) || !g.matchesType(o.argTypes[i], a) {
			return fmt.Errorf("operation %s has an invalid argument %d: %v", n.op, i, a)
		}
	}
	if len(n.args) < o.minArgs() {
		return fmt.Errorf("operation %s has %d arguments, want %d at least", n.op, len(n.args), o.minArgs())
	}

	if n.op == "random" {
		return validateRandom(n)
	}
	if n.op == "pad_same" {
		return validatePadSame(n)
	}
	if n.op == "cast" || n.op == "scalar" {
		if _, ok := graphDType(n.args[1].(ops.Text)); !ok {
			return fmt.Errorf("operation %s has an invalid argument 1: %v", n.op, n.args[1])
		}
	}
	return nil
}

func checkArity(n node, want int) error {
	if len(n.args) != want {
		return fmt.Errorf("%s has %d arguments, want %d", n.op, len(n.args), want)
	}
	return nil
}

// hasArgument reports whether argument i of n is present and not null.
func hasArgument(n node, i int) bool { return i < len(n.args) && n.args[i] != nil }

// argument returns argument i of n, if it exists and has type T.
func argument[T any](n node, i int) (T, bool) {
	var zero T
	if i >= len(n.args) {
		return zero, false
	}
	a, ok := n.args[i].(T)
	return a, ok
}

// shapeOf returns the shape of a parameter or buffer node.
func shapeOf(n node) ([]int64, error) {
	list, ok := argument[[]any](n, 1)
	if !ok || len(list) > 8 {
		return nil, fmt.Errorf("missing shape")
	}
	shape := make([]int64, len(list))
	elements := int64(1)
	for i, a := range list {
		size, ok := a.(int64)
		validSize := ok && 0 <= size && size <= 1<<31
		if !validSize || elements*max(size, 1) > 1<<40 {
			return nil, fmt.Errorf("invalid size %v", a)
		}
		shape[i] = size
		elements *= max(size, 1)
	}
	return shape, nil
}

// decode decompresses c into c.Data and returns its size, which must not exceed maxBytes.
func (c *Constant) decode(maxBytes int) (int, error) {
	size, ok := map[string]int64{"float64": 8, "float32": 4, "int64": 8, "int32": 4, "uint8": 1, "bool": 1}[c.Type]
	if !ok || len(c.Shape) > 16 {
		return 0, fmt.Errorf("unsupported dtype %q or shape %v", c.Type, c.Shape)
	}
	for _, d := range c.Shape {
		if d < 0 || d > int64(maxBytes) || size*max(d, 1) > int64(maxBytes) {
			return 0, fmt.Errorf("shape %v is too large", c.Shape)
		}
		size *= d
	}
	raw, err := base64.StdEncoding.DecodeString(c.Text)
	if err != nil {
		return 0, err
	}
	r, err := zlib.NewReader(bytes.NewReader(raw))
	if err != nil {
		return 0, err
	}
	defer r.Close()
	if c.Data, err = io.ReadAll(io.LimitReader(r, size+1)); err != nil {
		return 0, err
	}
	if int64(len(c.Data)) != size {
		return 0, fmt.Errorf("data size does not match shape %v", c.Shape)
	}
	return len(c.Data), nil
}

// readNode parses value i of a graph.
func readNode(v []any, i int) (node, error) {
	if len(v) == 0 {
		return node{}, fmt.Errorf("empty node")
	}
	op, ok := v[0].(string)
	if !ok {
		return node{}, fmt.Errorf("%v is not an operation name", v[0])
	}
	n := node{op: op}
	for _, a := range v[1:] {
		arg, err := readArgument(a, i)
		if err != nil {
			return node{}, fmt.Errorf("operation %s: %w", op, err)
		}
		n.args = append(n.args, arg)
	}
	return n, nil
}

// readArgument parses an argument of value i. It may refer only to earlier values.
func readArgument(a any, i int) (any, error) {
	switch a := a.(type) {
	case nil, bool:
		return a, nil
	case string:
		if number, ok := strings.CutPrefix(a, "%"); ok {
			index, err := strconv.Atoi(number)
			if err != nil || index < 0 || index >= i {
				return nil, fmt.Errorf("%q is used before it is defined", a)
			}
			return ref(index), nil
		}
		switch a {
		case "inf":
			return math.Inf(1), nil
		case "-inf":
			return math.Inf(-1), nil
		case "nan":
			return math.NaN(), nil
		}
		return ops.Text(a), nil
	case json.Number:
		if n, err := a.Int64(); err == nil {
			return n, nil
		}
		f, err := a.Float64()
		return f, err
	case map[string]any:
		factor, ok := a["batch"].(json.Number)
		if !ok {
			factor, ok = a["patch"].(json.Number)
		}
		if !ok || len(a) != 1 {
			return nil, fmt.Errorf("invalid argument %v", a)
		}
		n, err := factor.Int64()
		if err != nil || n < 1 || n > 1<<31 {
			return nil, fmt.Errorf("invalid batch multiple %v", factor)
		}
		if a["patch"] != nil {
			return patchCount(n), nil
		}
		return batchMultiple(n), nil
	case []any:
		list := make([]any, len(a))
		for k, x := range a {
			if _, ok := x.([]any); ok {
				return nil, fmt.Errorf("nested lists are not supported")
			}
			var err error
			if list[k], err = readArgument(x, i); err != nil {
				return nil, err
			}
		}
		return list, nil
	}
	return nil, fmt.Errorf("invalid argument %v", a)
}
