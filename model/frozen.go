package model

import (
	"fmt"
	"slices"
	"strings"

	"mp/ops"
)

// ListLayers returns the names of an architecture's layers that have parameters, in order, and the
// name of its head. A layer's name is the state-dict name of its tensors without the last
// component.
func ListLayers(arch string, o Options) (layers []string, head string, err error) {
	build, ok := lookupConstructor(arch, o.Graph)
	if !ok {
		return nil, "", fmt.Errorf("list the layers of model %q: unknown model: %w", arch, ErrConfig)
	}
	b := &builder{options: o, summary: &summaryRecorder{}}
	build(b)
	if b.err != nil {
		return nil, "", b.err
	}

	for _, p := range b.params {
		if l := layerOf(p.Name); !slices.Contains(layers, l) {
			layers = append(layers, l)
		}
	}
	return layers, firstHead(b.heads), nil
}

// layerOf returns the name of a tensor's layer. A top-level tensor, such as a position embedding,
// is its own layer.
func layerOf(tensor string) string {
	if i := strings.LastIndexByte(tensor, '.'); i >= 0 {
		return tensor[:i]
	}
	return tensor
}

// isFrozen reports whether the options freeze a tensor. A second head follows the first.
func (b *builder) isFrozen(tensor string) bool {
	o := b.options
	layer := layerOf(tensor)
	if o.FrozenTensors[tensor] {
		return true
	}
	if slices.Contains(b.heads, layer) {
		layer = b.heads[0]
	}
	isRunningStat := strings.HasSuffix(tensor, ".running_mean") || strings.HasSuffix(tensor, ".running_var")
	if o.Graph.HasStructure() {
		isRunningStat = o.Graph.Structure.statistics[tensor]
	}
	if o.FrozenStats && isRunningStat {
		return true
	}
	return o.Frozen != nil && o.Frozen(layer)
}

// FindFrozenLayers returns a predicate for the layers of which no parameter is trained.
func (o Options) FindFrozenLayers() func(layer string) bool {
	if o.FrozenTensors == nil {
		return func(layer string) bool { return o.Frozen != nil && o.Frozen(layer) }
	}
	trained := map[string]bool{}
	for _, t := range o.Graph.ListTensors() {
		if t.IsParameter && !o.FrozenTensors[t.Names[0]] {
			trained[layerOf(t.Names[0])] = true
		}
	}
	return func(layer string) bool { return !trained[layer] }
}

// splitFrozen splits tensors into those that training updates and those that never change, keeping their order.
func (b *builder) splitFrozen(all []*paramDecl) (trainable, frozen []*paramDecl) {
	for _, p := range all {
		if p.fixed || b.isFrozen(p.Name) {
			frozen = append(frozen, p)
		} else {
			trainable = append(trainable, p)
		}
	}
	return trainable, frozen
}

// Head returns the name of the classifier head.
func (m *Model) Head() string { return firstHead(m.heads) }

// HeadLayers returns the result of the function HeadLayers for the model.
func (m *Model) HeadLayers() []HeadLayer { return HeadLayers(m.Arch, m.options.Graph) }

// Depth returns a tensor's distance from the head, for layer-wise learning rate decay. The
// backbone's layers are divided, in declaration order, into groups of equal size. The head has
// depth 0, the last group 1, and the first group groups. With 12 groups, those of a ViT-B are
// roughly its blocks.
func (m *Model) Depth(tensor string, groups int) int {
	if m.InHead(tensor) {
		return 0
	}
	return groups - groups*slices.Index(m.backbone, layerOf(tensor))/len(m.backbone)
}

// InHead reports whether a tensor belongs to the head.
func (m *Model) InHead(tensor string) bool { return isHeadTensor(m.options.Graph, m.heads, tensor) }

// numel returns the total number of elements in all.
func numel(all []*paramDecl) int64 {
	var n int64
	for _, p := range all {
		n += ops.Numel(p.Shape)
	}
	return n
}
