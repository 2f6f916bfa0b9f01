package coordinator

import (
	"context"
	"time"

	"mp/coordinator/membership"
)

// raiseLevel lets the cluster use the commands of this version once every coordinator can apply them. It returns then, or when ctx ends.
func (r *leaderLoop) raiseLevel(ctx context.Context) {
	every := time.NewTicker(r.c.times.FailAfter)
	defer every.Stop()
	for {
		known := uint32(0)
		r.c.fsm.read(func(s *membership.State) { known = s.Level })
		if known >= membership.Level {
			return
		}
		if r.allCanApply(ctx) {
			if _, err := r.propose(ctx, membership.Command{SetLevel: &membership.SetLevel{Level: membership.Level}}); err == nil {
				return
			}
		}
		select {
		case <-every.C:
		case <-ctx.Done():
			return
		}
	}
}

// allCanApply asks every other coordinator. One that is down may be of an earlier version.
func (r *leaderLoop) allCanApply(ctx context.Context) bool {
	for _, p := range r.c.others() {
		if m, err := r.c.askPast(ctx, p, false); err != nil || m.Level < membership.Level {
			return false
		}
	}
	return true
}

// awaitLevel reports whether the cluster has a level. It waits briefly, because a new leader is still raising it.
func (c *Coordinator) awaitLevel(ctx context.Context, level uint32) (reached bool) {
	ctx, cancel := context.WithTimeout(ctx, min(3*c.times.FailAfter, 3*time.Second))
	defer cancel()
	for {
		changed := c.fsm.wait()
		if c.fsm.read(func(s *membership.State) { reached = s.Level >= level }); reached {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
