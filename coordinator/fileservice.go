package coordinator

import (
	"context"
	"math"

	"mp/coordinator/membership"
	"mp/coordinator/runfiles"
)

// newFileService returns the file service of a node whose raft log is open.
func newFileService(c *Coordinator) *runfiles.Service {
	return runfiles.New(fileNode{c}, runfiles.Config{
		ID:            c.cfg.ID,
		Address:       c.address,
		RunsDir:       c.cfg.RunsDir,
		Version:       c.cfg.Version,
		FailAfter:     c.cfg.FailAfter,
		Timeouts:      c.timeouts,
		Logger:        c.log,
		Conns:         c.conns,
		Stable:        c.logs,
		Embedded:      c.cfg.Embedded,
		LocalPaths:    c.cfg.LocalPaths,
		DatasetBytes:  c.cfg.DatasetBytes,
		Retention:     c.cfg.Retention,
		ResumedEpochs: c.cfg.ResumedEpochs,
		RepairRun:     c.cfg.RepairRun,
		OpenCopy:      c.cfg.OpenCopy,
		ListCopy:      c.cfg.ListCopy,
		OnTakeover:    c.cancelAfterTakeover,
		Sync:          c.cfg.hooks.sync,
	})
}

// Node gives the services around the coordinator access to its replicated state.
func (c *Coordinator) Node() runfiles.Node { return fileNode{c} }

// fileNode implements runfiles.Node with raft.
type fileNode struct{ c *Coordinator }

func (n fileNode) ReadState(fn func(*membership.State)) { n.c.fsm.read(fn) }

func (n fileNode) NextChange() <-chan struct{} { return n.c.fsm.nextChange() }

func (n fileNode) BetweenEntries(fn func()) {
	n.c.fsm.applyMu.Lock()
	defer n.c.fsm.applyMu.Unlock()
	fn()
}

func (n fileNode) Propose(ctx context.Context, command membership.Command) (membership.Result, error) {
	node := n.c.raftNode.Load()
	if node == nil {
		return membership.Result{}, errLeadershipLost
	}
	return proposeAsync(node.raft, command)(ctx)
}

func (n fileNode) Peers() []Peer { return n.c.peers() }

func (n fileNode) Status() runfiles.NodeStatus {
	node := n.c.raftNode.Load()
	if node == nil {
		return runfiles.NodeStatus{IsBehind: true, ReplayIndex: math.MaxUint64}
	}
	s := runfiles.NodeStatus{IsLeader: n.c.IsLeader(), ReplayIndex: node.replayIndex}
	s.Leader.ID, s.Leader.Address = n.c.Leader()
	if !s.IsLeader {
		s.IsBehind = n.c.Ready() != nil || node.raft.Stats()["fsm_pending"] != "0"
	}
	return s
}

// cancelAfterTakeover makes the leader cancel a job whose directory belongs to another run, because it could not
// save checkpoints.
func (c *Coordinator) cancelAfterTakeover(ctx context.Context, job, directory string) {
	loop := c.leading.Load()
	if loop == nil {
		return
	}
	by := "the coordinator, because its directory " + directory + " belongs to another run; continue that one with `mp submit --resume`"
	cancel := &membership.ControlJob{Job: job, Action: membership.Cancel, By: by}
	if _, err := loop.proposeInLoop(ctx, membership.Command{ControlJob: cancel}); err != nil {
		c.log.Debug("cannot cancel a job whose run directory was taken over", "job", job, "error", err)
	}
}
