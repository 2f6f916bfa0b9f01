package model

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: N samples, C channels (Ci in, Co out), G groups, H height, W width, D features, K classes.

// builder collects the parameters that a network's constructor declares, under their PyTorch state-dict names.
type builder struct {
	options         Options
	params, buffers []*paramDecl
	heads           []string
	featureLayers   []string // names of the layers that output feature maps [N C H W], in order
	summary         *summaryRecorder
	constants       []*deviceConstant // graph constants, which New copies to the device
	silu            bool              // the activation is SiLU, not ReLU
	largeTiles      bool              // allow 4 x 4 Winograd tiles for more layers; see ops.ConvGeometry
	err             error             // first error of the constructor
}

// fail records err if it is the first error.
func (b *builder) fail(err error) {
	if b.err == nil {
		b.err = err
	}
}

// paramDecl is a parameter or buffer with its initialiser.
type paramDecl struct {
	*ops.Param
	init  initializer
	decay bool // weight decay applies
	fixed bool // never changes: a buffer that no layer updates, or a fixed weight
}

// initialValues returns the initial values of d for a seed.
func (d *paramDecl) initialValues(seed uint64) []float32 {
	v := make([]float32, ops.Numel(d.Shape))
	d.init(newRandomStream(seed, d.Name), v)
	return v
}

func paramsOf(all []*paramDecl) []*ops.Param {
	out := make([]*ops.Param, len(all))
	for i, d := range all {
		out[i] = d.Param
	}
	return out
}

// weight declares a parameter with weight decay.
func (b *builder) weight(name string, init initializer, shape ...int64) *ops.Param {
	p := &ops.Param{Name: name, Shape: shape}
	b.params = append(b.params, &paramDecl{Param: p, init: init, decay: true})
	return p
}

// undecayedParam declares a parameter without weight decay, such as a bias, a norm's weight or a position
// embedding.
func (b *builder) undecayedParam(name string, init initializer, shape ...int64) *ops.Param {
	p := &ops.Param{Name: name, Shape: shape}
	b.params = append(b.params, &paramDecl{Param: p, init: init})
	return p
}

// buffer declares a tensor that is part of the state dict but has no gradient.
func (b *builder) buffer(name string, init initializer, shape ...int64) *ops.Param {
	p := &ops.Param{Name: name, Shape: shape}
	b.buffers = append(b.buffers, &paramDecl{Param: p, init: init})
	return p
}

// tensor returns p's tensor, or the zero Tensor if p is nil, as for a missing bias.
func tensor(p *ops.Param) torch.Tensor {
	if p == nil {
		return torch.Tensor{}
	}
	return p.Tensor()
}

// conv2d describes a convolution with a square kernel. Zero Stride and Groups mean 1.
type conv2d struct {
	In, Out, Kernel, Stride, Padding, Groups int64
	NoBias                                   bool
	Init                                     initializer // of the weight; nil means PyTorch's default
}

// transformerOps returns the implementation of transformer layers, fused or not, that the options
// select.
func (b *builder) transformerOps() ops.Tokens {
	return ops.Tokens{Fused: !b.options.Kernels.LibtorchLayers}
}

// conv is a 2-D convolution layer.
type conv struct {
	name           string
	weight         *ops.Param // [Co Ci/G Kernel Kernel]
	bias           *ops.Param // [Co] or nil
	geometry       ops.ConvGeometry
	useOwnConv     bool // use the custom convolution instead of libtorch's
	transformerOps ops.Tokens
	summary        *summaryRecorder
}

// conv declares NAME.weight and NAME.bias.
func (b *builder) conv(name string, c conv2d) *conv {
	groups := max(c.Groups, 1)
	fanIn := c.In / groups * c.Kernel * c.Kernel
	if c.Init == nil {
		c.Init = kaimingUniform(fanIn)
	}
	b.featureLayers = append(b.featureLayers, name)
	l := &conv{name: name, useOwnConv: b.options.Kernels.OwnConv, transformerOps: b.transformerOps(), summary: b.summary}
	l.geometry = ops.ConvGeometry{
		Stride: max(c.Stride, 1), Padding: c.Padding, Groups: groups,
		LargeTiles: b.largeTiles, Tuned: b.options.Kernels.TunedProducts,
	}
	l.weight = b.weight(name+".weight", c.Init, c.Out, c.In/groups, c.Kernel, c.Kernel)
	if !c.NoBias {
		l.bias = b.undecayedParam(name+".bias", kaimingUniform(fanIn), c.Out)
	}
	return l
}

