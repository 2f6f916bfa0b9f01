package allreduce

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
)

// Splitter is a Group whose members can also connect to others than their neighbours. Those
// connections close with the Group. ctx applies only to forming them, and an error in that leaves
// the Group usable. The methods may run concurrently with each other and with collectives.
type Splitter interface {
	Group
	// FormSubring blocks until the members with the given ranks, which include the caller, have
	// formed a group of their own. A name can be used once. The subring's errors do not break the Group.
	FormSubring(ctx context.Context, name string, ranks []int) (Streamer, error)
	// FormVoter connects to the VotePartners. All members must call it, once.
	FormVoter(ctx context.Context) (Voter, error)
}

// Machine is a member's handle on the collectives within its machine, for one sum. One goroutine
// calls the methods, in this order for each bucket. A part has Hierarchy.PartBlocks blocks. The caller
// overwrites it with the result over all machines before the next call for that bucket.
type Machine interface {
	// ScatterExponents waits for a bucket's gradients, and returns this member's part of the machine's largest exponents.
	ScatterExponents(bucket int) ([]byte, error)
	// ScatterIntegers all-gathers the exponents, and returns this member's part of the machine's quantized sum.
	ScatterIntegers(bucket int) ([]int32, error)
	// Gather starts to all-gather the integers and to convert them to floats.
	Gather(bucket int) error
}

// Hierarchy is one member's plan for a hierarchical all-reduce. The vector is split into equal
// buckets, and each machine splits a bucket into one part per member.
type Hierarchy struct {
	LocalRanks   []int // the members on this machine, ascending
	Buckets      int
	BucketBlocks int    // blocks per bucket; the last bucket is padded
	PartBlocks   int    // blocks per part on this machine; the last parts are padded
	Lanes        []Lane // cover this member's part, except for its padding

	partStart int // first block of this member's part in a bucket
}

// RanksByMachine groups ranks by the name of their machine. An empty name denotes a separate machine.
func RanksByMachine(names []string) (machines [][]int) {
	index := map[string]int{}
	for rank, name := range names {
		if _, known := index[name]; !known || name == "" {
			index[name] = len(machines)
			machines = append(machines, nil)
		}
		machines[index[name]] = append(machines[index[name]], rank)
	}
	return machines
}

// A bucket costs two host synchronizations and four collectives, and the last overlaps no computation.
const (
	maxHierarchyBuckets = 8
	hierarchyBucket     = 1 << 18 // elements that justify another bucket
)

// NewHierarchy returns a member's plan for vectors of a positive length. machines is from RanksByMachine.
func NewHierarchy(machines [][]int, rank, length int) *Hierarchy {
	h := &Hierarchy{Buckets: min(maxHierarchyBuckets, ceilDiv(length, hierarchyBucket))}
	h.LocalRanks = machines[slices.IndexFunc(machines, func(ranks []int) bool { return slices.Contains(ranks, rank) })]
	h.BucketBlocks = ceilDiv(numBlocks(length), h.Buckets)
	h.PartBlocks = ceilDiv(h.BucketBlocks, len(h.LocalRanks))
	start := slices.Index(h.LocalRanks, rank) * h.PartBlocks
	h.partStart = start
	end := min(start+h.PartBlocks, h.BucketBlocks)
	for lo := start; lo < end; {
		hi := end
		var owners []int
		for _, ranks := range machines {
			part := ceilDiv(h.BucketBlocks, len(ranks))
			owners = append(owners, ranks[lo/part])
			hi = min(hi, (lo/part+1)*part)
		}
		h.Lanes = append(h.Lanes, Lane{Name: fmt.Sprint("lane ", lo), Lo: lo - start, Hi: hi - start, Ranks: owners})
		lo = hi
	}
	return h
}

func ceilDiv(a, b int) int { return (a + b - 1) / b }

// Connect forms the rings of the lanes. They close with g. Each bucket has its own, so that all can be in flight at once.
func (h *Hierarchy) Connect(ctx context.Context, g Splitter) error {
	lanes, ctx := errgroup.WithContext(ctx)
	for i := range h.Lanes {
		l := &h.Lanes[i]
		lanes.Go(func() error {
			if err := l.formRings(ctx, g, h.Buckets); err != nil {
				return l.wrapError(err)
			}
			return l.wrapError(l.formPairs(ctx, g))
		})
	}
	return lanes.Wait()
}
