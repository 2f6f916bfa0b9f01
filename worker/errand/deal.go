package errand

import "slices"

// deal has the state of each part that decides who computes it. It is pure.
type deal []struct {
	done    bool
	holders int
	failed  []uint64 // workers
}

// next returns a part for an idle worker: the first that no worker has, or else a second copy of one whose worker may be slow. Both
// copies give the same bits.
func (d deal) next() (part int, ok bool) {
	for holders := range 2 {
		for i := range d {
			if !d[i].done && d[i].holders == holders {
				d[i].holders++
				return i, true
			}
		}
	}
	return 0, false
}

// finish records a result, and reports whether it is the part's first.
func (d deal) finish(part int) (first bool) {
	first, d[part].done = !d[part].done, true
	return first
}

// release takes a part back, and returns how many workers have failed on it.
func (d deal) release(part int, worker uint64, failed bool) int {
	p := &d[part]
	if p.holders--; failed && !p.done && !slices.Contains(p.failed, worker) {
		p.failed = append(p.failed, worker)
	}
	return len(p.failed)
}
