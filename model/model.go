// Package model defines the networks: their layers, parameter names, initial weights and forward
// passes.
//
// It imports ops and small internal packages only: a model is independent of datasets, optimizers
// and workers. Each architecture is in one file, which reads top to bottom.
//
// Start reading at New, then simplenet.go. builder.go declares the layers, and init.go computes
// their initial weights.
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

// ErrConfig is wrapped by errors that a retry cannot fix: an unknown architecture, invalid options,
// or the weights of another model.
var ErrConfig = badinput.New("invalid model configuration")

// Options configures a model beyond its architecture.
type Options struct {
	Classes      int       // K, at least 1
	ChannelsLast bool      // store convolution weights as NHWC; pass Forward images in that layout too
	DType        ops.DType // of parameters and buffers; 0 means Float32, tests use Float64
	Seed         uint64    // with a parameter's name, determines its initial values
	SkipInit     bool      // skip the slow initialisation; the caller must load every tensor
	Graph        *Graph    // a network exported from PyTorch; nil for a built-in network

	Kernels ops.Kernels // those of a job come from network.SelectKernels

	Frozen        func(layer string) bool // reports whether a layer is frozen; nil: none is. See ListLayers
	FrozenTensors map[string]bool         // takes the place of Frozen for a graph with a Structure. See Graph.ListTensors

	FrozenStats bool // batch norms use their running statistics in training too, without updating them

	NormMomentum float64 // weight of a batch in batch norm's running statistics; 0: 0.1, or what the graph specifies
}

// Mode configures one forward pass.
type Mode struct {
	Train bool         // use batch statistics, update the running statistics, and apply dropout
	Keys  torch.Tensor // in training: the samples' random keys [N]; see ops.Scope.Keys
	Probe *Probe       // forward hooks; may be nil

	DoubleBackward bool // use only layers whose backward pass can be differentiated; see ops.Scope.WithDoubleBackward
	AppendFeatures bool // return [N K+D]: the logits, then the D features of Model.Features; one tensor has one loss scale in float16

	// Folding lets a pass in evaluation mode fold its convolutions. Only the images then get a gradient, and in FP8 only its direction
	// is meaningful.
	Folding ops.Folding

	onInput    func(s *ops.Scope, layer string, x torch.Tensor) // called with the input of each linear layer and convolution
	onFeatures func(s *ops.Scope, x torch.Tensor, axis int64)   // called with the features of each HeadLayer of a Structure
}

// layer maps a tensor to a tensor. s owns the result. A layer may overwrite its own intermediate
// results, but never x.
type layer interface {
	forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor
}

// Architectures has one constructor method per network, defined in that network's file. The
// method's name in lower case is the network's name, so a new network needs no registration.
type Architectures struct{}

// architectures returns the methods of Architectures by network name.
func architectures() map[string]func(b *builder) layer {
	all := reflect.ValueOf(Architectures{})
	constructors := map[string]func(b *builder) layer{}
	for i := range all.NumMethod() {
		constructors[strings.ToLower(all.Type().Method(i).Name)] = all.Method(i).Interface().(func(b *builder) layer)
	}
	return constructors
}

// Names returns the sorted names of the architectures that New supports in addition to those of
// package arch.
func Names() []string { return slices.Sorted(maps.Keys(architectures())) }

// Model is a network with its parameters. It may be used only on its device's thread.
type Model struct {
	Arch    string
	Params  *ops.Flat // trainable parameters
	Buffers *ops.Flat // batch norm's running statistics; may be empty
	Fixed   *ops.Flat // frozen parameters and buffers, which have no gradient and never change; may be empty

	net           layer
	packed        packedNets
	traced        map[[2]int64]layer // by image size; see foldableNet
	heads         []string           // see Heads
	featureLayers []string           // layers that output feature maps [N C H W], in forward order
	backbone      []string           // layers with parameters, in order, without the head
	options       Options
	decay         map[string]bool // by parameter name: whether weight decay applies
	frozenCount   int64           // number of elements in frozen parameters
	summary       *summaryRecorder

	constants []*deviceConstant // constants of an exported graph
}

// lookupConstructor returns the constructor of g, or of the named architecture if g is nil.
func lookupConstructor(name string, g *Graph) (func(b *builder) layer, bool) {
	if g != nil {
		return func(b *builder) layer { return b.compileGraph(g) }, true
	}
	if a, ok := arch.Parse(name); ok {
		return func(b *builder) layer { return b.buildResNet(a) }, true
	}
	if name == arch.SmallNetSiLU {
		return buildSmallNetSiLU, true
	}
	build, ok := architectures()[name]
	return build, ok
}

