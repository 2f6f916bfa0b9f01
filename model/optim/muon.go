package optim

import (
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Legend: B matrices of one shape, M rows, N columns.

// The coefficients of the quintic Newton-Schulz iteration (Jordan et al., "Muon", 2024), and the
// lower bound on the norm, as in torch.optim.Muon.
const (
	nsA, nsB, nsC = 3.4445, -4.775, 2.0315
	nsEps         = 1e-7
)

// gramIterations is the number of iterations after which the Gram matrix is recomputed. Each
// iteration multiplies its rounding errors by nsA^2, which float32 tolerates five times, and TF32
// or bfloat16 hardly at all.
const gramIterations = 5

// muon computes Muon's update directions from gradients. Its only persistent state is SGD's
// momentum, which the Optimizer holds.
type muon struct {
	config    Config
	direction torch.Tensor // flat, with the layout of the parameters
	batches   []matrixBatch

	wholeGraph lazyGraph // of orthogonalizeAll
	shareGraph lazyGraph // of writeShare
	share      Share     // of the last shared step
}

// matrixBatch is a batch of parameters that have the same shape when flattened to [M N]. A
// channels-last layout only permutes the columns, which does not change the result.
type matrixBatch struct {
	rows, columns int64
	offsets       []int64 // in the flat buffer
}

// newMuon allocates the direction buffer and groups the matrices of params by shape.
func newMuon(s *ops.Scope, c Config, params *ops.Flat) *muon {
	m := &muon{config: c, direction: s.Release(s.Zeros(ops.Float32, params.Len()))}
	for _, p := range params.Params() {
		offset, length := params.Span(p)
		isMatrix := len(p.Shape) >= 2 && p.Shape[0] >= 2 && length/p.Shape[0] >= 2
		if !isMatrix {
			continue
		}
		if c.Matrix != nil && !c.Matrix(p.Name) {
			continue
		}

		rows := p.Shape[0]
		columns := length / p.Shape[0]
		i := slices.IndexFunc(m.batches, func(b matrixBatch) bool { return b.rows == rows && b.columns == columns })
		if i < 0 {
			i = len(m.batches)
			m.batches = append(m.batches, matrixBatch{rows: rows, columns: columns})
		}
		m.batches[i].offsets = append(m.batches[i].offsets, offset)
	}
	return m
}

func (m *muon) free() {
	if m != nil {
		m.wholeGraph.free()
		m.shareGraph.free()
		ops.Free(m.direction)
	}
}

// updateMomentum updates the momentum in f, and sets m.direction to SGD's update direction.
func (m *muon) updateMomentum(s *ops.Scope, r ops.UpdateRule, f ops.UpdateBuffers) {
	r.Direction = true
	f.Second = m.direction
	f.EMA = torch.Tensor{}
	s.Update(r, f)
}

// orthogonalizeAll orthogonalises every matrix of m.direction in place, and returns it.
func (m *muon) orthogonalizeAll(s *ops.Scope) torch.Tensor {
	m.wholeGraph.run(s, m.direction, func(s *ops.Scope) {
		for _, b := range m.batches {
			m.orthogonalize(s, b, m.direction)
		}
	})
	return m.direction
}

// orthogonalize writes to the flat buffer out the approximate polar factor of the direction of each
// matrix of b, scaled so that its rows have a norm of about 1. It also divides by AuxFactor, which
// the learning rate includes.
func (m *muon) orthogonalize(s *ops.Scope, b matrixBatch, out torch.Tensor) {
	defer s.TF32(s.TF32(false)) // disable TF32: the iterations amplify its rounding errors too much
	c := s.Child()
	defer c.Close()
	x := c.Call("stack", b.views(c, m.direction))
	c.Call("div_.Tensor", x, c.Call("clamp_min", c.Call("linalg_vector_norm", x, 2.0, []int64{1, 2}, true), nsEps))
	remaining := m.config.Iterations
	for ; remaining > gramIterations; remaining -= gramIterations {
		x = m.newtonSchulz(c, x, gramIterations, 1)
	}
	x = m.newtonSchulz(c, x, remaining, math.Sqrt(max(1, float64(b.rows)/float64(b.columns)))/m.config.AuxFactor)
	for i, view := range b.views(c, out) {
		c.CopyInto(view, c.Call("select.int", x, 0, i))
	}
}

// views returns the batch's matrices in a flat buffer, each transposed if necessary so that M <= N.
func (b matrixBatch) views(s *ops.Scope, flat torch.Tensor) (views []torch.Tensor) {
	for _, offset := range b.offsets {
		view := s.Reshape(s.Narrow(flat, 0, offset, b.rows*b.columns), b.rows, b.columns)
		if b.rows > b.columns {
			view = s.Permute(view, 1, 0)
		}
		views = append(views, view)
	}
	return views
}

// newtonSchulz returns scale times the result of the iteration X <- (aI + bG + cG^2) X with G = X
// X^T, for x [B M N], M <= N.
//
// All factors are polynomials in the first G, so it multiplies them as [M M] matrices and applies
// their product once. That halves the work for a 3x3 convolution.
func (m *muon) newtonSchulz(s *ops.Scope, x torch.Tensor, iterations int, scale float64) torch.Tensor {
	tuned := m.config.Tuned && s.Device().IsCPU()
	multiply := func(a, b torch.Tensor, symmetric bool) torch.Tensor {
		if tuned {
			return s.BatchProduct(a, b, symmetric)
		}
		return s.Call("bmm", a, b)
	}
	gram := multiply(x, s.Permute(x, 0, 2, 1), true)
	var product torch.Tensor
	for i := range iterations {
		var factor torch.Tensor
		if tuned {
			factor = s.Call("add_.Tensor", s.Scale(multiply(gram, gram, true), nsC), gram, nsB)
		} else {
			factor = s.Call("baddbmm", gram, gram, gram, nsB, nsC)
		}
		s.Call("add_.Scalar", s.Call("diagonal", factor, 0, 1, 2), nsA)
		if i < iterations-1 {
			gram = multiply(multiply(factor, gram, true), factor, true) // symmetric, because the factors commute
		}
		if i > 0 {
			factor = multiply(factor, product, true)
		}
		product = factor
	}
	return multiply(s.Scale(product, scale), x, false)
}