// forward maps x [N Ci H W] to [N Co H' W'].
func (l *conv) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	m.hookInput(s, l.name, x)
	convolve := l.transformerOps.Conv2d
	if l.useOwnConv {
		convolve = (*ops.Scope).OwnConv2d
	}
	y := convolve(s, x, tensor(l.weight), tensor(l.bias), l.geometry)
	l.summary.addRow(l.name, "convolution", y, func(shape []int64) int64 {
		return ops.Numel(shape) * ops.Numel(l.weight.Shape[1:])
	}, l.weight, l.bias)
	return m.hookOutput(s, l.name, y)
}

// linear is a fully connected layer.
type linear struct {
	name           string
	weight         *ops.Param // [Dout D]
	bias           *ops.Param // [Dout]
	transformerOps ops.Tokens
	summary        *summaryRecorder
}

// linear declares NAME.weight and NAME.bias with PyTorch's default initialisation.
func (b *builder) linear(name string, in, out int64) *linear {
	return b.linearWithInit(name, [2]int64{in, out}, kaimingUniform(in), kaimingUniform(in))
}

// linearWithInit declares a linear layer of {in, out} features with the given initialisers.
func (b *builder) linearWithInit(name string, features [2]int64, weight, bias initializer) *linear {
	return &linear{
		name:    name,
		weight:  b.weight(name+".weight", weight, features[1], features[0]),
		bias:    b.undecayedParam(name+".bias", bias, features[1]),
		summary: b.summary,
	}
}

// markHead marks l as the classifier head, which may be replaced when loading pre-trained weights.
func (b *builder) markHead(l *linear) *linear {
	b.heads = []string{l.name}
	return l
}

// forward maps x [... D] to [... Dout].
func (l *linear) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	m.hookInput(s, l.name, x)
	return l.apply(s, x, false)
}

// apply computes the layer, followed by GELU if gelu is set.
func (l *linear) apply(s *ops.Scope, x torch.Tensor, gelu bool) torch.Tensor {
	y := l.transformerOps.Linear(s, x, tensor(l.weight), tensor(l.bias), gelu)
	l.summary.addRow(l.name, "linear", y, func(shape []int64) int64 {
		return ops.Numel(shape) * l.weight.Shape[1]
	}, l.weight, l.bias)
	return y
}

type batchNorm struct {
	name                         string
	weight, bias, mean, variance *ops.Param // [C]
	frozen                       bool       // use the running statistics in training too, without updating them
	constants                    *ops.NormConstants
	summary                      *summaryRecorder
}

// batchNorm declares NAME.weight, NAME.bias and the buffers NAME.running_mean and NAME.running_var.
// The weight is initialised to gamma; 0 makes a residual branch start at zero.
func (b *builder) batchNorm(name string, channels int64, gamma float32) *batchNorm {
	b.featureLayers = append(b.featureLayers, name)
	l := &batchNorm{
		name:     name,
		weight:   b.undecayedParam(name+".weight", constant(gamma), channels),
		bias:     b.undecayedParam(name+".bias", constant(0), channels),
		mean:     b.buffer(name+".running_mean", constant(0), channels),
		variance: b.buffer(name+".running_var", constant(1), channels),
		frozen:   b.isFrozen(name + ".running_var"),
		summary:  b.summary,
	}
	if b.options.NormMomentum != 0 {
		l.constants = &ops.NormConstants{Momentum: b.options.NormMomentum, Eps: 1e-5}
	}
	return l
}

// forward normalises x [N C H W].
func (l *batchNorm) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	y := s.BatchNorm(x, l.state(), m.Train && !l.frozen)
	l.summary.addRow(l.name, "batch norm", y, nil, l.weight, l.bias)
	return m.hookOutput(s, l.name, y)
}

// forwardFused returns out(norm(x) + residual). residual is [N C H W] or undefined. It uses one fused
// operation unless a probe needs the intermediate results.
func (l *batchNorm) forwardFused(s *ops.Scope, x, residual torch.Tensor, out relu, m Mode) torch.Tensor {
	hasFusedKernel := !out.silu || !ops.Defined(residual)
	if m.isProbed() || !hasFusedKernel {
		y := l.forward(s, x, m)
		if ops.Defined(residual) {
			y = s.AddInPlace(y, residual)
		}
		return out.forward(s, y, m)
	}

	var y torch.Tensor
	training := m.Train && !l.frozen
	if out.silu {
		y = s.BatchNormSiLU(x, l.state(), training)
	} else {
		y = s.BatchNormReLU(x, l.state(), residual, training)
	}
	l.summary.addRow(l.name, "batch norm", y, nil, l.weight, l.bias)
	return y
}

func (l *batchNorm) state() ops.Norm {
	return ops.Norm{Weight: tensor(l.weight), Bias: tensor(l.bias), Mean: tensor(l.mean), Var: tensor(l.variance), Constants: l.constants}
}

