package model

import (
	"fmt"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N samples, C channels, H height, W width, K classes, T tokens, D features per token. A value is the result
// of one node of a Graph, usually a tensor.

// graphNet is the layer that executes a Graph, value by value. It uses this package's layers where
// possible, and ATen operations otherwise.
type graphNet struct {
	graph          *Graph
	params         map[ref]*ops.Param
	constants      map[ref]*deviceConstant
	steps          []step // per value; nil for a parameter, a constant, the input, or a fused value
	classes        int64
	stepInputs     [][]ref              // inputs of each step
	autocastDTypes map[string]ops.DType // by operation; see autocastDTypes
	freeAfter      [][]ref              // values to free after each step
	forkBefore     [][]ref              // values whose last of several readers is each step
	mayCutGradient bool                 // see Graph.mayCutGradient
	segments       map[ref]*segment     // by their first value
	dropoutIndex   map[ref]uint64       // numbers the operations with dropout, so that each gets an independent random mask
}

// step is a function that computes one value of a graph. It is unrelated to a training step.
type step func(p *graphPass) torch.Tensor

// graphPass is the state of one forward pass.
type graphPass struct {
	*ops.Scope
	net       *graphNet
	mode      Mode
	images    torch.Tensor // [N 3 H W]
	batchSize int64
	dtype     ops.DType              // of the current step
	values    []torch.Tensor         // by ref
	lists     map[ref][]torch.Tensor // the values that are lists of tensors
	unscaled  map[ref]ref            // by addition: the operand whose layer scale it must apply; see fuseLayerScale

	classTokenOnly bool // the current step needs only the first of the tokens [N T D]

	layerHook func(s *ops.Scope, name string, y torch.Tensor) torch.Tensor // see takeLayerHook; may be nil
}

// deviceConstant is a graph constant with its copy on the model's device.
type deviceConstant struct {
	*Constant
	tensor torch.Tensor
}

// newGraphNet returns the network of a graph, without parameters and steps.
func (b *builder) newGraphNet(g *Graph) *graphNet {
	return &graphNet{
		graph:          g,
		classes:        int64(b.options.Classes),
		params:         map[ref]*ops.Param{},
		constants:      map[ref]*deviceConstant{},
		steps:          make([]step, len(g.nodes)),
		dropoutIndex:   g.dropoutIndices(),
		autocastDTypes: autocastDTypes(),
		mayCutGradient: g.mayCutGradient(),
	}
}

// compileGraph declares a graph's parameters and compiles it.
func (b *builder) compileGraph(g *Graph) layer {
	n := b.newGraphNet(g)
	b.heads = g.heads()
	if k := b.options.Classes; k != g.Classes && b.heads == nil {
		b.fail(fmt.Errorf("%s has %d classes and no replaceable classifier head: export it for %d classes, "+
			"or with a final nn.Linear if it returns features: %w",
			g.Name, g.Classes, k, ErrConfig))
		return n
	}
	roles := g.roles()
	running := g.runningStatBuffers()
	for i, v := range g.nodes {
		switch v.op {
		case "parameter", "buffer":
			n.params[ref(i)] = b.declareTensor(v, roles[ref(i)], g.Classes)
			if v.op == "buffer" {
				// Only running statistics change during training; any other buffer is fixed.
				b.buffers[len(b.buffers)-1].fixed = !running[ref(i)]
			}
		case "constant":
			c := &deviceConstant{Constant: &g.Constants[v.args[0].(int64)]}
			n.constants[ref(i)] = c
			b.constants = append(b.constants, c)
		}
	}
	(&graphCompiler{builder: b, net: n, consumers: g.consumers()}).compile()
	if g.HasStructure() {
		b.featureLayers = g.Structure.listMaps()
	}
	return n
}

// declareTensor declares the parameter or buffer of node v. It resizes the head from the graph's number
// of classes to that of the options.
func (b *builder) declareTensor(v node, r role, classes int) *ops.Param {
	name := string(v.args[0].(ops.Text))
	shape, _ := shapeOf(v) // validated by ReadGraph
	inHead := isHeadTensor(b.options.Graph, b.heads, name)
	if inHead && len(shape) > 0 && shape[0] == int64(classes) {
		shape[0] = int64(b.options.Classes)
	}
	init := r.initializer(name, shape)
	switch {
	case v.op == "buffer":
		return b.buffer(name, init, shape...)
	case len(shape) > 1 && strings.HasSuffix(name, "weight"): // not a position embedding or a layer scale
		return b.weight(name, init, shape...)
	}
	return b.undecayedParam(name, init, shape...)
}

// role is the use of a parameter. It selects the initialiser for when no weights are loaded.
type role int

const (
	roleOther  role = iota
	roleWeight      // weight of a convolution or linear layer
	roleScale       // weight of a norm
)

// roles returns the role of each parameter.
func (g *Graph) roles() map[ref]role {
	weights := map[string]struct {
		arg  int // position of the weight among the arguments
		role role
	}{
		"linear": {1, roleWeight}, "conv1d": {1, roleWeight}, "conv2d": {1, roleWeight}, "conv2d.padding": {1, roleWeight},
		"batch_norm": {1, roleScale}, "layer_norm": {2, roleScale}, "group_norm": {2, roleScale}, "rms_norm": {2, roleScale},
		"instance_norm": {1, roleScale},
	}
	roles := map[ref]role{}
	for _, v := range g.nodes {
		if w, ok := weights[v.op]; ok {
			if r, ok := argument[ref](v, w.arg); ok {
				roles[r] = w.role
			}
		}
	}
	return roles
}

// runningStatBuffers returns the buffers that hold running statistics. Workers average those. Any other buffer
// is a constant table, which averaging would perturb.
func (g *Graph) runningStatBuffers() map[ref]bool {
	all := map[ref]bool{}
	for _, v := range g.nodes {
		if v.op == "batch_norm" || v.op == "instance_norm" {
			for _, i := range []int{3, 4} {
				if r, ok := argument[ref](v, i); ok {
					all[r] = true
				}
			}
		}
	}
	return all
}

// initializer returns the initialiser of a tensor with role r.
func (r role) initializer(name string, shape []int64) initializer {
	switch {
	case r == roleWeight && len(shape) > 1:
		return kaimingUniform(max(ops.Numel(shape[1:]), 1))
	case r == roleScale, strings.HasSuffix(name, "running_var"):
		return constant(1)
	case len(shape) > 1:
		return truncNormal(0.02)
	}
	return constant(0)
}

// collectRefs returns the values that an argument refers to.
func collectRefs(a any) []ref {
	switch a := a.(type) {
	case ref:
		return []ref{a}
	case []any:
		var all []ref
		for _, x := range a {
			all = append(all, collectRefs(x)...)
		}
		return all
	}
	return nil
}

// consumers returns, for each value, the nodes that read it.
func (g *Graph) consumers() [][]ref {
	all := make([][]ref, len(g.nodes))
	for i, v := range g.nodes {
		for _, r := range collectRefs(any(v.args)) {
			all[r] = append(all[r], ref(i))
		}
	}
	return all
}

// checkSize rejects images [N C H W] for which the graph would differ from the module that it was traced from.
func (g *Graph) checkSize(shape []int64) error {
	traced := int64(g.ImageSize)
	step := int64(g.SizeStep)
	for _, size := range shape[2:] {
		switch {
		case !g.AnySize && size != traced:
			return fmt.Errorf("%s: images of shape %v, but it was exported for %d x %[3]d pixels and accepts no other size: %w",
				g.Name, shape, g.ImageSize, ErrConfig)
		case step > 0 && (size-traced)%step != 0:
			return fmt.Errorf("%s: images of %d pixels, but its layers depend on the size, which must differ from %d by a multiple of %d: "+
				"use --val-size %[5]d, and train with --image-size %[5]d: %[6]w",
				g.Name, size, traced, step, size+((traced-size)%step+step)%step, ErrConfig)
		}
	}
	return nil
}

// forward maps images [N 3 H W] to logits [N K].
func (n *graphNet) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	if s.Err() == nil {
		if err := n.graph.checkSize(x.Shape()); err != nil {
			s.Fail(err)
		}
	}

	return s.Run(func(c *ops.Scope) torch.Tensor {
		if c.Err() != nil {
			return torch.Tensor{}
		}
		p := &graphPass{
			Scope: c, net: n, mode: m, images: x, batchSize: x.Shape()[0],
			values: make([]torch.Tensor, len(n.steps)), lists: map[ref][]torch.Tensor{}, unscaled: map[ref]ref{},
		}
		p.takeLayerHook()
		p.runSteps()
		if c.Err() != nil {
			return torch.Tensor{}
		}

		p.dtype = x.Dtype()
		y := p.tensor(n.graph.result)
		// A fixed-size pool before view(-1, C) gives the wrong shape for other image sizes.
		if shape := y.Shape(); !slices.Equal(shape, []int64{p.batchSize, n.classes}) {
			c.Fail(fmt.Errorf("%s returns %v for %d images of %d pixels, want logits [%[3]d %[5]d]: "+
				"it was exported for %[6]d pixels: use --val-size %[6]d, and train with --image-size %[6]d: %[7]w",
				n.graph.Name, shape, p.batchSize, x.Shape()[2], n.classes, n.graph.ImageSize, ErrConfig))
		}
		return p.connectToImages(y)
	})
}

