package model

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"mp/ops"
)

// residualBranch is the deeper operand of a residual sum.
type residualBranch struct {
	sum     ref
	operand int    // the branch's position among the arguments of sum
	block   string // the numbered module that contains its layers, such as blocks.3
}

// WithDropPath returns the graph with stochastic depth (Huang et al., 2016) on every residual branch. If it has drop path
// already, its probabilities are scaled so that the highest is rate. The result is only for New: it has no Text or Values.
func (g *Graph) WithDropPath(rate float64) (*Graph, error) {
	out := *g
	out.Text = ""
	out.Values = nil
	out.nodes = slices.Clone(g.nodes)
	if out.scaleDropPath(rate) {
		return &out, nil
	}

	branches := g.findResidualBranches()
	if len(branches) == 0 {
		return nil, fmt.Errorf("--drop-path: %s has no residual blocks: remove the option: %w", g.Name, ErrConfig)
	}
	fractions := g.scheduleDropPath(branches)

	moved := make([]ref, len(g.nodes))
	out.nodes = nil
	for i, v := range g.nodes {
		v.args = renumberRefs(v.args, moved)
		if len(branches) > 0 && branches[0].sum == ref(i) {
			if b := branches[0]; fractions[b.block] > 0 {
				out.nodes = append(out.nodes, node{"drop_path", []any{v.args[b.operand], rate * fractions[b.block]}})
				v.args[b.operand] = ref(len(out.nodes) - 1)
			}
			branches = branches[1:]
		}
		moved[i] = ref(len(out.nodes))
		out.nodes = append(out.nodes, v)
	}

	out.result = moved[g.result]
	out.layerNames = renumberKeys(g.layerNames, moved)
	out.featureMaps = renumberKeys(g.featureMaps, moved)
	out.featureAxes = renumberKeys(g.featureAxes, moved)
	return &out, nil
}

func renumberKeys[T any](table map[ref]T, moved []ref) map[ref]T {
	out := make(map[ref]T, len(table))
	for r, v := range table {
		out[moved[r]] = v
	}
	return out
}

// scaleDropPath scales the probabilities of the graph's drop path to a maximum of rate, and reports whether it has any.
func (g *Graph) scaleDropPath(rate float64) bool {
	highest := 0.0
	for _, v := range g.nodes {
		if v.op == "drop_path" {
			highest = max(highest, v.args[1].(float64))
		}
	}
	for i, v := range g.nodes {
		if v.op == "drop_path" && highest > 0 {
			g.nodes[i].args = []any{v.args[0], v.args[1].(float64) / highest * rate}
		}
	}
	return highest > 0
}

// renumberRefs returns a copy of args in which each ref r is moved[r].
func renumberRefs(args []any, moved []ref) []any {
	out := slices.Clone(args)
	for i, a := range args {
		switch a := a.(type) {
		case ref:
			out[i] = moved[a]
		case []any:
			out[i] = renumberRefs(a, moved)
		}
	}
	return out
}

// deepestPath is the path from the input to a value that has the most convolutions and linear layers.
type deepestPath struct {
	depth  int    // one more than their number; 0 if the value does not depend on the input
	parent ref    // the preceding value
	layer  string // that computes the value, if it is one of those
}

// findDeepestPaths returns the deepestPath of each value.
func (g *Graph) findDeepestPaths() []deepestPath {
	paths := make([]deepestPath, len(g.nodes))
	weights := make([]string, len(g.nodes)) // the weight from which a value is computed, as in weight standardization
	for i, v := range g.nodes {
		p := &paths[i]
		if v.op == "input" {
			p.depth = 1
		}
		if shape, _ := shapeOf(v); v.op == "parameter" && len(shape) > 1 {
			weights[i] = string(v.args[0].(ops.Text))
		}
		for _, r := range collectRefs(v.args) {
			if paths[r].depth > p.depth {
				p.depth = paths[r].depth
				p.parent = r
			}
			if paths[r].depth == 0 && weights[i] == "" {
				weights[i] = weights[r]
			}
		}
		if isLayer := v.op == "linear" || strings.HasPrefix(v.op, "conv"); isLayer && p.depth > 0 {
			p.depth++
			p.layer = layerOf(weights[i])
		}
	}
	return paths
}

// findResidualBranches returns, in order, the operands of sums that have at least two layers and more than their shortcut.
// It omits those inside another branch.
func (g *Graph) findResidualBranches() (branches []residualBranch) {
	paths := g.findDeepestPaths()
	for i, v := range g.nodes {
		operands := collectRefs(v.args)
		if v.op != "add.Tensor" || len(operands) != 2 {
			continue
		}
		deeper := max(slices.Index(operands, paths[i].parent), 0)
		branch := operands[deeper]
		shortcut := operands[1-deeper]
		if paths[shortcut].depth == 0 || paths[shortcut].depth == paths[branch].depth {
			continue
		}
		var layers []string
		for branch != shortcut { // walk back to where they fork
			if shortcut > branch {
				shortcut = paths[shortcut].parent
				continue
			}
			if paths[branch].layer != "" {
				layers = append(layers, paths[branch].layer)
			}
			branch = paths[branch].parent
		}
		if len(layers) >= 2 {
			branches = slices.DeleteFunc(branches, func(inner residualBranch) bool { return inner.sum > branch })
			branches = append(branches, residualBranch{ref(i), deeper, findBlock(layers)})
		}
	}
	return branches
}

var (
	numberedModule    = regexp.MustCompile(`^(.*\d)\.`)
	efficientNetBlock = regexp.MustCompile(`^blocks\.\d+\.\d+`)
)

// findBlock returns the innermost numbered module that contains all layers, or else the first layer.
func findBlock(layers []string) string {
	prefix := layers[0]
	for _, name := range layers {
		for !strings.HasPrefix(name, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	if match := numberedModule.FindStringSubmatch(prefix); match != nil {
		return match[1]
	}
	return layers[0]
}

// scheduleDropPath returns each block's fraction of the rate, which rises linearly from 0 to 1. It follows two exceptions of
// the libraries: timm's EfficientNets and MobileNets also count the blocks without a shortcut and end one step below 1,
// and transformers' DINOv2 has the same rate in all blocks.
func (g *Graph) scheduleDropPath(branches []residualBranch) map[string]float64 {
	var blocks []string
	for _, b := range branches {
		blocks = append(blocks, b.block)
	}
	blocks = slices.Compact(blocks)
	steps := len(blocks) - 1
	if g.Shapes()["conv_stem.weight"] != nil && efficientNetBlock.MatchString(blocks[0]) {
		blocks = nil
		for _, p := range g.findDeepestPaths() {
			if block := efficientNetBlock.FindString(p.layer); block != "" && !slices.Contains(blocks, block) {
				blocks = append(blocks, block)
			}
		}
		steps = len(blocks)
	}

	fractions := map[string]float64{}
	for i, block := range blocks {
		fractions[block] = 1
		if steps > 0 && !strings.HasPrefix(block, "dinov2") {
			fractions[block] = float64(i) / float64(steps)
		}
	}
	return fractions
}
