package model

import (
	"fmt"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N samples, C channels, H height, W width, K classes.

// graphNet computes a Graph: value by value, each by one of this package's own layers where there is one for it, else by ATen's operation.
type graphNet struct {
	graph   *Graph
	params  map[ref]*ops.Param
	fixed   map[ref]*fixedTensor
	steps   []step // of each value; nil: a parameter, a constant, the images, or part of a later step
	classes int64
	reads   [][]ref              // values that each step needs
	casts   map[string]ops.DType // see autocast
	dead    [][]ref              // values that no later step needs, by step
	random  map[ref]uint64       // place of those that draw from the samples' keys
}

// step computes a value.
type step func(p *graphPass) torch.Tensor

// graphPass is one forward pass.
type graphPass struct {
	*ops.Scope
	net    *graphNet
	mode   Mode
	x      torch.Tensor // [N 3 H W]
	n      int64
	dtype  ops.DType // of the current step
	values []torch.Tensor
	lists  map[ref][]torch.Tensor

	classToken bool // the step at hand needs only the first of the tokens [N T D]
}

// fixedTensor is a constant on the model's device.
type fixedTensor struct {
	*Constant
	tensor torch.Tensor
}

// graph declares a graph's parameters and makes its layers.
func (b *builder) graph(g *Graph) layer {
	n := &graphNet{graph: g, classes: int64(b.options.Classes), params: map[ref]*ops.Param{}, fixed: map[ref]*fixedTensor{}, steps: make([]step, len(g.nodes)), random: g.random(), casts: autocast()}
	head := g.head()
	if head != nil {
		b.headName = layerOf(string(head.args[0].(ops.Text)))
	}
	if k := b.options.Classes; k != g.Classes && head == nil {
		b.fail(fmt.Errorf("%s has %d classes and no replaceable classifier head: export it for %d classes: %w", g.Name, g.Classes, k, ErrConfig))
		return n
	}
	roles, running := g.roles(), g.running()
	for i, v := range g.nodes {
		switch v.op {
		case "parameter", "buffer":
			n.params[ref(i)] = b.tensorOf(v, roles[ref(i)], g.Classes)
			if v.op == "buffer" {
				b.buffers[len(b.buffers)-1].still = !running[ref(i)]
			}
		case "constant":
			c := &fixedTensor{Constant: &g.Constants[v.args[0].(int64)]}
			n.fixed[ref(i)] = c
			b.fixed = append(b.fixed, c)
		}
	}
	(&graphMaker{builder: b, net: n, uses: g.uses()}).make()
	return n
}

// tensorOf declares a parameter or buffer. The last layer's have a row for each class.
func (b *builder) tensorOf(v node, r role, classes int) *ops.Param {
	name := string(v.args[0].(ops.Text))
	shape, _ := shapeOf(v) // ReadGraph has seen it
	if b.headName != "" && layerOf(name) == b.headName && len(shape) > 0 && shape[0] == int64(classes) {
		shape[0] = int64(b.options.Classes)
	}
	init := r.first(name, shape)
	switch {
	case v.op == "buffer":
		return b.buffer(name, init, shape...)
	case len(shape) > 1 && strings.HasSuffix(name, "weight"): // not a table of positions or the scale of a branch
		return b.weight(name, init, shape...)
	}
	return b.vector(name, init, shape...)
}

// role is what a parameter is for, which decides its first values where no file brings them.
type role int

const (
	roleOther  role = iota
	roleWeight      // of a convolution or product
	roleScale       // of a norm
)

// roles finds what each parameter is for.
func (g *Graph) roles() map[ref]role {
	at := map[string][2]int{ // the argument that has the weight, and its role
		"linear": {1, int(roleWeight)}, "conv1d": {1, int(roleWeight)}, "conv2d": {1, int(roleWeight)}, "conv2d.padding": {1, int(roleWeight)},
		"batch_norm": {1, int(roleScale)}, "layer_norm": {2, int(roleScale)}, "group_norm": {2, int(roleScale)}, "rms_norm": {2, int(roleScale)},
		"instance_norm": {1, int(roleScale)},
	}
	roles := map[ref]role{}
	for _, v := range g.nodes {
		if a, ok := at[v.op]; ok {
			if r, ok := argument[ref](v, a[0]); ok {
				roles[r] = role(a[1])
			}
		}
	}
	return roles
}

// running are the buffers that norms change in training. Any other is a table, which must stay as it is: workers average what changes.
func (g *Graph) running() map[ref]bool {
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

func (r role) first(name string, shape []int64) initialiser {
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

// head is the parameter whose rows are the classes: the weight of the last layer, where nothing after it depends on their number.
func (g *Graph) head() *node {
	for at := g.result; ; {
		v := g.nodes[at]
		switch v.op {
		case "linear", "conv2d":
			if w, ok := argument[ref](v, 1); ok && g.nodes[w].op == "parameter" {
				if shape, err := shapeOf(g.nodes[w]); err == nil && len(shape) > 1 && shape[0] == int64(g.Classes) && len(v.args) < 7 {
					return &g.nodes[w]
				}
			}
			return nil
		case "flatten.using_ints", "squeeze", "squeeze.dim", "squeeze.dims", "mean.dim", "adaptive_avg_pool2d", "avg_pool2d", "relu", "dropout", "log_softmax.int":
			next, ok := argument[ref](v, 0)
			if !ok {
				return nil
			}
			at = next
		default:
			return nil
		}
	}
}

// refs are the values that an argument is made of.
func refs(a any) []ref {
	switch a := a.(type) {
	case ref:
		return []ref{a}
	case []any:
		var all []ref
		for _, x := range a {
			all = append(all, refs(x)...)
		}
		return all
	}
	return nil
}

// uses are the values that need each value.
func (g *Graph) uses() [][]ref {
	all := make([][]ref, len(g.nodes))
	for i, v := range g.nodes {
		for _, r := range refs(any(v.args)) {
			all[r] = append(all[r], ref(i))
		}
	}
	return all
}

// forward maps images [N 3 H W] to logits [N K].
func (n *graphNet) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	if g := n.graph; !g.AnySide && s.Err() == nil && (x.Shape()[2] != int64(g.Side) || x.Shape()[3] != int64(g.Side)) {
		s.Fail(fmt.Errorf("%s: images of shape %v, but it was exported for %d x %[3]d pixels and accepts no other size: %w", g.Name, x.Shape(), g.Side, ErrConfig))
	}
	return s.Run(func(c *ops.Scope) torch.Tensor {
		if c.Err() != nil {
			return torch.Tensor{}
		}
		p := &graphPass{Scope: c, net: n, mode: m, x: x, n: x.Shape()[0], values: make([]torch.Tensor, len(n.steps)), lists: map[ref][]torch.Tensor{}}
		for i, step := range n.steps {
			if step == nil {
				continue
			}
			p.dtype = p.dtypeOf(i)
			p.values[i] = step(p)
			if c.Err() != nil {
				return torch.Tensor{}
			}
			for _, r := range n.dead[i] {
				c.Drop(p.values[r])
				p.values[r] = torch.Tensor{}
				for _, t := range p.lists[r] {
					c.Drop(t)
				}
				delete(p.lists, r)
			}
		}
		p.dtype = x.Dtype()
		y := p.tensor(n.graph.result)
		if shape := y.Shape(); !slices.Equal(shape, []int64{p.n, n.classes}) { // as a pool of fixed size before view(-1, C) does at other sizes
			c.Fail(fmt.Errorf("%s returns %v for %d images of %d pixels, want logits [%[3]d %[5]d]: it was exported for %[6]d pixels: use --val-size %[6]d, and train with --image-size %[6]d: %[7]w",
				n.graph.Name, shape, p.n, x.Shape()[2], n.classes, n.graph.Side, ErrConfig))
		}
		return y
	})
}

// stored is an earlier value as it was computed.
func (p *graphPass) stored(r ref) torch.Tensor {
	if param := p.net.params[r]; param != nil {
		return param.Tensor()
	}
	if c := p.net.fixed[r]; c != nil {
		return c.tensor
	}
	if p.net.graph.nodes[r].op == "input" {
		return p.x
	}
	return p.values[r]
}

// tensor is an earlier value in the dtype of the current step.
func (p *graphPass) tensor(r ref) torch.Tensor {
	x := p.values[r]
	if !ops.Defined(x) { // a parameter, a constant or the images
		return p.cast(p.stored(r))
	}
	if p.classToken && len(x.Shape()) == 3 && x.Shape()[1] > 1 {
		x = p.Narrow(x, 1, 0, 1)
	}
	if p.x.Dtype() == ops.Float16 {
		return p.cast(x)
	}
	return x
}

// argument is an argument as ATen takes it.
func (p *graphPass) argument(a any, kind string) any {
	switch a := a.(type) {
	case ref:
		return p.tensor(a)
	case batches:
		return int64(a) * p.n
	case patches:
		return p.x.Shape()[3] / int64(a)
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
			list[i] = p.argument(x, "i").(int64)
		}
		return list
	}
	return a
}

// arguments are those of value r, as ATen takes them.
func (p *graphPass) arguments(r ref) []any {
	v := p.net.graph.nodes[r]
	takes, out := p.net.graph.known[v.op].takes, make([]any, len(v.args))
	for i, a := range v.args {
		out[i] = p.argument(a, takes[i])
	}
	return out
}
