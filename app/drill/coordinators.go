package drill

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"mp/app/faultcluster"
	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/ctxtime"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/run/metrics/nats"
)

// waitForNewLeader waits for a leader other than old. It returns the leader and the time since at.
func (r *drillRun) waitForNewLeader(ctx context.Context, old *faultcluster.Node, at time.Time) (*faultcluster.Node, time.Duration, error) {
	var leader *faultcluster.Node
	err := r.WaitFor(ctx, 30*time.Second, "a new leader", func() bool {
		queryCtx, cancel := context.WithTimeout(ctx, r.FailAfter)
		defer cancel()
		n, err := r.FindLeader(queryCtx)
		leader = n
		return err == nil && n != old
	})
	return leader, time.Since(at), err
}

// maxElectionTime returns six election timeouts, and at least 3 s. Raft's random timers take up to three to detect
// a lost leader and two more after a failed vote, which leaves one for the client to find the new leader.
func (r *drillRun) maxElectionTime() time.Duration {
	return max(6*membership.Timeouts(r.FailAfter).Election, 3*time.Second)
}

// drillLeader kills the leader and checks that the workers continue with its successor.
func drillLeader(ctx context.Context, r *drillRun) error {
	old, err := r.FindLeader(ctx)
	if err != nil {
		return err
	}

	before := r.JobStatus().GetUpdate()
	at := time.Now()
	old.Signal(syscall.SIGKILL)
	_, took, err := r.waitForNewLeader(ctx, old, at)
	if err != nil {
		return err
	}
	r.checkWithin("leader election", took, r.maxElectionTime())

	if err := r.WaitForUpdate(ctx, before+1); err != nil {
		return err
	}
	r.recordLatency(took, r.LongestPause(at))
	r.checkWithin("longest time without a recorded step", r.LongestPause(at), r.maxElectionTime()+time.Second)
	lost := r.EventsSince(at, func(e *mppb.Event) bool { return e.Warning && e.Topic == "leave" })
	r.check(len(lost) == 0, "workers lost with the leader", fmt.Sprint(len(lost)), "0")

	if err := r.waitMoreUpdates(ctx, 5); err != nil {
		return err
	}
	<-old.Done
	return r.StartNode(old)
}

// drillCoordinators kills the three coordinators one at a time, then restarts them all.
func drillCoordinators(ctx context.Context, r *drillRun) error {
	leader, err := r.FindLeader(ctx)
	if err != nil {
		return err
	}

	followers := slices.DeleteFunc(slices.Clone(r.Nodes), func(n *faultcluster.Node) bool { return n == leader })
	at := time.Now()
	followers[0].Signal(syscall.SIGKILL)
	if err := r.waitMoreUpdates(ctx, 10); err != nil {
		return err
	}
	r.checkWithin("one of three down: longest time without a step", r.LongestPause(at), 2*time.Second)

	startUpdate := r.JobStatus().GetUpdate()
	followers[1].Signal(syscall.SIGKILL)
	if err := ctxtime.Sleep(ctx, 3*r.FailAfter); err != nil {
		return err
	}
	alive := len(r.RunningWorkers())
	r.check(alive == 2, "two of three down: workers alive", fmt.Sprint(alive), "2")

	leader.Signal(syscall.SIGKILL)
	for _, n := range r.Nodes {
		<-n.Done
	}
	for _, n := range r.Nodes {
		if err := r.StartNode(n); err != nil {
			return err
		}
	}

	at = time.Now()
	if err := r.WaitForUpdate(ctx, startUpdate+5); err != nil {
		return err
	}
	// Time from restarting all coordinators until the job is five updates past the loss of the
	// majority.
	r.checkWithin("all restarted: next steps", time.Since(at), 10*time.Second)
	alive = len(r.RunningWorkers())
	r.check(alive == 2, "workers alive", fmt.Sprint(alive), "2")
	return nil
}

// drillFrozen suspends the leader with SIGSTOP until another has taken over.
func drillFrozen(ctx context.Context, r *drillRun) error {
	old, err := r.FindLeader(ctx)
	if err != nil {
		return err
	}
	return r.checkFailover(ctx, old, func() { old.Signal(syscall.SIGSTOP) }, func() { old.Signal(syscall.SIGCONT) })
}

