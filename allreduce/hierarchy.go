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

// Lane is a range of every bucket that has one owner on each machine. The owners sum it over a ring.
// A member has one lane if the machines are equal, and otherwise one for each part that overlaps its own.
type Lane struct {
	Name   string
	Lo, Hi int      // blocks, counted from the start of this member's part
	Ranks  []int    // the owners
	Ring   Streamer // set by Connect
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

// Connect forms the rings of the lanes. They close with g.
func (h *Hierarchy) Connect(ctx context.Context, g Splitter) error {
	return h.forEachLane(ctx, func(ctx context.Context, l *Lane) (err error) {
		l.Ring, err = g.FormSubring(ctx, l.Name, l.Ranks)
		return err
	})
}

// forEachLane calls f for all lanes concurrently.
func (h *Hierarchy) forEachLane(ctx context.Context, f func(context.Context, *Lane) error) error {
	lanes, ctx := errgroup.WithContext(ctx)
	for i := range h.Lanes {
		lanes.Go(func() error {
			if err := f(ctx, &h.Lanes[i]); err != nil {
				return fmt.Errorf("ring between machines of the members %v: %w", h.Lanes[i].Ranks, err)
			}
			return nil
		})
	}
	return lanes.Wait()
}

// Sum runs one all-reduce, from the last bucket to the first. The rings sum a bucket while the machine
// scatters the next. Success is local, as for NCCL, and after an error h must not be used again.
// To interrupt it, cancel ctx and abort the machine's collectives.
func (h *Hierarchy) Sum(ctx context.Context, m Machine, f Format) error {
	stages, ctx := errgroup.WithContext(ctx)
	scattered := make(chan []int32, h.Buckets)
	summed := make(chan struct{}, h.Buckets)
	stages.Go(func() error {
		bucket := h.Buckets
		for part := range scattered {
			bucket--
			if err := h.sumPart(ctx, part, bucket, f); err != nil {
				return err
			}
			summed <- struct{}{}
		}
		return nil
	})
	stages.Go(func() error {
		defer close(scattered)
		for bucket := h.Buckets - 1; bucket >= 0; bucket-- {
			part, err := h.scatter(ctx, m, bucket)
			if err != nil {
				return err
			}
			scattered <- part
		}
		// All members must issue their collectives in the same order, so none gathers earlier, even if it could.
		for bucket := h.Buckets - 1; bucket >= 0; bucket-- {
			select {
			case <-summed:
			case <-ctx.Done():
				return ctx.Err()
			}
			if err := m.Gather(bucket); err != nil {
				return err
			}
		}
		return nil
	})
	return stages.Wait()
}

// sumPart sums this member's part of a bucket over all machines. Only here do the narrow integers of f take fewer bytes.
func (h *Hierarchy) sumPart(ctx context.Context, part []int32, bucket int, f Format) error {
	first := (bucket*h.BucketBlocks + h.partStart) * Block
	return h.forEachLane(ctx, func(ctx context.Context, l *Lane) error {
		for _, s := range f.split(first+l.Lo*Block, first+l.Hi*Block) {
			if err := SumEncoded(ctx, l.Ring, part[s.lo-first:s.hi-first], s.encoding); err != nil {
				return err
			}
		}
		return nil
	})
}

// scatter agrees on a bucket's exponents, and returns this member's part of its machine's sum.
func (h *Hierarchy) scatter(ctx context.Context, m Machine, bucket int) ([]int32, error) {
	exponents, err := m.ScatterExponents(bucket)
	if err != nil {
		return nil, err
	}
	if err := h.forEachLane(ctx, func(ctx context.Context, l *Lane) error { return l.Ring.Max(ctx, exponents[l.Lo:l.Hi]) }); err != nil {
		return nil, err
	}
	return m.ScatterIntegers(bucket)
}
