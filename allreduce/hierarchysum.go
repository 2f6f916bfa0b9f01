package allreduce

import (
	"context"

	"golang.org/x/sync/errgroup"
)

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
		lanes.Go(func() error { return l.wrapError(l.reduceExponents(ctx, exponents[l.Lo:l.Hi])) })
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
