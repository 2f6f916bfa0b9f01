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

	"mp/ops"
)

// Graph is a network that PyTorch exported: calls of known operations, each on values that come before it. docs/file-formats.md describes
// it; mp_trainer.export writes it. What ReadGraph returns is sound: every argument is there and of the type that its operation takes.
type Graph struct {
	Version int               `json:"version"`
	Name    string            `json:"name"`     // of the class that was exported
	Torch   string            `json:"torch"`    // version of PyTorch that exported it
	Classes int               `json:"classes"`  // K
	Side    int               `json:"side"`     // in pixels, of the images that it was exported for
	AnySide bool              `json:"any_side"` // takes images of other sides too
	Gray    bool              `json:"gray"`     // takes one channel instead of three
	Layers  map[string]string `json:"layers"`   // values [N C H W] by the module that returns them
	Kept    map[string]int    `json:"kept"`     // constants that the state dict has, by name
	Frozen  []string          `json:"frozen"`   // modules that were frozen in PyTorch: the default of --freeze
	Hub     map[string]any    `json:"hub"`      // config.json of a hub model, without its classes

	Constants []Constant `json:"constants"`
	Result    string     `json:"result"`
	Values    [][]any    `json:"values"`

	Text string `json:"-"` // what ReadGraph read, unpacked

	known  map[string]operation
	nodes  []node
	result ref
	layers map[ref]string
}

// Channels is the number of channels of the network's input. A nil graph stands for the built-in networks.
func (g *Graph) Channels() int {
	if g != nil && g.Gray {
		return 1
	}
	return 3
}

// Constant is a tensor that never changes.
type Constant struct {
	Type  string  `json:"type"` // as PyTorch names it, such as "int64"
	Shape []int64 `json:"shape"`
	Text  string  `json:"data"` // little-endian elements in C order, packed by zlib, in base64

	Data []byte `json:"-"`
}

// node is one value of a graph: an operation and its arguments, each a ref, batches, patches, int64, float64, bool, ops.Text, nil or a []any of these.
type node struct {
	op   string
	args []any
}

type (
	ref     int   // an earlier value
	batches int64 // so many times N
	patches int64 // the number of patches of this size along the images' side
)

// The versions and sizes of graphs that are read.
const (
	graphVersion  = 2
	maxGraphBytes = 64 << 20 // of text, and of constants
	maxValues     = 100_000
)

// ReadGraph reads a graph as a file has it, or as Pack made it.
func ReadGraph(text string) (*Graph, error) {
	fail := func(err error) (*Graph, error) {
		return nil, fmt.Errorf("read the network's graph: %w: %w", err, ErrConfig)
	}
	if !strings.HasPrefix(text, "{") {
		plain, err := unpack(text)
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
		return fail(fmt.Errorf("unsupported format version %d, this mp reads 1 to %d: upgrade mp, or export the network again", version.Version, graphVersion))
	}
	g := &Graph{Text: text}
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if err := d.Decode(g); err != nil {
		return fail(err)
	}
	if err := g.check(); err != nil {
		return fail(err)
	}
	return g, nil
}

// PackGraph makes a graph's text short, for where it travels.
func PackGraph(text string) (string, error) {
	var b bytes.Buffer
	w, err := zlib.NewWriterLevel(&b, zlib.BestCompression)
	if err == nil {
		_, err = io.WriteString(w, text)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		return "", fmt.Errorf("pack the network's graph: %w", err)
	}
	return base64.StdEncoding.EncodeToString(b.Bytes()), nil
}

// UnpackGraph is PackGraph's inverse.
func UnpackGraph(packed string) (string, error) {
	text, err := unpack(packed)
	if err != nil {
		return "", fmt.Errorf("unpack the network's graph: %w: %w", err, ErrConfig)
	}
	return string(text), nil
}

func unpack(packed string) ([]byte, error) {
	raw, err := base64.StdEncoding.DecodeString(packed)
	if err != nil {
		return nil, err
	}
	r, err := zlib.NewReader(bytes.NewReader(raw))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, maxGraphBytes+1))
	if err == nil && len(text) > maxGraphBytes {
		err = fmt.Errorf("more than %d bytes", maxGraphBytes)
	}
	return text, err
}

// check reads the arguments of all values, and refuses what is not sound.
func (g *Graph) check() error {
	if g.Classes < 1 || g.Classes > 1<<24 || g.Side < 1 || g.Side > 1<<16 {
		return fmt.Errorf("corrupt graph: %d classes and images of %d pixels", g.Classes, g.Side)
	}
	if len(g.Values) > maxValues {
		return fmt.Errorf("%d values exceed the limit of %d", len(g.Values), maxValues)
	}
	g.known = operations()
	total := 0
	for i := range g.Constants {
		n, err := g.Constants[i].read(maxGraphBytes - total)
		if err != nil {
			return fmt.Errorf("constant %d: %w", i, err)
		}
		total += n
	}
	names := map[string]bool{}
	for i, v := range g.Values {
		n, err := readNode(v, i)
		if err == nil {
			err = g.fits(n, names)
		}
		if err != nil {
			return fmt.Errorf("value %d: %w", i, err)
		}
		g.nodes = append(g.nodes, n)
	}
	at, err := readArgument(g.Result, len(g.Values))
	result, ok := at.(ref)
	if err != nil || !ok || g.several(result) {
		return fmt.Errorf("result %q is not a value of the graph", g.Result)
	}
	g.result, g.layers = result, map[ref]string{}
	for name, value := range g.Layers {
		at, err := readArgument(value, len(g.Values))
		if r, ok := at.(ref); err == nil && ok && !g.several(r) {
			g.layers[r] = name
			continue
		}
		return fmt.Errorf("layer %q refers to undefined value %q", name, value)
	}
	for name, i := range g.Kept {
		if names[name] || i < 0 || i >= len(g.Constants) {
			return fmt.Errorf("%q refers to constant %d, but there are only %d", name, i, len(g.Constants))
		}
	}
	return nil
}

