package coordinator

import (
	"cmp"
	"context"
	"slices"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
)

// JobEvents returns a job's cluster events after a sequence number. They come from the replicated
// state, not from the run's logs.
func (c *Coordinator) JobEvents(job string, after uint64) (events []*mppb.Event) {
	c.fsm.read(func(s *membership.State) {
		first, _ := slices.BinarySearchFunc(s.Events, after+1, func(e membership.Event, n uint64) int { return cmp.Compare(e.Sequence, n) })
		for _, e := range s.Events[first:] {
			if e.Job == job {
				events = append(events, fromEvent(e))
			}
		}
	})
	return events
}

// Warn adds a warning about metrics to a job's events. It reports whether it succeeded, which
// requires leadership.
func (c *Coordinator) Warn(ctx context.Context, job, text, advice string) bool {
	return c.AddNote(ctx, membership.Note{Topic: "metrics", Job: job, Text: text, Advice: advice, Warning: true})
}

// AddNote is like Warn for any event.
func (c *Coordinator) AddNote(ctx context.Context, note membership.Note) bool {
	loop := c.leading.Load() // the leader's event loop; nil on other nodes
	if loop == nil {
		return false
	}
	_, err := loop.propose(ctx, membership.Command{Note: &note})
	return err == nil
}
