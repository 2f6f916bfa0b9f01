package model

import (
	"cmp"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// graphCompiler compiles a graph into steps, the functions that each compute one of its values. It
// maps known patterns to this package's layers: convolutions (including Winograd's algorithm),
// batch norm fused with a residual addition and ReLU, and transformer layers (graphtokens.go).
type graphCompiler struct {
	*builder
	net              *graphNet
	consumers        [][]ref              // nodes that read each value
	stepInputs       [][]ref              // inputs of each step
	fusedActivations map[ref]normResidual // ReLU or SiLU -> the batch norm that is fused with it
	fusedAway        map[ref]bool         // values that are fused into a later step and have none of their own
	registered       map[string]bool      // layer names that are already registered for probes (forward hooks)

	packing *packing       // nil unless the graph is compiled for the packed CPU kernels
	chains  map[ref]*chain // the chain that computes a value; see graphchains.go
}

// normResidual is a batch norm and the residual that is added to it before a ReLU; -1 means no residual.
type normResidual struct{ norm, residual ref }

// compile fills in the steps of m.net and the lifetimes of its values.
func (m *graphCompiler) compile() {
	g := m.net.graph
	m.stepInputs = make([][]ref, len(g.nodes))
	m.fusedActivations = map[ref]normResidual{}
	m.fusedAway = map[ref]bool{}
	m.registered = map[string]bool{}

	if m.packing != nil {
		m.chains = map[ref]*chain{}
		m.findChains()
	}
	for i, v := range g.nodes {
		isPackedSiLU := v.op == "silu" && m.packing != nil
		if v.op == "relu" || isPackedSiLU {
			m.fuseActivation(ref(i), v.args[0].(ref))
		}
	}

	for i, v := range g.nodes {
		r := ref(i)
		isLeaf := m.net.params[r] != nil || m.net.constants[r] != nil || v.op == "input"
		if isLeaf || m.fusedAway[r] {
			continue
		}
		m.stepInputs[i] = collectRefs(any(v.args))
		m.net.steps[i] = m.withOutputHook(r, m.compileStep(r))
	}

	if m.packing == nil {
		m.fuseForGPU()
		m.net.segments = m.findSegments()
	} else if m.packing.allFrozen && m.options.Kernels.FreeRounding {
		m.fuseChains()
	}
	for r, needsOnlyClassToken := range m.classTokenOnlyValues() {
		if needsOnlyClassToken && m.net.steps[r] != nil {
			m.net.steps[r] = m.classTokenOnly(m.net.steps[r])
		}
	}

	m.net.stepInputs = m.stepInputs
	m.net.freeAfter = m.lifetimes()
	for _, lastReads := range m.net.freeAfter {
		shared := slices.DeleteFunc(slices.Clone(lastReads), func(r ref) bool { return len(m.consumers[r]) < 2 })
		m.net.forkBefore = append(m.net.forkBefore, shared)
	}
}

// fuseActivation fuses the ReLU or SiLU at i with its input, if that is a batch norm. A ReLU is also
// fused with the sum of a batch norm and a residual.
func (m *graphCompiler) fuseActivation(i, from ref) {
	if len(m.consumers[from]) != 1 || from == m.net.graph.result || m.chains[from] != nil {
		return
	}
	if m.batchNormLayer(from) != nil {
		m.fusedActivations[i] = normResidual{from, -1}
		m.fusedAway[from] = true
		return
	}
	sum := m.net.graph.nodes[from]
	if sum.op != "add.Tensor" || len(sum.args) != 2 || m.net.graph.nodes[i].op != "relu" {
		return
	}
	for k, a := range sum.args {
		if r := a.(ref); len(m.consumers[r]) == 1 && m.batchNormLayer(r) != nil && m.chains[r] == nil {
			m.fusedActivations[i] = normResidual{r, sum.args[1-k].(ref)}
			m.fusedAway[from] = true
			m.fusedAway[r] = true
			return
		}
	}
}

// lifetimes returns, for each step, the values that can be freed after it.
func (m *graphCompiler) lifetimes() [][]ref {
	last := make([]int, len(m.stepInputs))
	for i, all := range m.stepInputs {
		for _, r := range all {
			last[r] = i
		}
	}
	dead := make([][]ref, len(m.stepInputs))
	for r, i := range last {
		if ref(r) != m.net.graph.result && m.net.steps[r] != nil {
			dead[max(i, r)] = append(dead[max(i, r)], ref(r))
		}
	}
	return dead
}

// withOutputHook wraps step f so that probes see value i under the name of the module that returns it.
func (m *graphCompiler) withOutputHook(i ref, f step) step {
	name := m.net.graph.layerNames[i]
	if name == "" || m.registered[name] {
		return f
	}
	m.registerLayer(name)
	return func(p *graphPass) torch.Tensor { return p.mode.hookOutput(p.Scope, name, f(p)) }
}

// registerLayer registers a layer name for probes, once.
func (m *graphCompiler) registerLayer(name string) {
	if !m.registered[name] {
		m.registered[name] = true
		m.featureLayers = append(m.featureLayers, name)
	}
}

// param returns argument i of v if it is a parameter or buffer, and nil otherwise.
func (m *graphCompiler) param(v node, i int) *ops.Param {
	r, ok := argument[ref](v, i)
	if !ok {
		return nil
	}
	return m.net.params[r]
}

// weightAndBias returns the weight and bias of a convolution or linear node. ok is false unless
// the weight is a parameter and the bias is either a parameter or absent.
func (m *graphCompiler) weightAndBias(v node) (w, b *ops.Param, ok bool) {
	w = m.param(v, 1)
	b = m.param(v, 2)
	hasUsableBias := b != nil || !hasArgument(v, 2)
	return w, b, w != nil && hasUsableBias
}

// compileStep returns the step that computes value i.
func (m *graphCompiler) compileStep(i ref) step {
	if m.packing != nil {
		if s := m.packedStep(i); s != nil {
			return s
		}
	}
	if t, ok := m.fusedActivations[i]; ok {
		return m.unlessMapsAreHooked(i, t, m.fusedBatchNormStep(i, t))
	}

	v := m.net.graph.nodes[i]
	from, _ := argument[ref](v, 0)
	layerStep := func(l layer) step {
		return func(p *graphPass) torch.Tensor { return l.forward(p.Scope, p.tensor(from), p.mode) }
	}
	switch v.op {
	case "conv2d":
		if l := m.convLayer(v); l != nil {
			m.registerLayer(l.name)
			return layerStep(l)
		}
	case "linear":
		if s := m.linearStep(i); s != nil {
			return s
		}
	case "gelu":
		// The step of a preceding linear layer may already have computed the GELU, and likewise that of an
		// addition the layer norm below.
		return unlessComputed(i, m.atenStep(i))
	case "layer_norm":
		if l := m.layerNormLayer(i); l != nil {
			return unlessComputed(i, layerStep(l))
		}
	case "batch_norm":
		if l := m.batchNormLayer(i); l != nil {
			m.registerLayer(l.name)
			return layerStep(l)
		}
		return m.genericBatchNormStep(i)
	case "relu":
		return m.reluStep(from)
	case "hardtanh", "relu6":
		if m.canOverwrite(from) {
			return func(p *graphPass) torch.Tensor {
				if p.mode.isProbed() {
					return p.Call(v.op, p.resolveArguments(i)...)
				}
				return p.Call(v.op+"_", p.resolveArguments(i)...)
			}
		}
	case "add.Tensor":
		if s := m.addLayerNormStep(i); s != nil {
			return s
		}
		if s := m.inPlaceAddStep(v); s != nil {
			return s
		}
	case "max_pool2d":
		if l := m.maxPoolLayer(v); l != nil {
			return layerStep(l)
		}
	case "item": // Python's getitem on a list of tensors
		k := v.args[1].(int64)
		return func(p *graphPass) torch.Tensor {
			if all := p.lists[from]; k < int64(len(all)) {
				return p.Share(all[k])
			}
			return p.fail("getitem index %d is out of range for %d items", k, len(p.lists[from]))
		}
	case "matmul":
		to := v.args[1].(ref)
		return func(p *graphPass) torch.Tensor {
			x := p.tensor(from)
			y := p.MatMul(x, p.tensor(to))
			macs := func(shape []int64) int64 { return ops.Numel(shape) * x.Shape()[len(x.Shape())-1] }
			m.summary.addRow("matmul", "product", y, macs)
			return y
		}
	case "dropout", "feature_dropout", "drop_path":
		return m.dropoutStep(i, v.op, v.args[1].(float64))
	case "scaled_dot_product_attention":
		return m.attentionStep(i)
	case "random":
		return randomStep(v)
	case "cast":
		return castStep(from, v.args[1].(ops.Text))
	case "scalar":
		return scalarStep(v.args[0], v.args[1].(ops.Text))
	case "pad_same":
		return padSameStep(v)
	case "arange":
		return func(p *graphPass) torch.Tensor {
			return p.Call("arange", p.resolveArguments(i)[0], ops.Int64, nil, p.Device())
		}
	case "with_gradient":
		return func(p *graphPass) torch.Tensor { return p.Call("mp::with_gradient", p.resolveArguments(i)...) }
	}
	return m.atenStep(i)
}

// atenStep returns a step that calls the ATen operation of value i directly.
func (m *graphCompiler) atenStep(i ref) step {
	v := m.net.graph.nodes[i]
	if m.net.graph.signatures[v.op].returnsList {
		return func(p *graphPass) torch.Tensor {
			p.lists[i] = p.CallAll(v.op, p.resolveArguments(i)...)
			return torch.Tensor{}
		}
	}
	var params []*ops.Param
	for k := range v.args {
		if w := m.param(v, k); w != nil {
			params = append(params, w)
		}
	}
	return func(p *graphPass) torch.Tensor {
		y := p.Call(v.op, p.resolveArguments(i)...)
		if len(params) > 0 {
			m.summary.addRow(layerOf(params[0].Name), v.op, y, nil, params...)
		}
		return y
	}
}

// isotropicSize returns argument i of v, a list with one size per dimension, as a single number. ok is false
// if the sizes differ.
func isotropicSize(v node, i int, fallback int64) (size int64, ok bool) {
	list, ok := argument[[]any](v, i)
	if !ok || len(list) == 0 {
		return fallback, true
	}
	first, ok := list[0].(int64)
	return first, ok && !slices.ContainsFunc(list, func(a any) bool { return a != list[0] })
}

// convLayer returns the built-in layer for a convolution node, or nil if it has none.
func (m *graphCompiler) convLayer(v node) *conv {
	w, b, hasParams := m.weightAndBias(v)
	stride, strideOK := isotropicSize(v, 3, 1)
	padding, paddingOK := isotropicSize(v, 4, 0)
	dilation, dilationOK := isotropicSize(v, 5, 1)
	groups, ok := argument[int64](v, 6)
	if !ok {
		groups = 1
	}
	isIsotropic := strideOK && paddingOK && dilationOK
	if !hasParams || !isIsotropic || dilation != 1 {
		return nil
	}
	if len(w.Shape) != 4 || w.Shape[2] != w.Shape[3] {
		return nil
	}
	return &conv{
		name: layerOf(w.Name), weight: w, bias: b,
		geometry: ops.ConvGeometry{
			Stride: stride, Padding: padding, Groups: groups, Tuned: m.options.Kernels.TunedProducts, PackedDepthwise: m.options.Kernels.PackedLayers,
		},
		useOwnConv: m.options.Kernels.OwnConv && groups == 1, transformerOps: m.transformerOps(), summary: m.summary,
	}
}

// batchNormLayer returns the built-in layer for value i if it is a batch norm with weight, bias and running
// statistics, and nil otherwise.
func (m *graphCompiler) batchNormLayer(i ref) *batchNorm {
	v := m.net.graph.nodes[i]
	if v.op != "batch_norm" {
		return nil
	}
	l := &batchNorm{weight: m.param(v, 1), bias: m.param(v, 2), mean: m.param(v, 3), variance: m.param(v, 4), summary: m.summary}
	isAffine := l.weight != nil && l.bias != nil
	hasRunningStats := l.mean != nil && l.variance != nil
	if !isAffine || !hasRunningStats {
		return nil
	}
	l.name = layerOf(l.weight.Name)
	l.frozen = m.isFrozen(l.variance.Name)
	l.constants = &ops.NormConstants{Momentum: cmp.Or(m.options.NormMomentum, v.args[5].(float64)), Eps: v.args[6].(float64)}
	return l
}

// genericBatchNormStep returns the step of a batch norm without weights or without running statistics. The
// latter uses batch statistics in evaluation too.
func (m *graphCompiler) genericBatchNormStep(i ref) step {
	v := m.net.graph.nodes[i]
	mean := m.param(v, 3)
	frozen := mean != nil && m.isFrozen(mean.Name)
	momentum := cmp.Or(m.options.NormMomentum, v.args[5].(float64))
	return func(p *graphPass) torch.Tensor {
		args := p.resolveArguments(i)
		for k := 1; k < 5; k++ {
			if w := m.param(v, k); w != nil { // not cast: the running statistics are updated in place
				args[k] = w.Tensor()
			}
		}
		isTraining := p.mode.Train && !frozen
		useBatchStats := mean == nil || isTraining
		return p.Call("batch_norm", args[0], args[1], args[2], args[3], args[4], useBatchStats, momentum, args[6], true)
	}
}

// fusedBatchNormStep returns the fused step for the activation at i with the batch norm and residual before it.
func (m *graphCompiler) fusedBatchNormStep(i ref, t normResidual) step {
	l := m.batchNormLayer(t.norm)
	m.registerLayer(l.name)
	from := m.net.graph.nodes[t.norm].args[0].(ref)
	m.stepInputs[i] = []ref{from}
	if t.residual < 0 {
		activation := relu{silu: m.net.graph.nodes[i].op == "silu"}
		return func(p *graphPass) torch.Tensor {
			return l.forwardFused(p.Scope, p.tensor(from), torch.Tensor{}, activation, p.mode)
		}
	}
	m.stepInputs[i] = []ref{from, t.residual}
	return func(p *graphPass) torch.Tensor {
		x := p.tensor(from)
		residual := p.tensor(t.residual)
		if p.Err() == nil && !slices.Equal(x.Shape(), residual.Shape()) { // the addition broadcasts
			return relu{}.forward(p.Scope, p.Add(l.forward(p.Scope, x, p.mode), residual), p.mode)
		}
		return l.forwardFused(p.Scope, x, residual, relu{}, p.mode)
	}
}

// canOverwrite reports whether value r may be overwritten in place: it has one consumer, and its own
// operation does not need it for the backward pass.
func (m *graphCompiler) canOverwrite(r ref) bool {
	safeOps := []string{"conv2d", "linear", "batch_norm", "add.Tensor", "group_norm", "layer_norm"}
	return len(m.consumers[r]) == 1 && r != m.net.graph.result && slices.Contains(safeOps, m.net.graph.nodes[r].op)
}

// inPlaceAddStep returns a step that adds two values in place, or nil if neither may be overwritten.
func (m *graphCompiler) inPlaceAddStep(v node) step {
	a, b := v.args[0].(ref), v.args[1].(ref)
	if !m.canOverwrite(a) {
		a, b = b, a
	}
	if len(v.args) > 2 || !m.canOverwrite(a) {
		return nil
	}

	return func(p *graphPass) torch.Tensor {
		x, y := p.tensor(a), p.tensor(b)
		if p.Err() != nil {
			return torch.Tensor{}
		}
		if p.mode.isProbed() || x.Dtype() != y.Dtype() || !slices.Equal(x.Shape(), y.Shape()) {
			return p.Call("add.Tensor", x, y) // unlike Add, it takes integers
		}
		return p.AddInPlace(x, y)
	}
}

// reluStep returns the step of a ReLU, which runs in place if its input may be overwritten.
func (m *graphCompiler) reluStep(from ref) step {
	inPlace := m.canOverwrite(from)
	return func(p *graphPass) torch.Tensor {
		x := p.tensor(from)
		switch {
		case inPlace:
			return p.mode.relu(p.Scope, x)
		case p.mode.Probe != nil && p.mode.Probe.ReLU != nil:
			return p.mode.relu(p.Scope, p.Scale(x, 1))
		}
		return p.ReLU(x)
	}
}

// maxPoolLayer returns the built-in layer for a max pool with a square window, or nil.
func (m *graphCompiler) maxPoolLayer(v node) *maxPool {
	kernel, kernelOK := isotropicSize(v, 1, 0)
	stride, strideOK := isotropicSize(v, 2, kernel)
	padding, paddingOK := isotropicSize(v, 3, 0)
	isIsotropic := kernelOK && strideOK && paddingOK
	if !isIsotropic || len(v.args) > 4 || kernel < 1 {
		return nil
	}
	return &maxPool{kernel: kernel, stride: stride, padding: padding, summary: m.summary}
}
