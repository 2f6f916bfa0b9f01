package model

import (
	"slices"

	"mp/ops"
)

// HeadLayer is a layer of the classifier head. Its tensors have one row per class.
type HeadLayer struct {
	Weight   string `json:"weight"`
	Bias     string `json:"bias"`     // need not exist
	Features string `json:"features"` // in a Structure: its input, as "%INDEX", if that is part of Model.Features
	Axis     int64  `json:"axis"`     // the dimension of that input with the features; the others after the batch are positions
}

// HeadLayers returns the tensors of the layers that Heads names.
func HeadLayers(arch string, g *Graph) []HeadLayer {
	if g.HasStructure() {
		return g.Structure.Heads
	}
	var layers []HeadLayer
	for _, name := range Heads(arch, g) {
		layers = append(layers, HeadLayer{Weight: name + ".weight", Bias: name + ".bias"})
	}
	return layers
}

// HasLinearHead reports whether the logits are those of the head, without a further step such as logits / T.
func HasLinearHead(arch string, g *Graph) bool {
	if Head(arch, g) == "" {
		return false
	}
	return !g.HasStructure() || g.Structure.LinearHead
}

// isHeadTensor reports whether a tensor belongs to the head that g records, or else to one of the layers. g may be nil.
func isHeadTensor(g *Graph, layers []string, tensor string) bool {
	if g.HasStructure() {
		return slices.ContainsFunc(g.Structure.Heads, func(h HeadLayer) bool { return tensor == h.Weight || tensor == h.Bias })
	}
	return slices.Contains(layers, layerOf(tensor))
}

// heads returns the names of the classifier head's layers, or nil if the head cannot be replaced.
func (g *Graph) heads() (layers []string) {
	if !g.HasStructure() {
		return g.inferHeads()
	}
	for _, h := range g.Structure.Heads {
		layers = append(layers, layerOf(h.Weight))
	}
	return layers
}

// inferHeads is heads for a graph without a Structure.
func (g *Graph) inferHeads() (layers []string) {
	for _, logits := range g.headOutputs() {
		weight := g.headWeight(logits)
		if weight == nil {
			return nil
		}
		layers = append(layers, layerOf(string(weight.args[0].(ops.Text))))
	}
	return layers
}

// headOutputs returns the graph's result, or with TwoHeads a and b of the result (a + b) / 2.
func (g *Graph) headOutputs() []ref {
	if mean := g.nodes[g.result]; g.TwoHeads && mean.op == "div.Scalar" {
		if sum := g.nodes[mean.args[0].(ref)]; sum.op == "add.Tensor" {
			return collectRefs(any(sum.args))
		}
	}
	return []ref{g.result}
}

// headWeight returns the weight node of the layer that computes logits, which has one row per class. It returns nil
// if there is none, or if a later operation may depend on the number of classes.
func (g *Graph) headWeight(logits ref) *node {
	for current := logits; ; {
		v := g.nodes[current]
		switch v.op {
		case "linear", "conv2d":
			w, ok := argument[ref](v, 1)
			if !ok || g.nodes[w].op != "parameter" {
				return nil
			}
			shape, err := shapeOf(g.nodes[w])
			hasRowPerClass := err == nil && len(shape) > 1 && shape[0] == int64(g.Classes)
			if hasGroups := len(v.args) >= 7; !hasRowPerClass || hasGroups {
				return nil
			}
			return &g.nodes[w]
		case "flatten.using_ints", "squeeze", "squeeze.dim", "squeeze.dims", "mean.dim",
			"adaptive_avg_pool2d", "avg_pool2d", "relu", "dropout", "log_softmax.int":
			next, ok := argument[ref](v, 0)
			if !ok {
				return nil
			}
			current = next
		default:
			return nil
		}
	}
}
