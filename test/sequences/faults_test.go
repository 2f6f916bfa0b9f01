package sequences

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"syscall"
	"time"

	"mp/internal/exitcode"
	"mp/internal/process"
)

// outageTime is how long disks stay broken if the cluster cannot work without them. Other faults last,
// because they must not stall a job.
const outageTime = 2 * time.Second

// diskOf returns d if the sequence makes that kind of process fail, and otherwise nil, which is faster.
func (c *cluster) diskOf(kind target, d *disk) *disk {
	if c.faulty[kind] || kind == onLeader && c.faulty[onFollower] {
		return d
	}
	return nil
}

func (c *cluster) setFault(owner string, d *disk, f diskFault) {
	if f.kind != "" {
		c.logf("# the disk of %s: %+v", owner, f)
		c.failedDisks = append(c.failedDisks, d)
		d.set(f)
	}
}

func (x *execution) failDisk(op operation) error {
	switch w := x.workers[op.worker]; {
	case op.target == onWorker && w != nil:
		x.setFault(w.Name, &w.disk, op.fault)
	case op.target == onCopy && x.bucket != nil:
		x.setFault(bucketURL, &x.bucket.disk, op.fault)
	case op.target == onLeader || op.target == onFollower:
		n, err := x.pickNode(op.target)
		if err != nil {
			return err
		}
		x.setFault(n.Name, &n.disk, op.fault)
	}
	return nil
}

func (c *cluster) repairDisks() {
	if len(c.failedDisks) > 0 {
		c.logf("# all disks are repaired")
	}
	for _, d := range c.failedDisks {
		d.set(diskFault{})
	}
}

// repairSoon repairs the broken disks after outageTime.
func (c *cluster) repairSoon() {
	for _, d := range c.failedDisks {
		if d.isBroken() {
			time.AfterFunc(outageTime, func() { d.set(diskFault{}) })
		}
	}
}

// canWork reports whether a worker and a majority of the coordinators have working disks.
func (c *cluster) canWork() bool {
	healthy := slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return n.isBroken() })
	hasWorker := slices.ContainsFunc(c.workers[:], func(w *worker) bool { return w != nil && !w.isBroken() })
	return hasWorker && len(healthy) > len(c.nodes)/2
}

var diskErrors = regexp.MustCompile(`no space left on device|input/output error`)

// runWithRemedy runs a command. If it fails and names a disk's error, it runs again after the repair.
func (c *cluster) runWithRemedy(args ...string) commandResult {
	result := c.run(args...)
	if result.code == exitcode.Done || len(c.failedDisks) == 0 || !diskErrors.MatchString(result.stderr) {
		return result
	}
	c.repairDisks()
	return c.run(args...)
}

// runOnDisk runs a command on a disk with a fault. If it fails, it must name the error, and it runs again without the fault.
func (c *cluster) runOnDisk(f diskFault, args ...string) commandResult {
	if f.kind != "" {
		c.logf("# the disk of the next command: %+v", f)
		d := &disk{fault: f}
		if args[0] == "train" { // it keeps its progress in memory until the disk works
			time.AfterFunc(3*outageTime, func() { d.set(diskFault{}) })
		}
		if result := c.runChild(d, args...); result.code <= exitcode.Done || !diskErrors.MatchString(result.stderr) {
			return result
		}
	}
	return c.runWithRemedy(args...)
}

// runChild runs a command in a new process, which has access to the bucket. d may be nil.
func (c *cluster) runChild(d *disk, args ...string) commandResult {
	var stdout, stderr bytes.Buffer
	p, err := c.startProcess(process.Config{Name: "command", Args: args, ExtraEnv: c.bucket.environ(), Stdout: &stdout, Stderr: &stderr}, d)
	if err != nil {
		return commandResult{args, -1, "", err.Error()}
	}
	if err := awaitExit(p); err != nil {
		p.Signal(syscall.SIGKILL)
		<-p.Done
		fmt.Fprintln(&stderr, err)
	}
	return commandResult{args, p.Code, stdout.String(), stderr.String()}
}
