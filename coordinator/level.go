package coordinator

import (
	"context"
	"time"

	"mp/coordinator/membership"
)

// raiseLevel sets the cluster level in the replicated state (c.fsm) to this version's
// (membership.Level), which enables its commands, once every coordinator supports them. It returns
// then, or when ctx is done.
func (loop *leaderLoop) raiseLevel(ctx context.Context) {
	every := time.NewTicker(loop.c.timeouts.FailAfter)
	defer every.Stop()
	for {
		current := uint32(0)
		loop.c.fsm.read(func(s *membership.State) { current = s.Level })
		if current >= membership.Level {
			return
		}
		if loop.allPeersSupportLevel(ctx) {
			if _, err := loop.propose(ctx, membership.Command{SetLevel: &membership.SetLevel{Level: membership.Level}}); err == nil {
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

// allPeersSupportLevel reports whether every other coordinator supports this version's commands. An
// unreachable one counts as an earlier version.
func (loop *leaderLoop) allPeersSupportLevel(ctx context.Context) bool {
	for _, p := range loop.c.otherPeers() {
		if m, err := loop.c.queryPeer(ctx, p, false); err != nil || m.Level < membership.Level {
			return false
		}
	}
	return true
}

// awaitLevel reports whether the cluster has reached a level. It waits briefly, because a new
// leader may still be raising it.
func (c *Coordinator) awaitLevel(ctx context.Context, level uint32) (reached bool) {
	ctx, cancel := context.WithTimeout(ctx, min(3*c.timeouts.FailAfter, 3*time.Second))
	defer cancel()
	for {
		changed := c.fsm.nextChange()
		c.fsm.read(func(s *membership.State) { reached = s.Level >= level })
		if reached {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