// drillPartition isolates the leader from all hosts but the drill's own, and checks that it rejects
// a write.
func drillPartition(ctx context.Context, r *drillRun) error {
	old, err := r.FindLeader(ctx)
	if err != nil {
		return err
	}

	// The observer is the host from which the drill queries the cluster.
	own := r.Machines.All[old.ID]
	links := func(l faultcluster.Link) func() {
		return func() {
			for name, other := range r.Machines.All {
				if other != own && name != faultcluster.Observer {
					r.Machines.Network.SetLink(own, other, l)
				}
			}
		}
	}

	oldLeaderClient, err := r.NewClient(old.Address)
	if err != nil {
		return err
	}
	defer oldLeaderClient.Close()

	heal := links(faultcluster.Link{})
	return r.checkFailover(ctx, old, links(faultcluster.Link{Loss: 1}), func() {
		queryCtx, cancel := context.WithTimeout(ctx, 2*r.FailAfter)
		defer cancel()
		response := "yes"
		err := client.CallLeader(queryCtx, oldLeaderClient, func(ctx context.Context, c mppb.ClusterClient) error {
			_, err := c.Steer(ctx, &mppb.SteerRequest{Id: r.JobStatus().Id, Verb: mppb.SteerRequest_PAUSE})
			return err
		})
		if err != nil {
			response = err.Error()
		}
		r.check(err != nil, "pause request to the partitioned leader", response, "rejected")
		heal()
	})
}

// checkFailover disables the leader, waits until its successor has committed steps, and then
// restores it. No view number may be reused.
func (r *drillRun) checkFailover(ctx context.Context, old *faultcluster.Node, disable, restore func()) error {
	before := r.JobStatus().GetUpdate()
	at := time.Now()
	disable()
	_, took, err := r.waitForNewLeader(ctx, old, at)
	if err == nil {
		r.checkWithin("leader election", took, r.maxElectionTime())
		err = r.WaitForUpdate(ctx, before+5)
	}
	restore()
	if err != nil {
		return err
	}

	r.recordLatency(took, r.LongestPause(at))
	r.checkWithin("longest time without a recorded step", r.LongestPause(at), 5*time.Second)
	if err := r.waitMoreUpdates(ctx, 5); err != nil {
		return err
	}

	last := uint64(0)
	reused := 0
	// View events with RecoverSeconds report a recovery, not a new view.
	for _, e := range r.EventsSince(time.Time{}, func(e *mppb.Event) bool { return e.Topic == "view" && e.RecoverSeconds == 0 }) {
		if e.View <= last && e.View != 0 {
			reused++
		}
		last = max(last, e.View)
	}
	r.check(reused == 0, "reused view numbers", fmt.Sprint(reused), "0")
	return nil
}

// natsProcess is a NATS server in a separate process: the embedded server of a coordinator without
// workers.
type natsProcess struct {
	*faultcluster.Cluster
	url string
}

// startNATSProcess starts a NATS server.
func startNATSProcess(ctx context.Context, c faultcluster.Config) (*natsProcess, error) {
	c.Dir = filepath.Join(c.Dir, "nats")
	c.IDPrefix = "nats"
	c.Coordinators = 1
	c.NATS = server.NATSEmbedded
	c.Secret = ""
	c.SmallDiskDir = ""
	if err := os.MkdirAll(c.Dir, perm.Dir); err != nil {
		return nil, err
	}

	f, err := faultcluster.Start(ctx, c)
	if err != nil {
		return nil, err
	}
	port, err := os.ReadFile(filepath.Join(c.Dir, f.Nodes[0].ID, "data", rundir.NATSFolder, nats.PortFile))
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("find the NATS port: %w", err)
	}
	return &natsProcess{f, "nats://127.0.0.1:" + strings.TrimSpace(string(port))}, nil
}

// drillNATS kills the NATS server and checks that training continues and no metrics are lost.
func drillNATS(ctx context.Context, r *drillRun) error {
	at := time.Now()
	r.natsServer.Nodes[0].Kill()
	if err := ctxtime.Sleep(ctx, 10*time.Second); err != nil {
		return err
	}
	r.checkWithin("without NATS: longest time without a step", r.LongestPause(at), 2*time.Second)
	if err := r.natsServer.StartNode(r.natsServer.Nodes[0]); err != nil {
		return err
	}

	j, err := r.WaitUntilFinished(ctx, 5*time.Minute)
	if err != nil {
		return err
	}

	updatesPerEpoch := int(j.Updates) / r.spec.Epochs
	want := r.spec.Epochs * (updatesPerEpoch / r.spec.PrintFreq)
	path := filepath.Join(r.Dir, r.Nodes[0].ID, "runs", j.Directory, rundir.MetricsFile)
	got := 0
	_ = r.WaitFor(ctx, 20*time.Second, "the metrics to arrive", func() bool {
		got = countStepEvents(path)
		return got >= want
	})
	// Step events in the run's metrics file.
	r.check(got >= want, "reported steps received", fmt.Sprint(got), fmt.Sprintf("at least %d", want))
	return nil
}

// countStepEvents counts the step events in a metrics file.
func countStepEvents(path string) (n int) {
	for _, e := range readEvents(path) {
		if e.Step != nil {
			n++
		}
	}
	return n
}

// readEvents returns the events of a log, or none if it is unreadable.
func readEvents(path string) []metrics.Event {
	text, _ := os.ReadFile(path)
	events, err := metrics.Read(bytes.NewReader(text))
	if err != nil {
		return nil
	}
	return events
}
