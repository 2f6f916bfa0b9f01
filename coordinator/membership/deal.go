package membership

import (
	"container/heap"
	"slices"
)

// assignee is a worker to whom shards are dealt.
type assignee struct {
	may     bool     // it can compute
	seconds float64  // it takes for one shard, more than 0
	had     []uint32 // ascending, nobody else's
	gets    []uint32 // ascending
}

// dealShards gives every shard to somebody who may compute: so many to each that the slowest is done as early as can be,
// and, given how many, each keeps as many of its own as it can. At least one assignee may compute.
func dealShards(shards int, assignees []assignee) {
	count := countShards(shards, assignees)
	owned := make([]bool, shards)
	for i := range assignees {
		h := &assignees[i]
		keep := min(count[i], len(h.had))
		h.gets = slices.Clone(h.had[:keep])
		for _, s := range h.gets {
			owned[s] = true
		}
	}
	next := 0
	for i := range assignees {
		h := &assignees[i]
		for len(h.gets) < count[i] {
			for owned[next] {
				next++
			}
			owned[next] = true
			h.gets = append(h.gets, uint32(next))
		}
		slices.Sort(h.gets)
	}
}

// countShards says how many each gets. Handing one shard after another to whoever would be done with it first makes the
// latest end as early as possible, because all shards are equal. Of two who would be done at the same time it is the one who
// had more than it has got so far, else the lower rank.
func countShards(shards int, assignees []assignee) []int {
	q := &queue{assignees: assignees, count: make([]int, len(assignees))}
	for i := range assignees {
		if assignees[i].may {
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

// queue orders assignees by when they would be done with one more shard.
type queue struct {
	assignees []assignee
	count     []int
	order     []int
}

func (q *queue) Len() int      { return len(q.order) }
func (q *queue) Swap(i, j int) { q.order[i], q.order[j] = q.order[j], q.order[i] }
func (q *queue) Push(any)      { panic("membership: assignee added during shard assignment") }
func (q *queue) Pop() any      { panic("membership: assignee removed during shard assignment") }

func (q *queue) Less(i, j int) bool {
	a, b := q.order[i], q.order[j]
	if x, y := q.done(a), q.done(b); x != y {
		return x < y
	}
	if x, y := len(q.assignees[a].had) > q.count[a], len(q.assignees[b].had) > q.count[b]; x != y {
		return x
	}
	return a < b
}

func (q *queue) done(i int) float64 { return float64(q.count[i]+1) * q.assignees[i].seconds }

// slowestTime is when the last of them is done, each with as many shards as of returns.
func slowestTime(assignees []assignee, of func(h *assignee) int) float64 {
	latest := 0.0
	for i := range assignees {
		latest = max(latest, float64(of(&assignees[i]))*assignees[i].seconds)
	}
	return latest
}
