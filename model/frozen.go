package model

import (
	"fmt"
	"slices"
	"strings"

	"mp/ops"
)

// Layered returns the layers of an architecture that have tensors, in order, and which of them is the last one, the head. Their names
// are those of their tensors in the state dict, without the last word.
func Layered(arch string, o Options) (layers []string, head string, err error) {
	build, ok := builds(arch, o.Graph)
	if !ok {
		return nil, "", fmt.Errorf("list the layers of model %q: unknown model: %w", arch, ErrConfig)
	}
	b := &builder{options: o, trace: &trace{}}
	if build(b); b.err != nil {
		return nil, "", b.err
	}
	for _, p := range b.params {
		if l := layerOf(p.Name); !slices.Contains(layers, l) {
			layers = append(layers, l)
		}
	}
	return layers, b.headName, nil
}

// layerOf is the layer of a tensor; what is no layer's, such as a table of positions, is one of its own.
func layerOf(tensor string) string {
	if i := strings.LastIndexByte(tensor, '.'); i >= 0 {
		return tensor[:i]
	}
	return tensor
}

// frozen says whether a tensor never changes.
func (o Options) frozen(tensor string) bool {
	statistic := strings.HasSuffix(tensor, ".running_mean") || strings.HasSuffix(tensor, ".running_var")
	return o.FrozenStats && statistic || o.Frozen != nil && o.Frozen(layerOf(tensor))
}

// thaw divides tensors into those that training changes and those of frozen layers, in their order.
func (b *builder) thaw(all []*declared) (free, fixed []*declared) {
	for _, p := range all {
		if p.still || b.options.frozen(p.Name) {
			fixed = append(fixed, p)
		} else {
			free = append(free, p)
		}
	}
	return free, fixed
}

// Head names the last layer, whose outputs are the classes.
func (m *Model) Head() string { return m.head }

// Depth returns how many groups of layers lie between a tensor and the head, plus one; 0 for the head. The layers before the head, in the
// order of their declaration, form so many groups of equal count: with 12, those of a ViT-B are about its blocks.
func (m *Model) Depth(tensor string, groups int) int {
	if m.InHead(tensor) {
		return 0
	}
	return groups - groups*slices.Index(m.backbone, layerOf(tensor))/len(m.backbone)
}

// InHead says whether a tensor is of the last layer.
func (m *Model) InHead(tensor string) bool { return layerOf(tensor) == m.head }

func numel(all []*declared) int64 {
	var n int64
	for _, p := range all {
		n += ops.Numel(p.Shape)
	}
	return n
}
