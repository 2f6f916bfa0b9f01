package sequences

import (
	"slices"
	"time"
)

// startOutage makes a target of deliveries fail until endOutages.
func (x *execution) startOutage(op operation) error {
	switch op.target {
	case onCopy:
		if op.fault.kind == unavailable {
			x.logf("# the bucket refuses all requests")
			x.bucket.isDown.Store(true)
			return nil
		}
		x.setFault(bucketURL, &x.bucket.disk, op.fault)
		return nil
	case onTracker:
		x.logf("# MLflow %s", op.fault.kind)
		x.tracker.setOutage(op.fault.kind)
		return nil
	}

	hasOutage := func(n *node) bool { return n.Process == nil || n.isBroken() }
	if slices.ContainsFunc(x.nodes, hasOutage) { // the others are needed for a quorum
		return nil
	}
	if err := x.awaitVoters(); err != nil {
		return err
	}
	n, err := x.pickNode(onFollower)
	if err != nil {
		return err
	}
	if op.fault.kind == unavailable {
		err = x.stopProcess(n.Process, true)
		n.Process = nil
		return err
	}
	x.setFault(n.Name, &n.disk, diskFault{kind: op.fault.kind, scope: "/runs"})
	return nil
}

func (c *cluster) endOutages() error {
	c.logf("# all outages end")
	c.repairDisks()
	if c.bucket != nil {
		c.bucket.isDown.Store(false)
	}
	if c.tracker != nil {
		c.tracker.setOutage("")
	}
	stopped := slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return n.Process != nil })
	return c.startCoordinators(stopped...)
}

// restartLeader differs from restart in that outages continue, so that the next leader inherits debts.
func (x *execution) restartLeader(op operation) error {
	n, err := x.pickNode(onLeader)
	if err != nil {
		return err
	}
	if len(x.nodes) == 1 && !op.kill { // without a successor, it would retry its copies for a minute
		x.repairSoon()
	}
	if err := x.stopProcess(n.Process, op.kill); err != nil {
		return err
	}
	return x.startCoordinators(n)
}

// slowDisks delays every later fsync of the workers, of all coordinators or of mp verify, or every upload to the bucket.
func (x *execution) slowDisks(where target, delay time.Duration) {
	slow := func(owner string, d *disk) {
		x.logf("# an fsync of %s takes %s", owner, delay)
		d.slowDown(delay)
	}
	switch where {
	case onWorker:
		for _, w := range x.runningWorkers() {
			slow(w.Name, &w.disk)
		}
	case onLeader:
		for _, n := range x.nodes {
			slow("coordinator-"+n.id, &n.disk)
		}
	case onCopy:
		x.logf("# an upload to the bucket takes %s", delay)
		x.bucket.latency.Store(int64(delay))
	case onReplay:
		x.replayDisk = &disk{}
		slow("mp verify", x.replayDisk)
	}
}
