package attack

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// ownedTensor holds a tensor that is carried from step to step. The tensor outlives the scope that
// created it, until it is replaced or freed.
type ownedTensor struct{ tensor torch.Tensor }

// set frees the held tensor and holds t instead. It takes ownership of t if s owns it, and
// otherwise shares it. In the first case t must not be used after the next set.
func (h *ownedTensor) set(s *ops.Scope, t torch.Tensor) {
	var next torch.Tensor
	if s.Err() == nil {
		next = s.Release(t)
	}
	ops.Free(h.tensor)
	h.tensor = next
}

// setWhere replaces the elements that mask selects, or all elements if mask is undefined.
func (h *ownedTensor) setWhere(s *ops.Scope, mask, t torch.Tensor) {
	if ops.Defined(mask) {
		t = s.Where(mask, t, h.tensor)
	}
	h.set(s, t)
}

// keepRows discards all but the samples with the given indices.
func (h *ownedTensor) keepRows(s *ops.Scope, rows []int) {
	if ops.Defined(h.tensor) {
		h.set(s, selectRows(s, h.tensor, rows))
	}
}

func (h *ownedTensor) free() {
	ops.Free(h.tensor)
	h.tensor = torch.Tensor{}
}

// resultBuffer collects the resulting image of each sample of a batch. Samples that are never stored
// keep their clean image.
type resultBuffer struct{ ownedTensor }

// store sets x as the resulting images of the samples of bs whose indices are rows.
func (buf *resultBuffer) store(s *ops.Scope, bs *batchState, rows []int, x torch.Tensor) {
	if len(rows) == 0 || s.Err() != nil {
		return
	}
	if len(rows) == len(bs.labels) && !ops.Defined(buf.tensor) {
		buf.set(s, x) // rows is sorted
		return
	}
	if !ops.Defined(buf.tensor) {
		buf.set(s, cloneTensor(s, bs.x))
	}
	s.PutRows(buf.tensor, indexTensor(s, rows), x)
}

// release returns the resulting images and transfers their ownership to s.
func (buf *resultBuffer) release(s *ops.Scope, bs *batchState) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	if !ops.Defined(buf.tensor) {
		return cloneTensor(s, bs.x)
	}
	t := buf.tensor
	buf.tensor = torch.Tensor{}
	return s.Adopt(t)
}
