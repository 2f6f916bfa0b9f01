package membership

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// partTracker assigns the parts of an attack job to its workers. Parts are numbered from 1; part 0
// holds the models. The client, the process that submitted the job, uploads their inputs and
// downloads their results. The tracker is not replicated: a new leader learns from the client which
// parts are done, and from the workers which ones they are computing.
type partTracker struct {
	total       uint64
	done        uint64                    // the client has the results of all parts up to this one
	state       map[uint64]*part          // of part 0, and of the parts after done that are in progress
	assignments map[uint64]partAssignment // by worker
	excluded    []uint64                  // workers that failed or stalled on this job
	failures    []string                  // the workers' latest error messages
}

// part is the progress of one part.
type part struct {
	stored     bool     // the leader has its input
	computed   bool     // the leader has its result
	downloaded bool     // the client has its result
	failedOn   []uint64 // workers
}

// partAssignment is the part that a worker is computing.
type partAssignment struct {
	part  uint64
	name  string // of the worker
	since time.Duration
}

const (
	maxPartFailures = 3  // the job fails once a part has failed on this many workers
	partsAhead      = 3  // inputs per worker that the leader prefetches from the client
	maxFailureTexts = 16 // failure messages that are kept for the client

	// KeepPart, in place of a part number in a need, tells a worker that has not reported to this
	// leader yet to continue its current part.
	KeepPart = -1
)

func newPartTracker(total uint64) partTracker {
	return partTracker{total: total, state: map[uint64]*part{}, assignments: map[uint64]partAssignment{}}
}

// get returns the state of part n, creating it if necessary. A part that is done or out of range
// gets a temporary, finished state.
func (pt *partTracker) get(n uint64) *part {
	isDone := n != 0 && n <= pt.done
	if isDone || n > pt.total {
		return &part{computed: true, downloaded: true}
	}
	if pt.state[n] == nil {
		pt.state[n] = &part{}
	}
	return pt.state[n]
}

// unfinished returns the first limit parts without a result, and whether there are more.
func (pt *partTracker) unfinished(limit int) (parts []uint64, more bool) {
	for n := pt.done + 1; n <= pt.total; n++ {
		if pt.get(n).computed {
			continue
		}
		if len(parts) == limit {
			return parts, true
		}
		parts = append(parts, n)
	}
	return parts, false
}

// markDownloaded records that the client has the results up to done and those in have. It returns
// the parts whose files are no longer needed. Requests may arrive out of order.
func (pt *partTracker) markDownloaded(done uint64, have []uint64) (downloaded []uint64) {
	for _, n := range have {
		pt.get(n)
	}
	for n, p := range pt.state {
		clientHasResult := n <= done || slices.Contains(have, n)
		if n == 0 || !clientHasResult {
			continue
		}
		if !p.downloaded {
			p.computed = true
			p.downloaded = true
			downloaded = append(downloaded, n)
		}
		if n <= done {
			delete(pt.state, n)
		}
	}
	pt.done = max(pt.done, min(done, pt.total))
	return downloaded
}

// assign gives each of workers that is idle the first unassigned part, once its input and the
// models are uploaded. When none is left, it duplicates a part whose worker may be a straggler;
// both give identical results.
func (pt *partTracker) assign(now time.Duration, workers []*peer) {
	maps.DeleteFunc(pt.assignments, func(_ uint64, a partAssignment) bool { return pt.get(a.part).computed })
	assignedCount := map[uint64]int{}
	for _, a := range pt.assignments {
		assignedCount[a.part]++
	}
	unfinished, more := pt.unfinished(partsAhead * len(workers))
	for _, p := range workers {
		// Without hasStatus, the worker has not reported to this leader yet, and may still have a
		// part.
		if _, busy := pt.assignments[p.worker.ID]; busy || !p.hasStatus || !pt.get(0).stored {
			continue
		}
		i := slices.IndexFunc(unfinished, func(n uint64) bool { return assignedCount[n] == 0 })
		if i < 0 && !more {
			i = slices.IndexFunc(unfinished, func(n uint64) bool { return assignedCount[n] == 1 })
		}
		if i >= 0 && pt.get(unfinished[i]).stored {
			pt.assignments[p.worker.ID] = partAssignment{part: unfinished[i], name: p.worker.shortName(), since: now}
			assignedCount[unfinished[i]]++
		}
	}
}

// recordFailure unassigns a worker's part. It returns a reason if the job must fail, or "".
func (pt *partTracker) recordFailure(worker uint64, text string) (reason string) {
	a := pt.assignments[worker]
	delete(pt.assignments, worker)
	text = a.name + ": " + truncate(text, maxText/4)
	pt.failures = append(pt.failures[max(0, len(pt.failures)+1-maxFailureTexts):], text)
	if p := pt.get(a.part); !p.computed && !slices.Contains(p.failedOn, worker) {
		p.failedOn = append(p.failedOn, worker)
		if len(p.failedOn) >= maxPartFailures {
			return fmt.Sprintf("part %d of %d failed on %d workers, last on %s", a.part, pt.total, len(p.failedOn), text)
		}
	}
	return ""
}
