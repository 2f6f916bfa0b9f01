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

// makeConstants copies the constants of a graph to the model's device.
func (m *Model) makeConstants(s *ops.Scope) {
	for _, c := range m.constants {
		kind := map[string]ops.DType{"float32": ops.Float32, "int64": ops.Int64, "int32": ops.Int32, "uint8": ops.Uint8, "bool": ops.Bool}[c.Type]
		t := s.ViewAs(ops.From(s, append([]byte{}, c.Data...), int64(len(c.Data))), kind)
		c.tensor = s.Release(s.Reshape(t, c.Shape...))
	}
}

// tryMemory is what two images may take at most in a network that a file describes, in bytes.
const tryMemory = 8 << 30

// try sends two black images through a network that a file describes: one that does not fit together, or would take all memory, is refused
// before anything depends on it.
func (m *Model) try(s *ops.Scope) {
	if s.Err() != nil || !s.Device().IsCPU() {
		return
	}
	defer ops.LimitMemory(tryMemory)()
	g := m.options.Graph
	s.NoGrad(func() {
		c := s.Child()
		defer c.Close()
		x := c.Zeros(m.options.DType, 2, m.Channels(), int64(g.Side), int64(g.Side))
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
			all[string(v.args[0].(ops.Text))], _ = shapeOf(v) // ReadGraph has seen it
		}
	}
	return all
}

// Fits refuses a graph whose parameters are not those of the weights beside it, which a file's size bounds.
func (g *Graph) Fits(arrays map[string]Array) error {
	shapes := g.Shapes()
	for _, name := range slices.Sorted(maps.Keys(shapes)) {
		want := shapes[name]
		a, ok := arrays[name]
		if !ok || len(a.Shape) != len(want) || len(want) > 0 && !slices.Equal(a.Shape[1:], want[1:]) { // the last layer may know other classes by now
			return fmt.Errorf("the network needs %s of shape %v, the file has %v: %w", name, want, a.Shape, ErrConfig)
		}
	}
	return nil
}

// For returns the same network for so many classes: its last layer has as many rows.
func (g *Graph) For(classes int) (*Graph, error) {
	head := g.head()
	if classes == g.Classes || head == nil {
		return g, nil
	}
	var all map[string]json.RawMessage
	if err := json.Unmarshal([]byte(g.Text), &all); err != nil {
		return nil, err
	}
	layer := layerOf(string(head.args[0].(ops.Text)))
	values := make([][]any, len(g.Values))
	for i, v := range g.Values {
		values[i] = slices.Clone(v)
		n := g.nodes[i]
		if name, ok := argument[ops.Text](n, 0); ok && (n.op == "parameter" || n.op == "buffer") && layerOf(string(name)) == layer {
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

// Graph is nil for a built-in network.
func (m *Model) Graph() *Graph { return m.options.Graph }

func (m *Model) keeps(name string) bool {
	if m.options.Graph == nil { // the wide ResNet of TRADES declares a copy of its first stage and never calls it
		return strings.HasPrefix(m.Arch, "wrn-") && strings.HasPrefix(name, "sub_block1.")
	}
	_, ok := m.options.Graph.Kept[name]
	return ok
}
