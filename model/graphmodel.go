package model

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"mp/ops"
)

// uploadConstants copies the constants of a graph to the model's device.
func (m *Model) uploadConstants(s *ops.Scope) {
	dtypes := map[string]ops.DType{
		"float64": ops.Float64, "float32": ops.Float32, "int64": ops.Int64, "int32": ops.Int32, "uint8": ops.Uint8, "bool": ops.Bool,
	}
	for _, c := range m.constants {
		t := s.ViewAs(ops.From(s, append([]byte{}, c.Data...), int64(len(c.Data))), dtypes[c.Type])
		c.tensor = s.Release(s.Reshape(t, c.Shape...))
	}
}

// dryRunMemoryLimit is the memory limit for the dry run of an exported network, in bytes.
const dryRunMemoryLimit = 8 << 30

// dryRun runs two blank images through an exported network on a CPU. A graph with inconsistent shapes
// or excessive memory use therefore fails before training starts.
func (m *Model) dryRun(s *ops.Scope) {
	if s.Err() != nil || !s.Device().IsCPU() {
		return
	}
	defer ops.LimitMemory(dryRunMemoryLimit)()
	g := m.options.Graph
	s.NoGrad(func() {
		c := s.Child()
		defer c.Close()
		x := c.Zeros(m.options.DType, 2, m.Channels(), int64(g.ImageSize), int64(g.ImageSize))
		if m.options.ChannelsLast {
			x = c.ChannelsLast(x)
		}
		m.Forward(c, x, Mode{})
		if err := c.Err(); err != nil {
			s.Fail(fmt.Errorf("%w: %w", err, ErrConfig))
		}
	})
}

// Shapes returns the shapes of the graph's parameters and buffers by name.
func (g *Graph) Shapes() map[string][]int64 {
	all := map[string][]int64{}
	for _, v := range g.nodes {
		if v.op == "parameter" || v.op == "buffer" {
			all[string(v.args[0].(ops.Text))], _ = shapeOf(v) // validated by ReadGraph
		}
	}
	return all
}

// CheckWeights checks that arrays has every parameter and buffer of the graph. The size of the weights file
// thus bounds the memory that the graph can request.
func (g *Graph) CheckWeights(arrays map[string]Array) error {
	shapes := g.Shapes()
	for _, name := range slices.Sorted(maps.Keys(shapes)) {
		want := shapes[name]
		a, ok := arrays[name]
		fits := ok && len(a.Shape) == len(want)
		if fits && len(want) > 0 {
			// The first dimension is not compared, because the head may have another number of classes.
			fits = slices.Equal(a.Shape[1:], want[1:])
		}
		if !fits {
			return fmt.Errorf("the network needs %s of shape %v, the file has %v: %w", name, want, a.Shape, ErrConfig)
		}
	}
	return nil
}

// WithClasses returns the graph with its head resized to the given number of classes. It returns g itself
// if g has no replaceable head.
func (g *Graph) WithClasses(classes int) (*Graph, error) {
	heads := g.heads()
	if classes == g.Classes || heads == nil {
		return g, nil
	}
	var all map[string]json.RawMessage
	if err := json.Unmarshal([]byte(g.Text), &all); err != nil {
		return nil, err
	}
	values := make([][]any, len(g.Values))
	for i, v := range g.Values {
		values[i] = slices.Clone(v)
		n := g.nodes[i]
		isTensor := n.op == "parameter" || n.op == "buffer"
		if name, ok := argument[ops.Text](n, 0); ok && isTensor && isHeadTensor(g, heads, string(name)) {
			if shape, _ := shapeOf(n); len(shape) > 0 && shape[0] == int64(g.Classes) {
				shape[0] = int64(classes)
				values[i][2] = shape
			}
		}
	}
	var err error
	if all["values"], err = json.Marshal(values); err != nil {
		return nil, err
	}
	all["classes"] = json.RawMessage(strconv.Itoa(classes))
	text, err := json.Marshal(all)
	if err != nil {
		return nil, err
	}
	return ReadGraph(string(text))
}

// Graph returns the model's exported graph, or nil for a built-in network.
func (m *Model) Graph() *Graph { return m.options.Graph }

// ignoresTensor reports whether a state dict may contain the named tensor although the model does not load
// it.
func (m *Model) ignoresTensor(name string) bool {
	if m.options.Graph == nil { // TRADES's wide ResNet declares an unused copy of its first stage
		return strings.HasPrefix(m.Arch, "wrn-") && strings.HasPrefix(name, "sub_block1.")
	}
	return m.options.Graph.IsDerived(name)
}
