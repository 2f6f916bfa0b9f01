package model

import (
	"errors"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// This file decides which forward passes use the packed CPU kernels (Kernels.PackedLayers), and keeps the networks that are
// compiled for them. A built-in network has one only while its weights are frozen, from a trace of its forward pass.

// Legend: N samples, C channels, H height, W width, K classes.

// packedNets are the model's networks for the packed kernels. They share its parameters.
type packedNets struct {
	training *packedNet              // of an exported graph
	frozen   map[[2]int64]*packedNet // by image size; nil if the network cannot be traced
	isFrozen bool                    // see Model.FreezeWeights

	gpuCache  *ops.WeightCache // takes the place of the frozen networks on a GPU
	gpuWrites uint64           // Model.countAllWrites when it was created
}

type packedNet struct {
	*graphNet
	*packing
	writes    uint64 // Model.countWrites when the weights were packed
	chunkSize int64  // images per pass; 0: the entire batch
	perThread ChunkRange
}

// ChunkRange is the number of images that one thread should get in a pass. It is zero if a batch must not be split.
type ChunkRange struct {
	Min int // enough to pay for reading the weights
	Max int // so that their activations stay in the cache
}

// PrepareChunks packs the frozen weights for float32 images of a size. If the result is not zero, several CPU devices may then
// call Forward at once for such images, with the zero Mode and without autograd.
func (m *Model) PrepareChunks(s *ops.Scope, size int64) ChunkRange {
	x := s.Zeros(ops.Float32, 0, m.Channels(), size, size)
	if s.Err() != nil {
		return ChunkRange{}
	}
	if n, ok := m.chooseNet(s, x, Mode{}).(*packedNet); ok {
		return n.perThread
	}
	return ChunkRange{}
}

// FreezeWeights declares that no parameter or buffer changes until thaw is called, and that none needs a gradient in
// evaluation mode. With Kernels.PackedLayers, such passes then fold batch norm into the weights, pack them once, and save
// only what the gradient of the images needs. On a GPU they share an ops.WeightCache. thaw frees these copies.
// Both may be called on any thread, between passes.
func (m *Model) FreezeWeights() (thaw func()) {
	wasFrozen := m.packed.isFrozen
	m.packed.isFrozen = true
	return func() {
		m.packed.isFrozen = wasFrozen
		if !wasFrozen {
			m.packed.freeFrozenLayers()
			clear(m.packed.frozen) // the next chunk size must not depend on which weights this process saw first
		}
	}
}

// WithFrozenWeights calls f between FreezeWeights and its thaw.
func (m *Model) WithFrozenWeights(f func() error) error {
	thaw := m.FreezeWeights()
	defer thaw()
	return f()
}

func (p *packedNets) freeFrozenLayers() {
	p.gpuCache.Free()
	p.gpuCache = nil
	for _, n := range p.frozen {
		if n != nil {
			n.freeLayers()
		}
	}
}

func (p *packedNets) free() {
	p.freeFrozenLayers()
	if p.training != nil {
		p.training.freeLayers()
	}
}

// chooseNet returns the network for a pass of images x [N C H W].
func (m *Model) chooseNet(s *ops.Scope, x torch.Tensor, mode Mode) layer {
	o := &m.options
	needsPlainLayers := mode.Probe != nil || m.summary.enabled || o.Kernels.OwnConv || o.DType != ops.Float32
	if !o.Kernels.PackedLayers || needsPlainLayers || !s.CanUsePackedLayers(x) {
		return m.net
	}
	n := m.packed.training
	if m.packed.isFrozen && !mode.Train {
		n = m.frozenNet(s, [2]int64(x.Shape()[2:]))
	}
	if n == nil {
		return m.net
	}
	if writes := m.countWrites(n); writes != n.writes {
		n.freeLayers()
		n.writes = writes
	}
	return n
}

// countWrites changes when the tensors that n may have packed are loaded anew.
func (m *Model) countWrites(n *packedNet) uint64 {
	if !n.allFrozen {
		return m.Fixed.Writes()
	}
	return m.countAllWrites()
}

func (m *Model) countAllWrites() uint64 {
	return m.Params.Writes() + m.Buffers.Writes() + m.Fixed.Writes()
}

// frozenWeightCache returns the cache for passes with frozen weights, or nil on a CPU.
func (m *Model) frozenWeightCache(d *ops.Device) *ops.WeightCache {
	if d.IsCPU() {
		return nil
	}
	p := &m.packed
	writes := m.countAllWrites()
	if p.gpuCache == nil || p.gpuWrites != writes {
		p.gpuCache.Free()
		p.gpuCache = m.NewWeightCache(d)
		p.gpuWrites = writes
	}
	return m.packed.gpuCache
}

// frozenNet returns the network for frozen weights and an image size, or nil if there is none.
func (m *Model) frozenNet(s *ops.Scope, size [2]int64) *packedNet {
	if n, ok := m.packed.frozen[size]; ok {
		return n
	}
	g := m.options.Graph
	if g == nil {
		g = m.traceSize(s, size)
	}
	var n *packedNet
	if g != nil {
		n = m.compilePacked(g, true)
		n.writes = m.countWrites(n)
		n.perThread = m.chooseChunks(s, n, size)
		n.chunkSize = int64(n.perThread.Max * s.Device().Threads())
	}
	if s.Err() != nil {
		if n != nil {
			n.freeLayers()
		}
		return nil
	}
	m.packed.freeFrozenLayers() // so that only one size's weights take memory
	m.packed.frozen[size] = n
	return n
}

// compilePacked compiles a graph of the model for the packed kernels.
func (m *Model) compilePacked(g *Graph, allFrozen bool) *packedNet {
	p := &packing{allFrozen, map[*ops.Param]bool{}, map[*chain]*ops.PackedLayer{}}
	for _, fixed := range m.Fixed.Params() {
		p.isFixed[fixed] = true
	}
	return &packedNet{graphNet: m.compileAgain(g, p), packing: p}
}

// compileAgain compiles a graph of the model to a network that shares its parameters. p may be nil.
func (m *Model) compileAgain(g *Graph, p *packing) *graphNet {
	b := &builder{options: m.options, summary: m.summary, heads: m.heads}
	b.options.Kernels.LibtorchLayers = false
	n := b.newGraphNet(g)
	byName := map[string]*ops.Param{}
	for _, flat := range m.flats() {
		for _, p := range flat.Params() {
			byName[p.Name] = p
		}
	}
	for i, v := range g.nodes {
		if v.op == "parameter" || v.op == "buffer" {
			n.params[ref(i)] = byName[string(v.args[0].(ops.Text))]
		}
	}
	if plain, ok := m.net.(*graphNet); ok {
		n.constants = plain.constants
	}
	(&graphCompiler{builder: b, net: n, consumers: g.consumers(), packing: p}).compile()
	return n
}

// chooseChunks returns the zero range if the logits of an image depend on the rest of its batch.
func (m *Model) chooseChunks(s *ops.Scope, n *packedNet, size [2]int64) ChunkRange {
	const cachedElements, weightsPerElement, minChunk = 3 << 20, 6, 2 // per thread
	if n.graph.IsRandomized() {
		return ChunkRange{}
	}
	var largest int64
	isIndependent := false
	ok := tryUnlessOutOfMemory(s, func(c *ops.Scope) {
		c.NoGrad(func() { largest, isIndependent = n.inspect(c, m.Channels(), size) })
	})
	if !ok || !isIndependent || largest == 0 {
		return ChunkRange{}
	}
	least := max((m.Params.Len()+m.Fixed.Len())/weightsPerElement/largest, 1)
	return ChunkRange{Min: int(least), Max: int(max(cachedElements/largest, least, minChunk))}
}

// inspect runs two test images. It returns the number of elements per image in the largest input of a layer, and whether
// the first image has the same logits alone.
func (n *packedNet) inspect(s *ops.Scope, channels int64, size [2]int64) (largest int64, isIndependent bool) {
	pixels := make([]float32, 2*channels*size[0]*size[1])
	for i := range pixels { // the ramp gives the images different statistics
		pixels[i] = float32(math.Sin(float64(i)) + 2*float64(i)/float64(len(pixels)) - 1)
	}
	x := s.Permute(ops.From(s, pixels, 2, size[0], size[1], channels), 0, 3, 1, 2)
	measure := Mode{onInput: func(_ *ops.Scope, _ string, x torch.Tensor) { largest = max(largest, ops.Numel(x.Shape())/2) }}
	together := ops.Values[float32](s, s.Contiguous(n.graphNet.forward(s, x, measure)))
	alone := ops.Values[float32](s, s.Contiguous(n.graphNet.forward(s, s.Narrow(x, 0, 0, 1), Mode{})))
	if s.Err() != nil {
		return 0, false
	}
	tolerance := 1e-5 * max(slices.Max(alone), -slices.Min(alone))
	return largest, slices.EqualFunc(alone, together[:len(alone)], func(a, b float32) bool { return max(a-b, b-a) <= tolerance })
}

// tryUnlessOutOfMemory reports whether f succeeds. Only a lack of memory fails s, because the choice of kernels must not depend on it.
func tryUnlessOutOfMemory(s *ops.Scope, f func(c *ops.Scope)) bool {
	err := s.Try(f)
	if errors.Is(err, ops.ErrOutOfMemory) {
		s.Fail(err)
	}
	return err == nil
}

// forward maps images [N C H W] to logits [N K], in chunks of about equal size.
func (n *packedNet) forward(s *ops.Scope, x torch.Tensor, mode Mode) torch.Tensor {
	images := x.Shape()[0]
	if n.chunkSize == 0 || images <= n.chunkSize || mode.onInput != nil || mode.onFeatures != nil {
		return n.graphNet.forward(s, x, mode)
	}
	const maxChunks = 256 // see ops.Scope.CallAll
	chunks := s.CallAll("chunk", x, min((images+n.chunkSize-1)/n.chunkSize, maxChunks))
	for i, chunk := range chunks {
		chunks[i] = n.graphNet.forward(s, chunk, mode)
	}
	return s.Call("cat", chunks)
}
