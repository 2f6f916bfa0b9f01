package method

import (
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/allreduce"
	"mp/ops"
)

// Scalars and tables are means. A shard writes its sums and counts next to its gradients, so the all-reduce adds them
// in an order-independent way, and every worker accumulates the same totals on its device. Per-sample rows are too
// large for that and must be exact, so they stay on the host and workers exchange their bits.

// State holds a method's scalars, per-class tables and per-sample rows. It is part of the training state. Methods
// that take a scope may be used only on its device's thread.
type State struct {
	method  *Method
	classes int

	scalars, tables []*mean
	scalarsLen      int          // the part of a shard's sums that belongs to the scalars, which come first
	sumsLen         int          // of a shard's sums
	epoch           torch.Tensor // float64 [sumsLen]: the sums since the epoch's first step
	interval        torch.Tensor // float64 [scalarsLen]: the sums since the first step of the logging interval

	rows []*sampleRows
}

// mean is a scalar, which has one group of samples, or a table, which has one per class.
type mean struct {
	field
	groups       int
	sums, counts int // offsets of the sums [groups width] and of the counts [groups]

	// Of a table, in float64:
	values  torch.Tensor // [K width]
	samples torch.Tensor // [K 1]: the number of samples behind each row; 0 if it still has its initial value
}

// sampleRows is the per-sample state of one name.
type sampleRows struct {
	field
	values   []float32 // [samples width]
	isStored []byte    // [samples]: 0 or 1
}

// NewState returns the initial state of m for a dataset. The caller must call Free, also if s has failed.
func NewState(s *ops.Scope, m *Method, classes, samples int) *State {
	st := &State{method: m, classes: classes}
	// Each part has blocks of its own, because the elements of a block share an exponent in the all-reduce.
	reserve := func(n int) (offset int) {
		offset = st.sumsLen
		st.sumsLen += (n + allreduce.Block - 1) / allreduce.Block * allreduce.Block
		return offset
	}
	zeros := func(shape ...int64) torch.Tensor { return s.Release(s.Zeros(ops.Float64, shape...)) }
	for _, f := range m.scalars {
		st.scalars = append(st.scalars, &mean{field: f, groups: 1, sums: reserve(1), counts: reserve(1)})
	}
	st.scalarsLen = st.sumsLen
	for _, f := range m.tables {
		st.tables = append(st.tables, &mean{
			field: f, groups: classes, sums: reserve(classes * f.width), counts: reserve(classes),
			values: zeros(int64(classes), int64(f.width)), samples: zeros(int64(classes), 1),
		})
	}
	st.epoch = zeros(int64(st.sumsLen))
	st.interval = zeros(int64(st.scalarsLen))
	for _, f := range m.rows {
		st.rows = append(st.rows, &sampleRows{field: f, values: make([]float32, samples*f.width), isStored: make([]byte, samples)})
	}
	return st
}

// Free releases the state's tensors.
func (st *State) Free() {
	for _, t := range st.tables {
		ops.Free(t.values)
		ops.Free(t.samples)
	}
	ops.Free(st.epoch)
	ops.Free(st.interval)
}

// SumsLen returns the number of elements that a shard adds to the all-reduce, a multiple of allreduce.Block. st may be nil.
func (st *State) SumsLen() int {
	if st == nil {
		return 0
	}
	return st.sumsLen
}

// maxFinite is the magnitude from which a value counts as non-finite, so that float32 sums cannot overflow.
const maxFinite = 1e30

// parts returns the sums [groups width] and counts [groups 1] of m in a tensor of all sums.
func (m *mean) parts(s *ops.Scope, all torch.Tensor) (sums, counts torch.Tensor) {
	groups := int64(m.groups)
	return s.Reshape(s.Narrow(all, 0, int64(m.sums), groups*int64(m.width)), groups, -1), s.Reshape(s.Narrow(all, 0, int64(m.counts), groups), groups, 1)
}

// writeSums writes a shard's sums and counts of values [N ...] into all. members, float64 [N groups], is 1 for each
// sample's group. Samples with a non-finite value are omitted.
func (m *mean) writeSums(s *ops.Scope, all, values, members torch.Tensor) {
	if s.Err() != nil {
		return
	}
	values = s.Reshape(s.To(values, ops.Float64), members.Shape()[0], int64(m.width))
	isFinite := s.Call("all.dim", s.Call("lt.Scalar", s.Abs(values), maxFinite), 1, true)
	byGroup := s.Permute(s.Mul(members, isFinite), 1, 0)
	sums, counts := m.parts(s, all)
	s.CopyInto(sums, s.Call("mm", byGroup, s.Call("nan_to_num", values, 0., 0., 0.)))
	s.CopyInto(counts, s.SumKeep(byGroup, 1))
}

