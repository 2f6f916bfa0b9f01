package membership

import "slices"

// borrower is an attack job's input to lend. An attack has no training state, so it can use any
// worker immediately.
type borrower struct {
	want       int   // maximum number of workers
	candidates []int // suitable workers, starting with those that it has now
}

// maxAttacks limits the attack jobs that share a worker, because each keeps its models in device
// memory.
const maxAttacks = 2

// lend gives workers to attack jobs. For each training job, demands has its priority and the minimum
// and useful (want) numbers of workers, and grants the workers that it was allocated. lend removes the
// borrowed ones from grants and returns the workers of each attack, as indices below workers. It is
// deterministic.
//
// A job's priority is raised if it is above 0, and unassigned (-1) marks a worker that no running job
// has.
//
// The attacks divide the free workers and up to half of each running job's. A job keeps its minimum
// and its first worker, which has its training state. A job of raised priority lends only to an
// attack that would otherwise have no worker. An attack that still gets none shares workers with
// other jobs, which alternate between them.
func lend(workers int, demands []demand, grants []grant, attacks []borrower) [][]int {
	owner := slices.Repeat([]int{unassigned}, workers) // by worker: its running job
	attackCount := make([]int, workers)                // by worker: number of attacks
	keep := make([]int, len(demands))                  // by job: workers that it does not lend
	lent := make([][]int, len(attacks))
	for i, d := range demands {
		keep[i] = max(1, d.min, (min(len(grants[i].workers), d.want)+1)/2)
		if d.running {
			for _, w := range grants[i].workers {
				owner[w] = i
			}
		}
	}

	take := func(a, w int) {
		lent[a] = append(lent[a], w)
		attackCount[w]++
	}
	isFree := func(w int) bool { return owner[w] == unassigned && attackCount[w] == 0 }
	canBorrow := func(a, w int) bool {
		i := owner[w]
		if len(grants[i].workers) <= keep[i] || grants[i].workers[0] == w {
			return false
		}
		if demands[i].priority <= 0 {
			return true
		}
		return len(lent[a]) == 0 && !slices.ContainsFunc(attacks[a].candidates, isFree)
	}

	// Round-robin: each attack takes one worker per round.
	next := make([]int, len(attacks)) // by attack: index of its next candidate
	for progressed := true; progressed; {
		progressed = false
		for a, b := range attacks {
			for had := len(lent[a]); had == len(lent[a]) && had < b.want && next[a] < len(b.candidates); next[a]++ {
				w := b.candidates[next[a]]
				if i := owner[w]; i != unassigned {
					if !canBorrow(a, w) {
						continue
					}
					grants[i].workers = slices.DeleteFunc(grants[i].workers, func(x int) bool { return x == w })
					owner[w] = unassigned
				}
				if attackCount[w] == 0 {
					take(a, w)
					progressed = true
				}
			}
		}
	}

	// One shared worker slows its entire ring, so an attack that has to share uses the job's other workers too.
	for a, b := range attacks {
		if len(lent[a]) > 0 {
			continue
		}
		for _, w := range b.candidates {
			if attackCount[w] >= maxAttacks || len(lent[a]) >= b.want {
				continue
			}
			isFirst := len(lent[a]) == 0
			hasSameJob := !isFirst && owner[w] != unassigned && owner[w] == owner[lent[a][0]]
			if isFirst || hasSameJob {
				take(a, w)
			}
		}
	}
	return lent
}