// normAct is a batch norm followed by the activation.
type normAct struct {
	norm       *batchNorm
	activation relu
}

// normAct declares a batch norm with weights initialised to 1, followed by the activation.
func (b *builder) normAct(name string, channels int64) normAct {
	return normAct{b.batchNorm(name, channels, 1), relu{silu: b.silu}}
}

// forward normalises and activates x [N C H W].
func (l normAct) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	return l.norm.forwardFused(s, x, torch.Tensor{}, l.activation, m)
}

type layerNorm struct {
	name           string
	weight, bias   *ops.Param // [D]
	eps            float64
	transformerOps ops.Tokens
	summary        *summaryRecorder
}

// layerNormEps is the default of PyTorch's LayerNorm.
const layerNormEps = 1e-5

// layerNorm declares NAME.weight and NAME.bias.
func (b *builder) layerNorm(name string, features int64) *layerNorm {
	return &layerNorm{
		name:           name,
		weight:         b.undecayedParam(name+".weight", constant(1), features),
		bias:           b.undecayedParam(name+".bias", constant(0), features),
		eps:            layerNormEps,
		transformerOps: b.transformerOps(),
		summary:        b.summary,
	}
}

// forward normalises the last dimension of x [... D].
func (l *layerNorm) forward(s *ops.Scope, x torch.Tensor, _ Mode) torch.Tensor {
	y, _ := l.addAndNorm(s, x, torch.Tensor{})
	return y
}

// addAndNorm returns sum = x + residual and its layer norm y. residual may be undefined.
func (l *layerNorm) addAndNorm(s *ops.Scope, x, residual torch.Tensor) (y, sum torch.Tensor) {
	y, sum = l.transformerOps.LayerNorm(s, x, residual, tensor(l.weight), tensor(l.bias), l.eps)
	l.summary.addRow(l.name, "layer norm", y, nil, l.weight, l.bias)
	return y, sum
}

type maxPool struct {
	name                    string
	kernel, stride, padding int64
	summary                 *summaryRecorder
}

// maxPool declares a max pool with window {kernel, stride, padding}. It has no parameters; the name
// is for summaries and probes.
func (b *builder) maxPool(name string, window [3]int64) *maxPool {
	b.featureLayers = append(b.featureLayers, name)
	return &maxPool{name, window[0], window[1], window[2], b.summary}
}

// forward maps x [N C H W] to [N C H' W'].
func (l *maxPool) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	y := s.MaxPool2d(x, l.kernel, l.stride, l.padding)
	l.summary.addRow(l.name, "max pool", y, nil)
	return m.hookOutput(s, l.name, y)
}

// relu is the activation layer, ReLU or SiLU. ReLU works in place, so its input must come from a
// layer that does not need its output for the backward pass: a convolution, a linear layer, a norm
// or a sum.
type relu struct {
	name string // if empty, probes do not see the output
	silu bool   // x sigmoid(x) instead of max(x, 0)
}

// relu declares an activation whose output probes can see under name.
func (b *builder) relu(name string) relu {
	b.featureLayers = append(b.featureLayers, name)
	return relu{name, b.silu}
}

func (l relu) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	if l.silu {
		return m.hookOutput(s, l.name, s.Call("silu", x))
	}
	return m.hookOutput(s, l.name, m.relu(s, x))
}

// reluPool is an activation followed by a max pool.
type reluPool struct {
	activation relu
	pool       *maxPool
	poolFirst  bool // unless a probe is attached
}

// reluPool declares a named activation and a max pool.
func (b *builder) reluPool(reluName, poolName string, window [3]int64) reluPool {
	return reluPool{b.relu(reluName), b.maxPool(poolName, window), b.options.ChannelsLast}
}

// forward maps x [N C H W] to [N C H' W'].
//
// ReLU commutes with max pooling, and pooling first leaves it a quarter of the elements, with
// bit-identical outputs and gradients. The order is swapped only for channels-last input: the
// contiguous pooling kernel branches, and is faster on the zeros that ReLU produces.
func (l reluPool) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	if !l.poolFirst || m.isProbed() {
		return l.pool.forward(s, l.activation.forward(s, x, m), m)
	}
	return l.activation.forward(s, l.pool.forward(s, x, m), m)
}

// sequence applies layers in order, like torch.nn.Sequential. It frees each output as soon as the
// next one has been computed.
type sequence []layer

func (q sequence) forward(s *ops.Scope, x torch.Tensor, m Mode) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		for _, l := range q {
			x = l.forward(c, x, m)
			c.FreeExcept(x)
		}
		return x
	})
}