// New creates and initialises the network named arch. The caller must call Free.
func New(s *ops.Scope, arch string, o Options) (*Model, error) {
	build, ok := lookupConstructor(arch, o.Graph)
	if !ok {
		return nil, fmt.Errorf("create model %q: unknown model, choose one of %s: %w", arch, strings.Join(Names(), ", "), ErrConfig)
	}
	if o.Classes < 1 {
		return nil, fmt.Errorf("create model %s: %d classes, want at least 1: %w", arch, o.Classes, ErrConfig)
	}
	if o.DType == 0 {
		o.DType = ops.Float32
	}

	b := &builder{options: o, summary: &summaryRecorder{}}
	m := &Model{
		Arch: arch, net: build(b), heads: b.heads, featureLayers: b.featureLayers,
		options: o, summary: b.summary, decay: map[string]bool{}, constants: b.constants,
	}
	if b.err != nil {
		return nil, fmt.Errorf("create model %s: %w", arch, b.err)
	}

	params, frozenParams := b.splitFrozen(b.params)
	buffers, frozenBuffers := b.splitFrozen(b.buffers)
	var errs [3]error
	m.Params, errs[0] = ops.NewFlat(s, paramsOf(params), o.DType, o.ChannelsLast, true)
	m.Buffers, errs[1] = ops.NewFlat(s, paramsOf(buffers), o.DType, false, false)
	m.Fixed, errs[2] = ops.NewFlat(s, paramsOf(slices.Concat(frozenParams, frozenBuffers)), o.DType, o.ChannelsLast, false)
	if err := errors.Join(errs[:]...); err != nil {
		m.Free()
		return nil, fmt.Errorf("create model %s: %w", arch, err)
	}

	m.frozenCount = numel(frozenParams)
	for _, p := range b.params {
		m.decay[p.Name] = p.decay
		if l := layerOf(p.Name); !m.InHead(p.Name) && !slices.Contains(m.backbone, l) {
			m.backbone = append(m.backbone, l)
		}
	}

	if !o.SkipInit {
		for _, p := range params {
			m.Params.WriteParam(s, p.Param, encode(p.initialValues(o.Seed), o.DType))
		}
		for _, p := range buffers {
			m.Buffers.WriteParam(s, p.Param, encode(p.initialValues(o.Seed), o.DType))
		}
		for _, p := range slices.Concat(frozenParams, frozenBuffers) {
			m.Fixed.WriteParam(s, p.Param, encode(p.initialValues(o.Seed), o.DType))
		}
	}

	m.uploadConstants(s)
	m.traced = map[[2]int64]layer{}
	m.packed.frozen = map[[2]int64]*packedNet{}
	if o.Graph != nil {
		m.dryRun(s) // a forward pass of blank images, which detects an inconsistent graph
		if o.Kernels.PackedLayers && s.Err() == nil {
			m.packed.training = m.compilePacked(o.Graph, false)
		}
	}
	if err := s.Err(); err != nil {
		m.Free()
		return nil, fmt.Errorf("create model %s: %w", arch, err)
	}
	return m, nil
}

// Kernels returns the kernels that the model was built with.
func (m *Model) Kernels() ops.Kernels { return m.options.Kernels }

// Free releases the parameters and buffers.
func (m *Model) Free() {
	m.packed.free()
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

// flats returns the three flats that hold the model's tensors.
func (m *Model) flats() []*ops.Flat { return []*ops.Flat{m.Params, m.Buffers, m.Fixed} }

// NewWeightCache returns an empty cache for the model's tensors; see ops.NewWeightCache.
func (m *Model) NewWeightCache(d *ops.Device) *ops.WeightCache {
	return ops.NewWeightCache(d, m.Buffers, m.Params, m.Fixed)
}

// Channels returns the number of input channels.
func (m *Model) Channels() int64 { return int64(m.options.Graph.Channels()) }

// Forward returns the logits [N K] of images x [N Channels H W], computed in x's dtype. It frees
// the intermediate results, except those that autograd saves for the backward pass.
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
	if mode.AppendFeatures {
		return m.forwardWithFeatures(s, x, mode)
	}
	forward := func(c *ops.Scope) torch.Tensor {
		if m.packed.isFrozen && !mode.Train && c.WeightCache() == nil {
			c.SetWeightCache(m.frozenWeightCache(c.Device()))
		}
		if m.canFold(c, x, mode) {
			return m.forwardFolded(c, x, mode)
		}
		mode.Folding = ops.Folding{}
		return m.chooseNet(c, x, mode).forward(c, x, mode)
	}
	if mode.DoubleBackward {
		return s.WithDoubleBackward(forward)
	}
	if m.options.Kernels.TunedGPULayers {
		return s.WithTunedGPULayers(forward)
	}
	return s.Run(forward)
}

// NoDecay reports whether a parameter is excluded from weight decay, as biases, norm weights and
// position embeddings are.
func (m *Model) NoDecay(name string) bool { return !m.decay[name] }

// Head returns the name of a network's classifier head. It is empty for an unknown architecture or
// a graph without a replaceable head.
func Head(arch string, g *Graph) string { return firstHead(Heads(arch, g)) }

// Heads returns the layers that have a row for each class: the head, and the second head of a distilled network,
// which averages their logits.
func Heads(arch string, g *Graph) []string { return declareOnly(arch, g).heads }

func firstHead(heads []string) string {
	if len(heads) == 0 {
		return ""
	}
	return heads[0]
}

// HasBatchNorm reports whether a network has running statistics.
func HasBatchNorm(arch string, g *Graph) bool {
	return slices.ContainsFunc(declareOnly(arch, g).buffers, func(d *paramDecl) bool { return !d.fixed })
}

// declareOnly runs a network's constructor without allocating tensors. The builder is empty for an
// unknown architecture.
func declareOnly(arch string, g *Graph) *builder {
	b := &builder{options: Options{Classes: 1}, summary: &summaryRecorder{}}
	if g != nil {
		b.options.Classes = g.Classes
	}
	if build, ok := lookupConstructor(arch, g); ok {
		build(b)
	}
	return b
}
