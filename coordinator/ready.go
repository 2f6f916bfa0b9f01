package coordinator

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Ready is the readiness check. It returns nil if this node is the leader, or is in contact with
// the leader and has applied all entries known to be committed. It may be called at any time from
// any goroutine.
//
// Followers count as ready, because a rolling restart would otherwise never proceed.
func (c *Coordinator) Ready() error {
	node := c.raftNode.Load() // the running raft instance, if any
	reason := c.startup.waitReason()
	if node == nil && reason != "" { // a node without a raft log waits to join
		return errors.New(reason)
	}
	if node == nil {
		return errors.New("raft is not running: it is starting, or the disk is full")
	}
	if blocked := c.logs.pendingWriteDuration(); blocked > c.timeouts.FailAfter { // logs is raft's log store
		return fmt.Errorf("the disk has not responded for %s", blocked.Round(time.Millisecond))
	}
	if node.raft.State() == raft.Leader {
		if c.IsLeader() { // true once the leader loop runs
			return nil
		}
		return errors.New("this node is the leader but is still initializing")
	}
	if id, _ := c.Leader(); id == "" {
		return errors.New("no leader is elected")
	}
	if silence := time.Since(node.raft.LastContact()); silence > c.timeouts.FailAfter {
		return fmt.Errorf("no heartbeat from the leader for %s", silence.Round(time.Millisecond))
	}
	applied := node.raft.AppliedIndex()
	committed := node.raft.CommitIndex()
	if applied < committed {
		return fmt.Errorf("%d of %d raft log entries applied", applied, committed)
	}
	return nil
}
