package allreduce

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
)

// Lane is a range of every bucket that has one owner on each machine. The owners sum it over rings.
// A member has one lane if the machines are equal, and otherwise one for each part that overlaps its own.
type Lane struct {
	Name   string
	Lo, Hi int        // blocks, counted from the start of this member's part
	Ranks  []int      // the owners
	Rings  []Streamer // set by Connect; the buckets take turns on them

	pairs []Group // with each of the VotePartners among the owners, in order; nil if a ring is as fast
}

func (l *Lane) formRings(ctx context.Context, g Splitter, count int) error {
	l.Rings = make([]Streamer, count)
	rings, ctx := errgroup.WithContext(ctx)
	for i := range l.Rings {
		name := l.Name
		if i > 0 {
			name += fmt.Sprint(", ring ", i)
		}
		rings.Go(func() (err error) {
			l.Rings[i], err = g.FormSubring(ctx, name, l.Ranks)
			return err
		})
	}
	return rings.Wait()
}

// formPairs connects the owners for recursive doubling, if that takes fewer hops than a ring.
func (l *Lane) formPairs(ctx context.Context, g Splitter) error {
	size := len(l.Ranks)
	if len(VotePartners(0, size)) >= size-1 {
		return nil
	}

	formed := map[int]Group{}
	for _, partner := range VotePartners(slices.Index(l.Ranks, g.Rank()), size) {
		if formed[partner] == nil {
			ranks := []int{min(g.Rank(), l.Ranks[partner]), max(g.Rank(), l.Ranks[partner])}
			pair, err := g.FormSubring(ctx, fmt.Sprint(l.Name, ", pair ", ranks), ranks)
			if err != nil {
				return err
			}
			formed[partner] = pair
		}
		l.pairs = append(l.pairs, formed[partner])
	}
	return nil
}

// reduceExponents replaces exponents with their maxima over the owners. Buckets do so one after another, so these hops
// determine how many get into flight.
func (l *Lane) reduceExponents(ctx context.Context, exponents []byte) error {
	if l.pairs == nil {
		return l.Rings[0].Max(ctx, exponents)
	}
	for _, pair := range l.pairs {
		if err := pair.Max(ctx, exponents); err != nil {
			return err
		}
	}
	return nil
}

func (l *Lane) wrapError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("ring between machines of the members %v: %w", l.Ranks, err)
}
