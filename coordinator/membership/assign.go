package membership

import (
	"container/heap"
	"slices"
)

// assignee is a worker's input to assignShards, and its result.
type assignee struct {
	eligible     bool     // it may be given shards
	shardSeconds float64  // time per shard; must be positive
	previous     []uint32 // its current shards, ascending and disjoint from those of others
	assigned     []uint32 // the result, ascending
}

// assignShards gives every shard to an eligible assignee. The numbers of shards minimize the
// makespan, the time at which the last assignee finishes, and each assignee keeps as many of its
// previous shards as its number allows. At least one assignee must be eligible.
func assignShards(shards int, assignees []assignee) {
	count := countShards(shards, assignees)
	owned := make([]bool, shards)
	for i := range assignees {
		a := &assignees[i]
		keep := min(count[i], len(a.previous))
		a.assigned = slices.Clone(a.previous[:keep])
		for _, s := range a.assigned {
			owned[s] = true
		}
	}

	next := 0
	for i := range assignees {
		a := &assignees[i]
		for len(a.assigned) < count[i] {
			for owned[next] {
				next++
			}
			owned[next] = true
			a.assigned = append(a.assigned, uint32(next))
		}
		slices.Sort(a.assigned)
	}
}

// countShards returns the number of shards for each assignee. It greedily gives each shard to the
// assignee that would finish it first, which minimizes the makespan because all shards are equal.
// Ties go to an assignee that has fewer shards so far than it had before, then to the lower rank.
func countShards(shards int, assignees []assignee) []int {
	q := &finishTimeHeap{assignees: assignees, count: make([]int, len(assignees))}
	for i := range assignees {
		if assignees[i].eligible {
			q.order = append(q.order, i)
		}
	}
	if len(q.order) == 0 {
		panic("membership: no workers to assign shards to")
	}
	heap.Init(q)
	for range shards {
		q.count[q.order[0]]++
		heap.Fix(q, 0)
	}
	return q.count
}

// finishTimeHeap is a min-heap of assignees, ordered by the time at which they would finish one
// more shard.
type finishTimeHeap struct {
	assignees []assignee
	count     []int // shards so far, by assignee
	order     []int // the heap: indices into assignees
}

func (q *finishTimeHeap) Len() int      { return len(q.order) }
func (q *finishTimeHeap) Swap(i, j int) { q.order[i], q.order[j] = q.order[j], q.order[i] }
func (q *finishTimeHeap) Push(any)      { panic("membership: assignee added during shard assignment") }
func (q *finishTimeHeap) Pop() any      { panic("membership: assignee removed during shard assignment") }

func (q *finishTimeHeap) Less(i, j int) bool {
	a, b := q.order[i], q.order[j]
	if x, y := q.nextFinishTime(a), q.nextFinishTime(b); x != y {
		return x < y
	}
	aKeepsShard := len(q.assignees[a].previous) > q.count[a]
	bKeepsShard := len(q.assignees[b].previous) > q.count[b]
	if aKeepsShard != bKeepsShard {
		return aKeepsShard
	}
	return a < b
}

func (q *finishTimeHeap) nextFinishTime(i int) float64 {
	return float64(q.count[i]+1) * q.assignees[i].shardSeconds
}

// makespan returns the time at which the last assignee finishes if each has count(assignee) shards.
func makespan(assignees []assignee, count func(*assignee) int) float64 {
	latest := 0.0
	for i := range assignees {
		latest = max(latest, float64(count(&assignees[i]))*assignees[i].shardSeconds)
	}
	return latest
}
