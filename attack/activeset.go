package attack

import "mp/ops"

// activeSet tracks the samples of a batch that an attack has not fooled yet.
type activeSet struct {
	full       *batchState   // the whole batch
	active     *batchState   // the samples that are still being attacked; may be full
	activeRows []int         // row of each active sample in full
	x          ownedTensor   // images of the active samples
	result     *resultBuffer // images of finished samples
}

func newActiveSet(s *ops.Scope, full *batchState, rows []int, result *resultBuffer) activeSet {
	return activeSet{full: full, activeRows: rows, active: full.subset(s, rows), result: result}
}

func (st *activeSet) free() {
	st.x.free()
	st.freeSubset(st.active)
}

func (st *activeSet) freeSubset(b *batchState) {
	if b != st.full {
		b.free()
	}
}

// removeFooled stores the images of the finished samples and reduces the active set to the remaining ones.
func (st *activeSet) removeFooled(s *ops.Scope, finished, remaining []int) {
	if len(finished) == 0 || s.Err() != nil {
		return
	}
	st.result.store(s, st.full, gather(st.activeRows, finished), selectRows(s, st.x.tensor, finished))
	st.activeRows = gather(st.activeRows, remaining)
	if len(remaining) == 0 {
		return
	}
	before := st.active
	st.active = before.subset(s, remaining)
	st.freeSubset(before)
	st.x.keepRows(s, remaining)
}
