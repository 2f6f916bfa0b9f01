package model

import (
	"math"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N samples, C channels, H height, W width, T tokens.

// FeatureMap is a value of a graph with a vector of features for each cell of a grid over the image.
type FeatureMap struct {
	Names  []string `json:"names"`  // of the modules that return it, outermost first
	Value  string   `json:"value"`  // as "%INDEX"
	Layout string   `json:"layout"` // its dimensions, such as NHWC; T includes a square grid in row-major order
	Prefix int64    `json:"prefix"` // tokens before the grid, such as a class token
	Suffix int64    `json:"suffix"` // tokens after the grid
}

func (f FeatureMap) isValid() bool {
	hasLayout := slices.Contains([]string{"NCHW", "NHWC", "NTC", "NCT", "TNC"}, f.Layout)
	return hasLayout && len(f.Names) > 0 && min(f.Prefix, f.Suffix) >= 0
}

// listMaps returns the names of the feature maps in the order in which their modules return.
func (s *Structure) listMaps() (names []string) {
	for _, f := range s.Maps {
		for _, name := range slices.Backward(f.Names) {
			names = append(names, name)
		}
	}
	return names
}

// takeLayerHook makes the pass call the probe's Layer hook for the recorded feature maps, instead of its convolutions and norms.
func (p *graphPass) takeLayerHook() {
	if !p.net.graph.HasStructure() || p.mode.Probe == nil || p.mode.Probe.Layer == nil {
		return
	}
	probe := *p.mode.Probe
	p.layerHook = probe.Layer
	// The replacement is not nil, so that layers stay unfused.
	probe.Layer = func(_ *ops.Scope, _ string, y torch.Tensor) torch.Tensor { return y }
	p.mode.Probe = &probe
}

// hookMap passes y, the value r, through the Layer hook as [N C H W], if it is a feature map.
func (p *graphPass) hookMap(r ref, y torch.Tensor) torch.Tensor {
	if p.layerHook == nil || p.Err() != nil {
		return y
	}
	f, ok := p.net.graph.featureMaps[r]
	if !ok {
		return y
	}
	return p.Run(func(s *ops.Scope) torch.Tensor {
		grid := f.extractGrid(s, y)
		hooked := grid
		for _, name := range slices.Backward(f.Names) {
			if s.Err() == nil {
				hooked = p.layerHook(s, name, hooked)
			}
		}
		if s.Err() != nil || hooked.T == grid.T {
			defer p.Drop(y)
			return s.Share(y)
		}
		return f.replaceGrid(s, y, hooked)
	})
}

// extractGrid returns the map y as [N C H W].
func (f FeatureMap) extractGrid(s *ops.Scope, y torch.Tensor) torch.Tensor {
	if !strings.Contains(f.Layout, "T") {
		return rearrange(s, y, f.Layout, "NCHW")
	}
	y = rearrange(s, y, f.Layout, "NCT")
	if s.Err() != nil {
		return y
	}
	shape := y.Shape()
	cells := shape[2] - f.Prefix - f.Suffix
	size := int64(math.Sqrt(float64(cells)))
	return s.Reshape(s.Narrow(y, 2, f.Prefix, cells), shape[0], shape[1], size, size)
}

// replaceGrid returns the map y with the cells of grid [N C H W].
func (f FeatureMap) replaceGrid(s *ops.Scope, y, grid torch.Tensor) torch.Tensor {
	axis := int64(strings.Index(f.Layout, "T"))
	if axis < 0 {
		return rearrange(s, grid, "NCHW", f.Layout)
	}
	cells := rearrange(s, s.Call("flatten.using_ints", grid, int64(2)), "NCT", f.Layout)
	return s.Concat(axis, s.Narrow(y, axis, 0, f.Prefix), cells, s.Narrow(y, axis, y.Shape()[axis]-f.Suffix, f.Suffix))
}

// rearrange permutes x from one order of its dimensions' letters to another.
func rearrange(s *ops.Scope, x torch.Tensor, from, to string) torch.Tensor {
	var order []int64
	for _, letter := range to {
		order = append(order, int64(strings.IndexRune(from, letter)))
	}
	return s.Permute(x, order...)
}

// hookFeatures passes value r to Model.Features, if it is the input of a head.
func (p *graphPass) hookFeatures(r ref) {
	if p.mode.onFeatures == nil {
		return
	}
	if axis, ok := p.net.graph.featureAxes[r]; ok {
		p.mode.onFeatures(p.Scope, p.rawValue(r), axis)
	}
}

// unlessMapsAreHooked wraps the fused step of the ReLU at i, so that a hook also sees the batch norm and the sum before it.
func (m *graphCompiler) unlessMapsAreHooked(i ref, t normResidual, fused step) step {
	nodes := m.net.graph.nodes
	norm := m.batchNormLayer(t.norm)
	return func(p *graphPass) torch.Tensor {
		if p.layerHook == nil {
			return fused(p)
		}
		y := p.hookMap(t.norm, norm.forward(p.Scope, p.tensor(nodes[t.norm].args[0].(ref)), p.mode))
		if t.residual >= 0 {
			y = p.hookMap(nodes[i].args[0].(ref), p.Add(y, p.tensor(t.residual)))
		}
		return p.mode.relu(p.Scope, y)
	}
}
