// Package model defines the networks: their layers, parameter names and initial weights, and how they compute logits.
//
// It imports ops (and gotorch's tensor type) and nothing else of this program: a model knows no data set, no optimizer and
// no other workers. One architecture is one file, read top to bottom.
//
// Start reading at New, then simplenet.go; builder.go declares the layers, init.go computes their initial weights.
package model

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/arch"
	"mp/internal/badinput"
	"mp/ops"
)

// Legend: N samples, H height, W width, K classes.

// ErrConfig is wrapped by every error that another try does not cure: an architecture that is not there, impossible
// options, weights of another model.
var ErrConfig = badinput.New("invalid model configuration")

// Options is what an architecture's name does not say.
type Options struct {
	Classes      int       // K, at least 1
	OwnConv      bool      // convolve by ops.OwnConv2d instead of the library's convolution
	ChannelsLast bool      // convolution weights lie N H W C; give Forward images that do so too
	DType        ops.DType // of parameters and buffers; 0 means Float32, tests use Float64
	Seed         uint64    // the first values are a function of it and of each parameter's name
	Blank        bool      // draw no first values, which takes longer than all else: the caller loads every tensor
	Graph        *Graph    // the network, where it is one that PyTorch exported; nil: it is one of Names

	LibraryLayers bool // compose the layers of transformers of the library's operations: see ops.Tokens
	TunedConv     bool // see ops.ConvGeometry

	Frozen func(layer string) bool // layers that training leaves as they are; nil: none. See Layered

	FrozenStats bool // batch norms use their running statistics in training too, and leave them as they are

	NormMomentum float64 // weight of a batch in batch norm's running statistics; 0: 0.1, or what the graph specifies
}

// Mode is what a forward pass does besides computing.
type Mode struct {
	Train bool         // use the batch's statistics and move the running ones; drop paths
	Keys  torch.Tensor // when training: the samples' random keys [N], see ops.Scope.Keys
	Probe *Probe       // looks into the pass; nil for none

	head     string                             // see Model.Features
	features func(s *ops.Scope, x torch.Tensor) // is given the input of that layer
}

// layer maps a tensor to a tensor. Its result belongs to s; it may overwrite what it made itself, never x.
type layer interface {
	forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor
}

// Architectures has a method for each network, in the network's own file: it makes the layers. Its name in lower case is the network's,
// so that a new network needs no entry here.
type Architectures struct{}

// architectures are the methods of Architectures by the names of their networks.
func architectures() map[string]func(b *builder) layer {
	all, made := reflect.ValueOf(Architectures{}), map[string]func(b *builder) layer{}
	for i := range all.NumMethod() {
		made[strings.ToLower(all.Type().Method(i).Name)] = all.Method(i).Interface().(func(b *builder) layer)
	}
	return made
}

// Names returns the architectures that New knows besides those of package arch, in order.
func Names() []string { return slices.Sorted(maps.Keys(architectures())) }

// Model is a network with its parameters. It belongs to the goroutine of its device.
type Model struct {
	Arch    string
	Params  *ops.Flat // learnable
	Buffers *ops.Flat // batch norm's running statistics; may be empty
	Fixed   *ops.Flat // all tensors of frozen layers, which ask for no gradient and never change; may be empty

	net      layer
	head     string // the name of the last linear layer
	layers   []string
	backbone []string // layers with parameters, in order, without the head
	options  Options
	decay    map[string]bool
	fixed    int64 // learnable elements of frozen layers
	trace    *trace

	constants []*fixedTensor // of a graph
}

// builds returns what makes the layers of a network.
func builds(name string, g *Graph) (func(b *builder) layer, bool) {
	if g != nil {
		return func(b *builder) layer { return b.graph(g) }, true
	}
	if a, ok := arch.Parse(name); ok {
		return func(b *builder) layer { return b.residual(a) }, true
	}
	build, ok := architectures()[name]
	return build, ok
}

