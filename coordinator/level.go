package coordinator

import (
	"context"

	"mp/coordinator/membership"
)

// raiseLevel commits this version's level, unless the state has it. No other command of a leader may precede it.
func (loop *leaderLoop) raiseLevel(ctx context.Context) error {
	isCurrent := false
	loop.c.fsm.read(func(s *membership.State) { isCurrent = s.Level == membership.Level })
	if isCurrent {
		return nil
	}
	_, err := loop.propose(ctx, membership.Command{SetLevel: &membership.SetLevel{Level: membership.Level}})
	return err
}

// snapshotAfterUpgrade takes a snapshot once this node has applied the entries of a lower level, so that it never
// replays them again. It returns then, or when ctx is done.
func (node *raftNode) snapshotAfterUpgrade(ctx context.Context, c *Coordinator) {
	select {
	case <-c.fsm.upgraded:
	case <-ctx.Done():
		return
	}
	select {
	case err := <-watchFuture(node.raft.Snapshot()):
		if err != nil { // the next start tries again
			c.log.Warn("cannot take a snapshot of the upgraded state", "error", err)
		}
	case <-ctx.Done():
	}
}