// connectToImages gives logits a gradient of zero with respect to the images, in case the graph cuts every path to
// them. An attack then reports masked gradients instead of failing.
func (p *graphPass) connectToImages(logits torch.Tensor) torch.Tensor {
	if !p.net.mayCutGradient || p.Err() != nil {
		return logits
	}
	if info, err := ops.Describe(p.images); err != nil || !info.RequiresGrad {
		return logits
	}
	pixel := p.Reshape(p.Narrow(p.Narrow(p.Narrow(p.images, 1, 0, 1), 2, 0, 1), 3, 0, 1), -1, 1)
	return p.Call("mp::with_gradient", logits, pixel, p.Zeros(logits.Dtype(), 1))
}

// runSteps computes all values in order, and frees each after its last use. It stops at the first error.
func (p *graphPass) runSteps() {
	var done ref = -1 // the last value of a folded segment
	for i, step := range p.net.steps {
		if s := p.net.segments[ref(i)]; s != nil && p.runSegment(s) {
			done = s.last
		}
		if ref(i) <= done {
			continue
		}
		if step == nil {
			p.hookFeatures(ref(i)) // the head may read the images
			continue
		}
		p.forkInputs(i)
		p.dtype = p.dtypeOf(i)
		p.values[i] = p.hookMap(ref(i), step(p))
		if p.Err() != nil {
			return
		}
		p.hookFeatures(ref(i))
		for _, r := range p.net.freeAfter[i] {
			p.Drop(p.values[r])
			p.values[r] = torch.Tensor{}
			for _, t := range p.lists[r] {
				p.Drop(t)
			}
			delete(p.lists, r)
		}
	}
}

