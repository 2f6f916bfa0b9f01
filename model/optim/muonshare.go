package optim

import (
	"cmp"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// Replicas with the same gradient can divide Muon's orthogonalisation. The unit is a batch of
// matrices of one shape: cuBLAS selects its kernel by the batch size, so splitting a batch could
// change the bits.

// Share identifies one replica's part of the orthogonalisation. The parts 0 to Count-1 make up the
// whole; any other Index is an empty part.
type Share struct{ Index, Count int }

// CanShare reports whether the optimizer has work that replicas can divide.
func (o *Optimizer) CanShare() bool { return o.muon != nil && len(o.muon.batches) > 1 }

// BeginSharedStep is the first half of Step if CanShare is true. It updates the momentum, and
// overwrites grads with this share of the update direction and zeros elsewhere. The caller sums
// grads as 32-bit integers over all shares, and must call FinishSharedStep even if that fails.
func (o *Optimizer) BeginSharedStep(s *ops.Scope, grads torch.Tensor, u Update, share Share) {
	if s.Err() != nil {
		return
	}
	m := o.muon
	m.updateMomentum(s, o.updateRule(u, 0), o.updateBuffers(grads, u))
	if share != m.share {
		m.shareGraph.free()
		m.share = share
	}
	m.shareGraph.run(s, grads, func(s *ops.Scope) { m.writeShare(s, grads) })
}

// FinishSharedStep completes BeginSharedStep, with the same result as Step. If summed is false it
// ignores the contents of grads and orthogonalises all matrices itself. grads must be the same
// memory in every shared step.
func (o *Optimizer) FinishSharedStep(s *ops.Scope, grads torch.Tensor, u Update, summed bool) {
	if s.Err() != nil {
		return
	}
	direction := grads
	if !summed {
		direction = o.muon.orthogonalizeAll(s)
	}
	o.apply(s, direction, u)
}

// writeShare sets out to m.share of the update direction. Share 0 includes the parameters that
// are not orthogonalised.
func (m *muon) writeShare(s *ops.Scope, out torch.Tensor) {
	if m.share.Index == 0 {
		s.CopyInto(out, m.direction)
	} else {
		s.Call("zero_", out)
	}
	for i, owner := range assignBatches(m.batches, m.config.Iterations, m.share.Count) {
		switch b := m.batches[i]; {
		case owner == m.share.Index:
			m.orthogonalize(s, b, out)
		case m.share.Index == 0:
			for _, offset := range b.offsets {
				s.Call("zero_", s.Narrow(out, 0, offset, b.rows*b.columns))
			}
		}
	}
}

// assignBatches returns the share of each batch. It gives the most expensive remaining batch to
// the share with the least work.
func assignBatches(batches []matrixBatch, iterations, shares int) []int {
	order := make([]int, len(batches))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(batches[b].flops(iterations), batches[a].flops(iterations)) })
	owners := make([]int, len(batches))
	work := make([]int64, shares)
	for _, i := range order {
		owners[i] = slices.Index(work, slices.Min(work))
		work[owners[i]] += batches[i].flops(iterations)
	}
	return owners
}

// flops returns the floating-point operations of the batch's matrix products.
func (b matrixBatch) flops(iterations int) int64 {
	m := min(b.rows, b.columns)
	n := max(b.rows, b.columns)
	restarts := int64((iterations + gramIterations - 1) / gramIterations)
	squareProducts := 4*int64(iterations) - 3*restarts
	return int64(len(b.offsets)) * 2 * m * m * (2*restarts*n + squareProducts*m)
}