// New makes the network called arch with its first values. Free it.
func New(s *ops.Scope, arch string, o Options) (*Model, error) {
	build, ok := builds(arch, o.Graph)
	if !ok {
		return nil, fmt.Errorf("create model %q: unknown model, choose one of %s: %w", arch, strings.Join(Names(), ", "), ErrConfig)
	}
	if o.Classes < 1 {
		return nil, fmt.Errorf("create model %s: %d classes, want at least 1: %w", arch, o.Classes, ErrConfig)
	}
	if o.DType == 0 {
		o.DType = ops.Float32
	}
	b := &builder{options: o, trace: &trace{}}
	m := &Model{Arch: arch, net: build(b), head: b.headName, layers: b.maps, options: o, trace: b.trace, decay: map[string]bool{}, constants: b.fixed}
	if b.err != nil {
		return nil, fmt.Errorf("create model %s: %w", arch, b.err)
	}
	params, fixed := b.thaw(b.params)
	buffers, still := b.thaw(b.buffers)
	var errs [3]error
	m.Params, errs[0] = ops.NewFlat(s, raw(params), o.DType, o.ChannelsLast, true)
	m.Buffers, errs[1] = ops.NewFlat(s, raw(buffers), o.DType, false, false)
	m.Fixed, errs[2] = ops.NewFlat(s, raw(slices.Concat(fixed, still)), o.DType, o.ChannelsLast, false)
	if err := errors.Join(errs[:]...); err != nil {
		m.Free()
		return nil, fmt.Errorf("create model %s: %w", arch, err)
	}
	m.fixed = numel(fixed)
	for _, p := range b.params {
		m.decay[p.Name] = p.decay
		if l := layerOf(p.Name); l != m.head && !slices.Contains(m.backbone, l) {
			m.backbone = append(m.backbone, l)
		}
	}
	if !o.Blank {
		for _, p := range params {
			m.Params.WriteParam(s, p.Param, encode(p.first(o.Seed), o.DType))
		}
		for _, p := range buffers {
			m.Buffers.WriteParam(s, p.Param, encode(p.first(o.Seed), o.DType))
		}
		for _, p := range slices.Concat(fixed, still) {
			m.Fixed.WriteParam(s, p.Param, encode(p.first(o.Seed), o.DType))
		}
	}
	m.makeConstants(s)
	if o.Graph != nil {
		m.try(s)
	}
	if err := s.Err(); err != nil {
		m.Free()
		return nil, fmt.Errorf("create model %s: %w", arch, err)
	}
	return m, nil
}

// Free releases the parameters and buffers.
func (m *Model) Free() {
	for _, f := range m.flats() {
		if f != nil {
			f.Free()
		}
	}
	for _, c := range m.constants {
		ops.Free(c.tensor)
		c.tensor = torch.Tensor{}
	}
}

// flats are where the model's tensors lie.
func (m *Model) flats() []*ops.Flat { return []*ops.Flat{m.Params, m.Buffers, m.Fixed} }

// Channels is the number of channels of the model's input.
func (m *Model) Channels() int64 { return int64(m.options.Graph.Channels()) }

// Forward returns the logits [N K] of images x [N Channels H W], computed and returned in x's dtype. Its intermediates are freed
// before it returns, except those that the graph (outside NoGrad) keeps for the backward pass.
func (m *Model) Forward(s *ops.Scope, x torch.Tensor, mode Mode) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	if !ops.Defined(x) {
		s.Fail(fmt.Errorf("%s: no images", m.Arch))
		return torch.Tensor{}
	}
	if shape := x.Shape(); len(shape) != 4 || shape[1] != m.Channels() {
		s.Fail(fmt.Errorf("%s: images of shape %v, want [N %d H W]", m.Arch, shape, m.Channels()))
		return torch.Tensor{}
	}
	return s.Run(func(c *ops.Scope) torch.Tensor { return m.net.forward(c, x, mode) })
}

// NoDecay reports whether weight decay leaves the parameter alone: biases, norms' weights and position tables.
func (m *Model) NoDecay(name string) bool { return !m.decay[name] }

// Head names the last layer of a network, whose outputs are the classes; empty: there is no such architecture, or the graph does not end with one.
func Head(arch string, g *Graph) string {
	return declare(arch, g).headName
}

// HasBatchNorm reports whether a network has running statistics.
func HasBatchNorm(arch string, g *Graph) bool {
	return slices.ContainsFunc(declare(arch, g).buffers, func(d *declared) bool { return !d.still })
}

// declare makes a network's layers without their tensors; none for an unknown architecture.
func declare(arch string, g *Graph) *builder {
	b := &builder{options: Options{Classes: 1}, trace: &trace{}}
	if g != nil {
		b.options.Classes = g.Classes
	}
	if build, ok := builds(arch, g); ok {
		build(b)
	}
	return b
}