// forkInputs replaces the values that step i shares with earlier steps by their forks.
func (p *graphPass) forkInputs(i int) {
	for _, r := range p.net.forkBefore[i] {
		x := p.values[r]
		if !ops.Defined(x) { // a list of tensors
			continue
		}
		if p.values[r] = p.mode.fork(p.Scope, x); p.values[r].T != x.T {
			p.Drop(x)
		}
	}
}

// rawValue returns an earlier value without casting it.
func (p *graphPass) rawValue(r ref) torch.Tensor {
	if param := p.net.params[r]; param != nil {
		return param.Tensor()
	}
	if c := p.net.constants[r]; c != nil {
		return c.tensor
	}
	if p.net.graph.nodes[r].op == "input" {
		return p.images
	}
	return p.values[r]
}

// tensor returns an earlier value as an input of the current step. Parameters, constants and the
// input are cast to the step's dtype. Computed values are cast only in a float16 pass, where the
// steps' dtypes differ, and are narrowed to the class token if the step needs only that.
func (p *graphPass) tensor(r ref) torch.Tensor {
	x := p.values[r]
	if !ops.Defined(x) { // a parameter, a constant or the input
		return p.cast(p.rawValue(r))
	}
	if p.classTokenOnly && len(x.Shape()) == 3 && x.Shape()[1] > 1 {
		x = p.Narrow(x, 1, 0, 1)
	}
	if p.images.Dtype() == ops.Float16 {
		return p.cast(x)
	}
	return x
}

// resolveArgument converts an argument to the form that ops.Scope.Call takes. kind is its type code
// in the operation's signature, such as "L" for a list of tensors, "I" for a list of integers or
// "i" for an integer.
func (p *graphPass) resolveArgument(a any, kind string) any {
	switch a := a.(type) {
	case ref:
		return p.tensor(a)
	case batchMultiple:
		return int64(a) * p.batchSize
	case patchCount:
		return p.images.Shape()[3] / int64(a)
	case []any:
		if kind[0] == 'L' {
			list := make([]torch.Tensor, len(a))
			for i, x := range a {
				list[i] = p.tensor(x.(ref))
			}
			return list
		}
		list := make([]int64, len(a))
		for i, x := range a {
			list[i] = p.resolveArgument(x, "i").(int64)
		}
		return list
	}
	return a
}

// resolveArguments converts all arguments of value r for ops.Scope.Call.
func (p *graphPass) resolveArguments(r ref) []any {
	v := p.net.graph.nodes[r]
	argTypes := p.net.graph.signatures[v.op].argTypes
	out := make([]any, len(v.args))
	for i, a := range v.args {
		out[i] = p.resolveArgument(a, argTypes[i])
	}
	return out
}