// Step is an update, for State.Accumulate.
type Step struct {
	Sums                        torch.Tensor // [SumsLen], over all shards
	StartsEpoch, StartsInterval bool
	Suppressed                  torch.Tensor // [1]; if it is defined and not 0, the update changes nothing
}

// Accumulate adds an update's sums to those of the epoch and of the logging interval, without synchronizing.
func (st *State) Accumulate(s *ops.Scope, step Step) {
	add := func(total torch.Tensor, length int, restart bool) {
		if length == 0 {
			return
		}
		next := s.To(s.Narrow(step.Sums, 0, 0, int64(length)), ops.Float64)
		if !restart {
			next = s.Add(total, next)
		}
		if ops.Defined(step.Suppressed) {
			next = s.Where(s.Call("ne.Scalar", step.Suppressed, 0), total, next)
		}
		s.CopyInto(total, next)
	}
	add(st.epoch, st.sumsLen, step.StartsEpoch)
	add(st.interval, st.scalarsLen, step.StartsInterval)
}

// EndEpoch replaces the rows of the tables by the epoch's means. A class without samples keeps its row.
func (st *State) EndEpoch(s *ops.Scope) {
	for _, t := range st.tables {
		sums, counts := t.parts(s, st.epoch)
		hasSamples := s.Call("gt.Scalar", counts, 0)
		s.CopyInto(t.values, s.Where(hasSamples, s.Div(sums, counts), t.values))
		s.CopyInto(t.samples, s.Where(hasSamples, counts, t.samples))
	}
}

// readTable returns a table [K ...] in the dtype of initial, which fills the rows that have no mean yet.
func (st *State) readTable(s *ops.Scope, name string, initial torch.Tensor) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	t := st.tables[findField(st.method.tables, name)]
	shape := append([]int64{int64(st.classes)}, t.shape...)
	flatInitial := s.Reshape(s.Call("expand", initial, shape), int64(st.classes), -1)
	return s.Reshape(s.Where(s.Call("gt.Scalar", t.samples, 0), s.To(t.values, initial.Dtype()), flatInitial), shape...)
}

// Scalars synchronizes, and returns the means of the logged values over the epoch or else the logging interval. A mean
// without finite values is NaN. The result is nil if the method logs nothing.
func (st *State) Scalars(s *ops.Scope, ofEpoch bool) map[string]float64 {
	if len(st.scalars) == 0 {
		return nil
	}
	all := st.interval
	if ofEpoch {
		all = s.Narrow(st.epoch, 0, 0, int64(st.scalarsLen))
	}
	sums := ops.Values[float64](s, all)
	if s.Err() != nil {
		return nil
	}
	means := map[string]float64{}
	for _, m := range st.scalars {
		means[m.name] = sums[m.sums] / sums[m.counts]
	}
	return means
}

// ReadRows returns the rows [N RowWidth] of the samples with the given IDs, with NaN for those that were never stored.
func (st *State) ReadRows(ids []int32) []float32 {
	out := make([]float32, 0, len(ids)*st.method.RowWidth())
	for _, id := range ids {
		for _, r := range st.rows {
			if r.isStored[id] != 0 {
				out = append(out, r.values[int(id)*r.width:][:r.width]...)
				continue
			}
			for range r.width {
				out = append(out, float32(math.NaN()))
			}
		}
	}
	return out
}

// StoreRows replaces the rows of the samples with the given IDs by rows [N RowWidth]. It skips a row with a non-finite
// value. Of a repeated ID, the last row remains.
func (st *State) StoreRows(ids []int32, rows []float32) {
	isNonFinite := func(v float32) bool { return v-v != 0 }
	for _, id := range ids {
		for _, r := range st.rows {
			row := rows[:r.width]
			rows = rows[r.width:]
			if !slices.ContainsFunc(row, isNonFinite) {
				copy(r.values[int(id)*r.width:], row)
				r.isStored[id] = 1
			}
		}
	}
}
