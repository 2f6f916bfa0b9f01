package membership

import "slices"

// fitness is how well a worker suits a job. The values are ordered from worst to best.
type fitness uint8

const (
	fitNone         fitness = iota // it cannot work on the job
	fitEventually                  // its device matches, but it is downloading the dataset or has not been sent the job's need
	fitLastResort                  // it is quarantined for repeated failures or on standby, so it is used only to reach the minimum
	fitPending                     // it has not replied to the job's need yet
	fitAfterRestart                // it must restart with another arithmetic
	fitReady
)

// demand is the allocator's input for one job. Workers are identified by index.
type demand struct {
	priority int32
	running  bool     // otherwise it is queued, and gets at least min workers or none
	min      int      // number of workers below which it cannot run
	want     int      // number of workers up to which the job gets faster
	max      int      // limit that includes hot spares: members without shards, ready to replace a lost one
	owned    []int    // workers that it has now; the last ones are given up first
	choices  []choice // at least one, best first
}

// choice is one arithmetic that a job could use.
type choice struct {
	gpu  bool      // its workers have GPUs
	fits []fitness // by worker
}

// countCapable returns the number of workers that could serve the choice if no other job had them.
func (o *choice) countCapable() (n int) {
	for _, f := range o.fits {
		if f != fitNone {
			n++
		}
	}
	return n
}

// grant is the allocator's result for one demand.
type grant struct {
	choice  int // index into demand.choices
	workers []int
}

const unassigned = -1

// allocation is the state of one call of allocate.
type allocation struct {
	demands  []demand
	grants   []grant
	owner    []int  // by worker: the index of a demand, or unassigned
	reserved []bool // by worker: free, but an earlier job of the current priority waits for it
}

// allocate divides the given number of workers among demands, which must be sorted by descending
// priority and then by submission. It is a pure function.
//
// A job keeps its workers unless one of higher priority wants them. Within a priority, free workers go
// first to running jobs below their minimum, then to each job in turn. The remaining workers go to
// running jobs, up to their maximum, as hot spares: members without shards, ready to replace a lost
// one.
func allocate(workers int, demands []demand) []grant {
	a := allocation{
		demands:  demands,
		grants:   make([]grant, len(demands)),
		owner:    slices.Repeat([]int{unassigned}, workers),
		reserved: make([]bool, workers),
	}
	for i, d := range demands {
		a.assign(i, d.owned[:min(len(d.owned), d.want)])
	}

	for first, end := 0, 0; first < len(demands); first = end {
		for end < len(demands) && demands[end].priority == demands[first].priority {
			end++
		}
		clear(a.reserved)
		for i := first; i < end; i++ {
			if demands[i].running {
				a.fill(i, demands[i].min)
			}
		}
		for i := first; i < end; i++ {
			a.fill(i, demands[i].want)
		}
	}

	for i, d := range demands {
		for _, w := range d.owned {
			a.addSpare(i, w)
		}
	}
	for i, d := range demands {
		for w, f := range d.choices[a.grants[i].choice].fits {
			isUsable := f == fitReady || f == fitLastResort
			if d.running && isUsable {
				a.addSpare(i, w)
			}
		}
	}
	return a.grants
}

// addSpare grants worker w to demand i if the worker is free and the demand is below its maximum.
func (a *allocation) addSpare(i, w int) {
	if a.owner[w] == unassigned && len(a.grants[i].workers) < a.demands[i].max {
		a.assign(i, []int{w})
	}
}

// assign grants workers to demand i, taking them from their current owners.
func (a *allocation) assign(i int, workers []int) {
	for _, w := range workers {
		if from := a.owner[w]; from != unassigned {
			a.grants[from].workers = slices.DeleteFunc(a.grants[from].workers, func(x int) bool { return x == w })
		}
		a.owner[w] = i
	}
	a.grants[i].workers = append(a.grants[i].workers, workers...)
}

// fill selects the best choice for demand i, and grants it workers until it has up to n. If the demand
// would stay below its minimum, a running job gets only free workers and a queued one gets none.
//
// Choices are compared by these criteria, in order: the minimum is reached now; enough capable workers
// exist to reach it later; the workers have GPUs; more workers are picked now; more are capable, up to
// want; fewer are preempted.
func (a *allocation) fill(i, n int) {
	d := &a.demands[i]
	g := &a.grants[i]
	chosen := g.choice
	var best, bestScore []int
	for k := range d.choices {
		if len(g.workers) > 0 && k != chosen { // the workers of different choices must not be mixed
			continue
		}
		o := &d.choices[k]
		picked, preempted := a.pickWorkers(i, o, n-len(g.workers))
		capable := o.countCapable()
		score := []int{
			boolToInt(len(g.workers)+len(picked) >= d.min), boolToInt(capable >= d.min), boolToInt(o.gpu),
			len(picked), min(capable, d.want), -preempted,
		}
		if slices.Compare(score, bestScore) > 0 {
			g.choice = k
			best = picked
			bestScore = score
		}
	}

	switch o := &d.choices[g.choice]; {
	case len(g.workers)+len(best) >= d.min:
		a.assign(i, best)
	case d.running: // it cannot reach its minimum, so it takes free workers but preempts none
		a.assign(i, slices.DeleteFunc(best, func(w int) bool { return a.owner[w] != unassigned }))
	case o.countCapable() >= d.min: // reserve its workers, or smaller jobs could starve it
		for w, f := range o.fits {
			a.reserved[w] = a.reserved[w] || f != fitNone
		}
	}
}

// pickWorkers chooses up to n more workers for demand i, and counts those that it preempts. It prefers
// free workers, then those of lower priorities, then, only to reach the minimum, those in quarantine
// or on standby (fitLastResort).
func (a *allocation) pickWorkers(i int, o *choice, n int) (picked []int, preempted int) {
	d := &a.demands[i]
	allowed := func(w int) bool { return d.running || !a.reserved[w] }
	pickFree := func(f fitness, limit int) {
		for w := 0; w < len(o.fits) && len(picked) < limit; w++ {
			if o.fits[w] == f && a.owner[w] == unassigned && allowed(w) {
				picked = append(picked, w)
			}
		}
	}
	pickFree(fitReady, n)
	pickFree(fitAfterRestart, n)
	pickFree(fitPending, n)

	takenFrom := map[int]int{} // by demand
	isTaken := map[int]bool{}  // by worker
	// The first pass leaves each lower-priority job its minimum. Only the second (displace) takes a
	// job below its minimum, so that it must stop.
	for _, displace := range []bool{false, true} {
		for victim := len(a.demands) - 1; victim > i && a.demands[victim].priority < d.priority && len(picked) < n; victim-- {
			workers := a.grants[victim].workers
			for _, w := range slices.Backward(workers) {
				usable := o.fits[w] >= fitAfterRestart && !isTaken[w] && allowed(w)
				canSpare := displace || len(workers)-takenFrom[victim] > a.demands[victim].min
				if len(picked) < n && usable && canSpare {
					picked = append(picked, w)
					isTaken[w] = true
					takenFrom[victim]++
				}
			}
		}
	}
	pickFree(fitLastResort, min(n, d.min-len(a.grants[i].workers)))
	return picked, len(isTaken)
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
