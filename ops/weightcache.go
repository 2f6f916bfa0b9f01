package ops

import torch "github.com/wangkuiyi/gotorch"

// WeightCache keeps what GPU layers derive from their weights alone, so that only the first of several passes computes it:
// casts to a 16-bit dtype, the constants of batch norms in evaluation mode, and folded weights. It changes no result.
//
// Whenever a scope uses the cache, the weights must have the same values. So must the running statistics of a batch norm in
// evaluation mode. A nil cache keeps nothing.
type WeightCache struct {
	sources    map[torch.Tensor]weightSource // by handle
	derived    map[derivation]torch.Tensor
	statistics *Flat // running statistics, whose casts are not kept, because a training pass changes them
	inGraph    bool  // created during the capture of a CUDA graph
}

// weightSource identifies a parameter's values in a buffer, on which there may be several handles.
type weightSource struct {
	buffer torch.Tensor
	flat   *Flat
	index  int // in flat.Params
}

// derivation is a cast of one weight to dtype, the constants of a batch norm with eps, or the folded weights of a segment.
type derivation struct {
	from  [4]weightSource
	dtype DType
	eps   float64

	segment *FoldedUnit // its first unit
	fp8     bool
}

// NewWeightCache returns an empty cache for running statistics and weights, or nil on a CPU. The caller must free it,
// and if a CUDA graph is being captured, before that capture ends.
func NewWeightCache(d *Device, statistics *Flat, weights ...*Flat) *WeightCache {
	if d.IsCPU() {
		return nil
	}
	c := &WeightCache{sources: map[torch.Tensor]weightSource{}, derived: map[derivation]torch.Tensor{}, statistics: statistics, inGraph: d.capturing}
	for _, f := range append(weights, statistics) {
		c.AddViews(f, f.buffer, f.Leaves())
	}
	return c
}

// AddViews extends the cache to views, the result of f.Views for buffer.
func (c *WeightCache) AddViews(f *Flat, buffer torch.Tensor, views []torch.Tensor) {
	if c == nil {
		return
	}
	for i, view := range views {
		c.sources[view] = weightSource{buffer, f, i}
	}
}

// Free releases the derived tensors.
func (c *WeightCache) Free() {
	if c == nil {
		return
	}
	for _, t := range c.derived {
		Free(t)
	}
	clear(c.derived)
}

// SetWeightCache makes s and its future children use c, which may be nil.
func (s *Scope) SetWeightCache(c *WeightCache) { s.weights = c }

// WeightCache returns the cache that s uses, or nil.
func (s *Scope) WeightCache() *WeightCache { return s.weights }

// findSources returns the sources of up to four tensors. ok is false unless the scope's cache covers them all.
func (s *Scope) findSources(tensors ...torch.Tensor) (from [4]weightSource, ok bool) {
	if s.weights == nil || s.device.doubleBackward || s.device.recorder != nil {
		return from, false
	}
	for i, t := range tensors {
		if from[i], ok = s.weights.sources[t]; !ok {
			break
		}
	}
	return from, ok
}

// store takes t from s, unless t would outlive the CUDA graph in whose memory it is.
func (c *WeightCache) store(s *Scope, key derivation, t torch.Tensor) {
	if Defined(t) && c.inGraph == s.device.capturing {
		c.derived[key] = s.Release(t)
	}
}

// tryCachedCast is To for a weight in the scope's cache.
func (s *Scope) tryCachedCast(weight torch.Tensor, d DType) (cast torch.Tensor, ok bool) {
	from, ok := s.findSources(weight)
	if !ok || from[0].flat == s.weights.statistics {
		return torch.Tensor{}, false
	}
	key := derivation{from: from, dtype: d}
	if cast, ok = s.weights.derived[key]; !ok {
		s.NoGrad(func() { cast = s.call("to.dtype", weight, d) })
		s.weights.store(s, key, cast)
	}
	// Each use gets its own autograd node. A shared one would add the gradients of two passes in 16 bits.
	return s.call("mp::with_gradient", cast, weight), true
}
