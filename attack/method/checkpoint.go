package method

import (
	"bytes"
	"encoding/binary"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
	"mp/run/checkpoint"
)

// entry is one tensor of the state in a checkpoint. Its name is method.KIND.NAME, followed by .PART unless it is the
// table or the rows themselves.
type entry struct {
	checkpoint.Tensor              // Data aliases the state if that is on the host
	device            torch.Tensor // otherwise a float64 view of it
}

// entries returns the state's tensors, grouped by scalar, table and name of rows.
func (st *State) entries(s *ops.Scope) (groups [][]entry) {
	onDevice := func(name string, t torch.Tensor, shape ...int64) entry {
		return entry{checkpoint.Tensor{Name: name, DType: checkpoint.F64, Shape: shape}, t}
	}
	for _, m := range st.scalars {
		name := "method.scalar." + m.name
		epochSum, epochCount := m.parts(s, st.epoch)
		sum, count := m.parts(s, st.interval)
		groups = append(groups, []entry{
			onDevice(name+".epoch_sum", epochSum, 1), onDevice(name+".epoch_count", epochCount, 1),
			onDevice(name+".interval_sum", sum, 1), onDevice(name+".interval_count", count, 1),
		})
	}
	for _, m := range st.tables {
		name := "method.table." + m.name
		shape := append([]int64{int64(st.classes)}, m.shape...)
		sums, counts := m.parts(s, st.epoch)
		groups = append(groups, []entry{
			onDevice(name, m.values, shape...), onDevice(name+".count", m.samples, shape[0]),
			onDevice(name+".epoch_sum", sums, shape...), onDevice(name+".epoch_count", counts, shape[0]),
		})
	}
	for _, r := range st.rows {
		name := "method.rows." + r.name
		shape := append([]int64{int64(len(r.isStored))}, r.shape...)
		groups = append(groups, []entry{
			{Tensor: checkpoint.Tensor{Name: name, DType: checkpoint.F32, Shape: shape, Data: ops.BytesOf(r.values)}},
			{Tensor: checkpoint.Tensor{Name: name + ".stored", DType: checkpoint.U8, Shape: shape[:1], Data: r.isStored}},
		})
	}
	return groups
}

// Tensors synchronizes, and returns a copy of the state for a checkpoint. Large rows go to the spool.
func (st *State) Tensors(s *ops.Scope, spool checkpoint.Spool) (tensors []checkpoint.Tensor) {
	for _, e := range slices.Concat(st.entries(s)...) {
		if e.DType == checkpoint.F64 {
			e.Data = ops.BytesOf(ops.Values[float64](s, e.device))
			tensors = append(tensors, e.Tensor)
		} else {
			tensors = append(tensors, spool.Copy([]checkpoint.Tensor{e.Tensor})...)
		}
	}
	return tensors
}

// Restore loads the result of Tensors, and ignores other tensors. A scalar, table or name of rows that is missing or has
// another shape returns to its initial state. The result names the tables and rows among them.
func (st *State) Restore(s *ops.Scope, tensors []checkpoint.Tensor) (reset []string) {
	for i, group := range st.entries(s) {
		isMissing := slices.ContainsFunc(group, func(e entry) bool {
			t, ok := checkpoint.Find(tensors, e.Name)
			return !ok || t.DType != e.DType || !slices.Equal(t.Shape, e.Shape)
		})
		if isMissing && i >= len(st.scalars) {
			reset = append(reset, group[0].Name)
		}
		for _, e := range group {
			saved, _ := checkpoint.Find(tensors, e.Name)
			if isMissing {
				saved.Data = nil
			}
			e.load(s, saved.Data)
		}
	}
	return reset
}

// load overwrites the entry with data, or with zeros if data is nil.
func (e entry) load(s *ops.Scope, data []byte) {
	switch {
	case s.Err() != nil:
	case e.DType == checkpoint.F64:
		values := make([]float64, ops.Numel(e.Shape))
		if data != nil {
			s.Fail(binary.Read(bytes.NewReader(data), binary.LittleEndian, values))
		}
		s.CopyInto(e.device, ops.From(s, values, e.device.Shape()...))
	case data == nil:
		clear(e.Data)
	default:
		copy(e.Data, data)
	}
}