// several says whether a value is a list of tensors, of which others take one each.
func (g *Graph) several(r ref) bool { return g.known[g.nodes[r].op].several }

// fits refuses an operation that is not known, or arguments that it does not take.
func (g *Graph) fits(n node, names map[string]bool) error {
	switch n.op {
	case "input":
		return arity(n, 0)
	case "constant":
		if k, ok := argument[int64](n, 0); !ok || k < 0 || k >= int64(len(g.Constants)) {
			return fmt.Errorf("constant index out of range")
		}
		return arity(n, 1)
	case "parameter", "buffer":
		name, ok := argument[ops.Text](n, 0)
		shape, err := shapeOf(n)
		if !ok || name == "" || names[string(name)] || err != nil {
			return fmt.Errorf("a %s %q of shape %v: expected a unique name and a shape", n.op, name, n.args[min(1, len(n.args)):])
		}
		names[string(name)] = true
		if ops.Numel(shape) > 1<<31 {
			return fmt.Errorf("%s %s has more than %d elements", n.op, name, int64(1)<<31)
		}
		return arity(n, 2)
	case "item":
		from, ok1 := argument[ref](n, 0)
		k, ok2 := argument[int64](n, 1)
		if !ok1 || !ok2 || k < 0 || k > 255 || !g.several(from) {
			return fmt.Errorf("getitem on a value that is not a list")
		}
		return arity(n, 2)
	}
	o, ok := g.known[n.op]
	if !ok {
		return fmt.Errorf("unsupported operation %q: upgrade mp, or change the network", n.op)
	}
	for i, a := range n.args {
		if i >= len(o.takes) || !g.suits(o.takes[i], a) {
			return fmt.Errorf("operation %s has an invalid argument %d: %v", n.op, i, a)
		}
	}
	if len(n.args) < o.needs() {
		return fmt.Errorf("operation %s has %d arguments, want %d at least", n.op, len(n.args), o.needs())
	}
	return nil
}

func arity(n node, want int) error {
	if len(n.args) != want {
		return fmt.Errorf("%s has %d arguments, want %d", n.op, len(n.args), want)
	}
	return nil
}

// argument is the i-th argument of a node, if it is of type T.
func argument[T any](n node, i int) (T, bool) {
	var none T
	if i >= len(n.args) {
		return none, false
	}
	a, ok := n.args[i].(T)
	return a, ok
}

// shapeOf is the shape of a parameter or buffer.
func shapeOf(n node) ([]int64, error) {
	list, ok := argument[[]any](n, 1)
	if !ok || len(list) > 8 {
		return nil, fmt.Errorf("missing shape")
	}
	shape := make([]int64, len(list))
	elements := int64(1)
	for i, a := range list {
		size, ok := a.(int64)
		if !ok || size < 0 || size > 1<<31 || elements*max(size, 1) > 1<<40 {
			return nil, fmt.Errorf("invalid size %v", a)
		}
		shape[i] = size
		elements *= max(size, 1)
	}
	return shape, nil
}

// read unpacks a constant of most bytes, and returns how many it has.
func (c *Constant) read(most int) (int, error) {
	size, ok := map[string]int64{"float32": 4, "int64": 8, "int32": 4, "uint8": 1, "bool": 1}[c.Type]
	if !ok || len(c.Shape) > 16 {
		return 0, fmt.Errorf("unsupported dtype %q or shape %v", c.Type, c.Shape)
	}
	for _, d := range c.Shape {
		if d < 0 || d > int64(most) || size*max(d, 1) > int64(most) {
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

// readNode reads value i of a graph.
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
		read, err := readArgument(a, i)
		if err != nil {
			return node{}, fmt.Errorf("operation %s: %w", op, err)
		}
		n.args = append(n.args, read)
	}
	return n, nil
}

// readArgument reads an argument of value i, which may be any earlier value.
func readArgument(a any, i int) (any, error) {
	switch a := a.(type) {
	case nil, bool:
		return a, nil
	case string:
		if number, ok := strings.CutPrefix(a, "%"); ok {
			at, err := strconv.Atoi(number)
			if err != nil || at < 0 || at >= i {
				return nil, fmt.Errorf("%q is used before it is defined", a)
			}
			return ref(at), nil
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
		times, ok := a["batch"].(json.Number)
		if !ok {
			times, ok = a["patch"].(json.Number)
		}
		if !ok || len(a) != 1 {
			return nil, fmt.Errorf("invalid argument %v", a)
		}
		n, err := times.Int64()
		if err != nil || n < 1 || n > 1<<31 {
			return nil, fmt.Errorf("invalid batch multiple %v", times)
		}
		if a["patch"] != nil {
			return patches(n), nil
		}
		return batches(n), nil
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
