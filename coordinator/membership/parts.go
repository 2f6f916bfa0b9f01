package membership

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// parts decides which of an attack job's workers computes which part. It is soft state: a new leader learns from the client which parts are
// done, and from the workers which ones they are computing.
type parts struct {
	total    uint64
	done     uint64           // the client has the results up to this part
	state    map[uint64]*part // of later parts that anything is known of, and of 0, the networks
	holding  map[uint64]hold  // by worker
	unfit    []uint64         // workers
	failures []string
}

type part struct {
	stored, computed, taken bool     // the leader has its input; or its result; the client has that
	failed                  []uint64 // workers
}

type hold struct {
	part  uint64
	name  string // of the worker
	since time.Duration
}

const (
	maxPartFailures = 3  // workers that may fail on one part before the job does
	partsAhead      = 3  // inputs per worker on the leader, so that no worker waits for the client
	maxFailureTexts = 16 // that are kept for the client

	// KeepPart is the Need.Part of a worker that has not reported to this leader yet.
	KeepPart = -1
)

func newParts(total uint64) parts {
	return parts{total: total, state: map[uint64]*part{}, holding: map[uint64]hold{}}
}

func (d *parts) at(n uint64) *part {
	if n > d.total || n != 0 && n <= d.done {
		return &part{computed: true, taken: true}
	}
	if d.state[n] == nil {
		d.state[n] = &part{}
	}
	return d.state[n]
}

// open returns the first parts without a result, and whether there are more.
func (d *parts) open(most int) (all []uint64, more bool) {
	for n := d.done + 1; n <= d.total; n++ {
		if d.at(n).computed {
			continue
		}
		if len(all) == most {
			return all, true
		}
		all = append(all, n)
	}
	return all, false
}

// take records which results the client has, and returns the parts whose files are no longer needed. Requests may arrive out of order.
func (d *parts) take(done uint64, have []uint64) (taken []uint64) {
	for _, n := range have {
		d.at(n)
	}
	for n, p := range d.state {
		if n == 0 || n > done && !slices.Contains(have, n) {
			continue
		}
		if !p.taken {
			p.computed, p.taken, taken = true, true, append(taken, n)
		}
		if n <= done {
			delete(d.state, n)
		}
	}
	d.done = max(d.done, min(done, d.total))
	return taken
}

// assign gives parts to the idle ones of a job's workers: the first that no worker has or, at the end, a second copy of one whose worker
// may be slow. Both copies give the same bits.
func (d *parts) assign(now time.Duration, workers []*peer) {
	maps.DeleteFunc(d.holding, func(_ uint64, h hold) bool { return d.at(h.part).computed })
	holders := map[uint64]int{}
	for _, h := range d.holding {
		holders[h.part]++
	}
	open, more := d.open(partsAhead * len(workers))
	for _, p := range workers {
		if _, busy := d.holding[p.w.ID]; busy || !p.spoke || !d.at(0).stored {
			continue
		}
		i := slices.IndexFunc(open, func(n uint64) bool { return holders[n] == 0 })
		if i < 0 && !more {
			i = slices.IndexFunc(open, func(n uint64) bool { return holders[n] == 1 })
		}
		if i >= 0 && d.at(open[i]).stored {
			d.holding[p.w.ID] = hold{open[i], p.w.short(), now}
			holders[open[i]]++
		}
	}
}

// fail takes a worker's part back, and returns why the job must fail, if it must.
func (d *parts) fail(worker uint64, why string) (reason string) {
	h := d.holding[worker]
	delete(d.holding, worker)
	why = h.name + ": " + clip(why, maxText/4)
	d.failures = append(d.failures[max(0, len(d.failures)+1-maxFailureTexts):], why)
	if p := d.at(h.part); !p.computed && !slices.Contains(p.failed, worker) {
		if p.failed = append(p.failed, worker); len(p.failed) >= maxPartFailures {
			return fmt.Sprintf("part %d of %d failed on %d workers, last on %s", h.part, d.total, len(p.failed), why)
		}
	}
	return ""
}
