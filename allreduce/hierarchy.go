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

// Lane is a range of every bucket that has one owner on each machine. The owners sum it over rings.
// A member has one lane if the machines are equal, and otherwise one for each part that overlaps its own.
type Lane struct {
	Name   string
	Lo, Hi int        // blocks, counted from the start of this member's part
	Ranks  []int      // the owners
	Rings  []Streamer // set by Connect; the buckets take turns on them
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

// Connect forms the rings of the lanes. They close with g. With ringPerBucket, which must be the same on all members,
// all buckets can be in flight at once. Otherwise a lane has one ring, as in releases up to a38c6559.
func (h *Hierarchy) Connect(ctx context.Context, g Splitter, ringPerBucket bool) error {
	count := 1
	if ringPerBucket {
		count = h.Buckets
	}
	rings, ctx := errgroup.WithContext(ctx)
	for i := range h.Lanes {
		l := &h.Lanes[i]
		l.Rings = make([]Streamer, count)
		for r := range l.Rings {
			rings.Go(func() (err error) {
				l.Rings[r], err = g.FormSubring(ctx, l.nameRing(r), l.Ranks)
				return l.wrapError(err)
			})
		}
	}
	return rings.Wait()
}

func (l *Lane) nameRing(ring int) string {
	if ring == 0 {
		return l.Name
	}
	return fmt.Sprint(l.Name, ", ring ", ring)
}

func (l *Lane) wrapError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("ring between machines of the members %v: %w", l.Ranks, err)
}

// Sum runs one all-reduce, from the last bucket to the first. The rings sum a bucket while the machine
// scatters the next ones. Success is local, as for NCCL, and after an error h must not be used again.
// To interrupt it, cancel ctx and abort the machine's collectives.
func (h *Hierarchy) Sum(ctx context.Context, m Machine, f Format) error {
	tasks, ctx := errgroup.WithContext(ctx)
	s := hierarchicalSum{Hierarchy: h, machine: m, format: f, tasks: tasks, latest: map[ringIndex]signal{}}
	tasks.Go(func() error { return s.run(ctx) })
	return tasks.Wait()
}

// hierarchicalSum holds the state of one Hierarchy.Sum.
type hierarchicalSum struct {
	*Hierarchy
	machine Machine
	format  Format
	tasks   *errgroup.Group
	latest  map[ringIndex]signal // of the last sum that was queued on each ring
}

type ringIndex struct{ lane, ring int }

// signal is closed when a ring's sum has succeeded.
type signal chan struct{}

func (s signal) wait(ctx context.Context) error {
	select {
	case <-s:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *hierarchicalSum) run(ctx context.Context) error {
	summed := make([][]signal, s.Buckets)
	for bucket := s.Buckets - 1; bucket >= 0; bucket-- {
		part, err := s.scatter(ctx, bucket)
		if err != nil {
			return err
		}
		summed[bucket] = s.startSums(ctx, part, bucket)
	}

	// All members must issue their collectives in the same order, so none gathers earlier, even if it could.
	for bucket := s.Buckets - 1; bucket >= 0; bucket-- {
		for _, done := range summed[bucket] {
			if err := done.wait(ctx); err != nil {
				return err
			}
		}
		if err := s.machine.Gather(bucket); err != nil {
			return err
		}
	}
	return nil
}

// scatter agrees on a bucket's exponents, and returns this member's part of its machine's sum.
func (s *hierarchicalSum) scatter(ctx context.Context, bucket int) ([]int32, error) {
	exponents, err := s.machine.ScatterExponents(bucket)
	if err != nil {
		return nil, err
	}

	lanes, ctx := errgroup.WithContext(ctx)
	for _, l := range s.Lanes {
		ring := l.Rings[bucket%len(l.Rings)]
		lanes.Go(func() error { return l.wrapError(ring.Max(ctx, exponents[l.Lo:l.Hi])) })
	}
	if err := lanes.Wait(); err != nil {
		return nil, err
	}
	return s.machine.ScatterIntegers(bucket)
}

// startSums starts to sum this member's part of a bucket over all machines. Only here do narrow integers take fewer bytes.
func (s *hierarchicalSum) startSums(ctx context.Context, part []int32, bucket int) (summed []signal) {
	first := (bucket*s.BucketBlocks + s.partStart) * Block
	for i, l := range s.Lanes {
		spans := s.format.split(first+l.Lo*Block, first+l.Hi*Block)
		for j, span := range spans {
			// The 32-bit end of a narrow bucket borrows the next ring, so that its hops do not delay the rest.
			ring := ringIndex{lane: i, ring: (bucket + len(spans) - 1 - j) % len(l.Rings)}
			summed = append(summed, s.queueSum(ctx, ring, part[span.lo-first:span.hi-first], span.encoding))
		}
	}
	return summed
}

// queueSum sums data once the ring has finished its earlier sums.
func (s *hierarchicalSum) queueSum(ctx context.Context, at ringIndex, data []int32, e Encoding) signal {
	previous := s.latest[at]
	done := make(signal)
	s.latest[at] = done

	s.tasks.Go(func() error {
		if previous != nil {
			if err := previous.wait(ctx); err != nil {
				return err
			}
		}
		l := &s.Lanes[at.lane]
		if err := SumEncoded(ctx, l.Rings[at.ring], data, e); err != nil {
			return l.wrapError(err)
		}
		close(done)
		return nil
	})
	return done
}
