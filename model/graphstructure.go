package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"mp/ops"
)

// Structure is what the exporter derived from a network's data flow; see GRAPH.md. A graph of an earlier release has none,
// and mp then infers what it can from names and shapes.
type Structure struct {
	Aliases  map[string]string  `json:"aliases"`  // further name of a shared tensor -> its name in the graph
	Counters map[string]Counter `json:"counters"` // by state-dict name
	Assumed  map[string]int     `json:"assumed"`  // tensor whose value is built into the graph -> index of that value in Constants
	Frozen   []string           `json:"frozen"`   // parameters and running statistics that were frozen in PyTorch
	Versions map[string]int     `json:"versions"` // module -> its _version in PyTorch

	Heads      []HeadLayer `json:"heads"`       // empty if the number of classes is fixed
	LinearHead bool        `json:"linear_head"` // the logits are the mean of the heads' outputs

	Maps       []FeatureMap `json:"maps"`        // in forward order
	DefaultMap string       `json:"default_map"` // the name of Grad-CAM's layer
	Detached   bool         `json:"detached"`    // the images get no gradient

	statistics map[string]bool // names of the running statistics
}

// Counter is the num_batches_tracked of a batch norm.
type Counter struct {
	Statistic string `json:"statistic"` // the running statistic whose updates it counts
	Start     int    `json:"start"`     // its value at export
}

// structureVersion is the first format version that requires a Structure.
const structureVersion = 4

// HasStructure reports whether g records its structure. A nil graph means a built-in network.
func (g *Graph) HasStructure() bool { return g != nil && g.Structure != nil }

// IsDerived reports whether a name of the state dict is a constant or an alias, which a model does not store.
func (g *Graph) IsDerived(name string) bool {
	_, isConstant := g.NamedConstants[name]
	isAlias := g.HasStructure() && g.Structure.Aliases[name] != ""
	return isConstant || isAlias
}

// TensorInfo describes a parameter or buffer of a graph with a Structure.
type TensorInfo struct {
	Names                       []string // its name in the graph, then its aliases
	IsParameter, InHead, Frozen bool     // Frozen: in PyTorch
}

// ListTensors returns the parameters and buffers of a graph with a Structure, in order.
func (g *Graph) ListTensors() (all []TensorInfo) {
	aliases := map[string][]string{}
	for _, alias := range slices.Sorted(maps.Keys(g.Structure.Aliases)) {
		name := g.Structure.Aliases[alias]
		aliases[name] = append(aliases[name], alias)
	}
	for _, v := range g.nodes {
		if v.op == "parameter" || v.op == "buffer" {
			name := string(v.args[0].(ops.Text))
			all = append(all, TensorInfo{
				Names: append([]string{name}, aliases[name]...), IsParameter: v.op == "parameter",
				InHead: isHeadTensor(g, nil, name), Frozen: slices.Contains(g.Structure.Frozen, name),
			})
		}
	}
	return all
}

// validateStructure rejects a structure that does not match the graph, and resolves its values.
func (g *Graph) validateStructure() error {
	if g.Structure == nil {
		if g.Version >= structureVersion {
			return fmt.Errorf("corrupt graph: it has no structure")
		}
		return nil
	}
	g.layerNames = nil
	g.Structure.statistics = map[string]bool{}
	for r := range g.runningStatBuffers() {
		if v := g.nodes[r]; v.op == "buffer" {
			g.Structure.statistics[string(v.args[0].(ops.Text))] = true
		}
	}
	shapes := g.Shapes()
	if err := cmp.Or(g.validateNames(shapes), g.validateHeads(shapes), g.validateMaps()); err != nil {
		return fmt.Errorf("corrupt structure: %w", err)
	}
	return nil
}

func (g *Graph) validateNames(shapes map[string][]int64) error {
	s := g.Structure
	isStored := func(name string) bool {
		_, isConstant := g.NamedConstants[name]
		return isConstant || shapes[name] != nil
	}
	isDefined := func(name string) bool { return isStored(name) || s.Counters[name].Statistic != "" }
	for name, c := range s.Counters {
		if isStored(name) || !s.statistics[c.Statistic] {
			return fmt.Errorf("invalid counter %q", name)
		}
	}
	for alias, name := range s.Aliases {
		if isDefined(alias) || !isDefined(name) {
			return fmt.Errorf("invalid alias %q of %q", alias, name)
		}
	}
	for name, i := range s.Assumed {
		if !isStored(name) || i < 0 || i >= len(g.Constants) {
			return fmt.Errorf("invalid value of %q", name)
		}
	}
	for _, name := range s.Frozen {
		if shapes[name] == nil {
			return fmt.Errorf("the frozen tensor %q is undefined", name)
		}
	}
	return nil
}

func (g *Graph) validateHeads(shapes map[string][]int64) error {
	g.featureAxes = map[ref]int64{}
	for _, h := range g.Structure.Heads {
		validWeight := len(shapes[h.Weight]) > 1 && shapes[h.Weight][0] == int64(g.Classes)
		validBias := h.Bias == "" || slices.Equal(shapes[h.Bias], []int64{int64(g.Classes)})
		if !validWeight || !validBias {
			return fmt.Errorf("the head %q does not have one row per class", h.Weight)
		}
		if h.Features == "" {
			continue
		}
		r, ok := g.findTensorValue(h.Features)
		if !ok || h.Axis < 1 {
			return fmt.Errorf("the head %q has invalid features", h.Weight)
		}
		g.featureAxes[r] = h.Axis
	}
	return nil
}

func (g *Graph) validateMaps() error {
	g.featureMaps = map[ref]FeatureMap{}
	for _, f := range g.Structure.Maps {
		r, ok := g.findTensorValue(f.Value)
		if !ok || !f.isValid() {
			return fmt.Errorf("invalid feature map %q", f.Names)
		}
		g.featureMaps[r] = f
	}
	return nil
}

// findTensorValue resolves "%INDEX". ok is false unless that is a value of the graph and a single tensor.
func (g *Graph) findTensorValue(text string) (r ref, ok bool) {
	arg, err := readArgument(text, len(g.nodes))
	r, ok = arg.(ref)
	return r, err == nil && ok && !g.returnsList(r)
}

// mayCutGradient reports whether the logits may have no gradient with respect to the images.
func (g *Graph) mayCutGradient() bool {
	if g.HasStructure() {
		return g.Structure.Detached
	}
	mayCompareOrCast := g.Version >= 3
	return mayCompareOrCast || slices.ContainsFunc(g.nodes, func(v node) bool { return v.op == "detach" })
}
