package drill

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"mp/checkpoint"
	"mp/coordinator/server"
	"mp/metrics"
	"mp/metrics/nats"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// newLeader waits until another coordinator than old leads, and returns it and how long that took from a moment on.
func (r *drillRun) newLeader(ctx context.Context, old *Node, at time.Time) (*Node, time.Duration, error) {
	var leads *Node
	err := r.until(ctx, 30*time.Second, "a new leader", func() bool {
		asking, cancel := context.WithTimeout(ctx, r.FailAfter)
		defer cancel()
		n, err := r.leader(asking)
		leads = n
		return err == nil && n != old
	})
	return leads, time.Since(at), err
}

func drillLeader(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	old, err := r.leader(ctx)
	if err != nil {
		return err
	}
	before := r.Now().GetUpdate()
	at := time.Now()
	old.Signal(syscall.SIGKILL)
	_, took, err := r.newLeader(ctx, old, at)
	if err != nil {
		return err
	}
	r.within("leader election", took, 2*time.Second)
	if err := r.UntilUpdate(ctx, before+1); err != nil {
		return err
	}
	r.measured(took, r.longestPause(at))
	r.within("longest time without a recorded step", r.longestPause(at), 4*time.Second)
	lost := r.eventsSince(at, func(e *mppb.Event) bool { return e.Warning && e.Topic == "leave" })
	r.check(len(lost) == 0, "workers lost with the leader", fmt.Sprint(len(lost)), "0")
	if err := r.more(ctx, 5); err != nil {
		return err
	}
	<-old.Done
	return r.startNode(old)
}

func drillCoordinators(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	leader, err := r.leader(ctx)
	if err != nil {
		return err
	}
	followers := slices.DeleteFunc(slices.Clone(r.Nodes), func(n *Node) bool { return n == leader })
	at := time.Now()
	followers[0].Signal(syscall.SIGKILL)
	if err := r.more(ctx, 10); err != nil {
		return err
	}
	r.within("one of three down: longest time without a step", r.longestPause(at), 2*time.Second)

	stood := r.Now().GetUpdate()
	followers[1].Signal(syscall.SIGKILL)
	if err := rest(ctx, 3*r.FailAfter); err != nil {
		return err
	}
	alive := len(r.running())
	r.check(alive == 2, "two of three down: workers alive", fmt.Sprint(alive), "2")
	leader.Signal(syscall.SIGKILL)
	for _, n := range r.Nodes {
		<-n.Done
	}
	for _, n := range r.Nodes {
		if err := r.startNode(n); err != nil {
			return err
		}
	}
	at = time.Now()
	if err := r.UntilUpdate(ctx, stood+5); err != nil {
		return err
	}
	r.within("all restarted: next steps", time.Since(at), 10*time.Second)
	alive = len(r.running())
	r.check(alive == 2, "workers alive", fmt.Sprint(alive), "2")
	return nil
}

func drillFrozen(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	old, err := r.leader(ctx)
	if err != nil {
		return err
	}
	return r.withoutLeader(ctx, old, func() { old.Signal(syscall.SIGSTOP) }, func() { old.Signal(syscall.SIGCONT) })
}

// drillPartition cuts the leader off from everybody but this drill, which asks it what it thinks.
func drillPartition(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	old, err := r.leader(ctx)
	if err != nil {
		return err
	}
	own, err := r.machines.at(old.ID)
	if err != nil {
		return err
	}
	links := func(l link) func() {
		return func() {
			for name, other := range r.machines.all {
				if other != own && name != observer {
					r.machines.network.set(own, other, l)
				}
			}
		}
	}
	alone, err := r.clientOf(old.Address)
	if err != nil {
		return err
	}
	defer alone.Close()
	healed := links(link{})
	return r.withoutLeader(ctx, old, links(link{loss: 1}), func() {
		asking, cancel := context.WithTimeout(ctx, 2*r.FailAfter)
		defer cancel()
		word := "yes"
		err := client.AskLeader(asking, alone, func(ctx context.Context, c mppb.ClusterClient) error {
			_, err := c.Steer(ctx, &mppb.SteerRequest{Id: r.Now().Id, Verb: mppb.SteerRequest_PAUSE})
			return err
		})
		if err != nil {
			word = err.Error()
		}
		r.check(err != nil, "pause request to the partitioned leader", word, "rejected")
		healed()
	})
}

// withoutLeader takes the leader away and brings it back once another leads and steps are recorded by that one.
func (r *drillRun) withoutLeader(ctx context.Context, old *Node, away, back func()) error {
	before := r.Now().GetUpdate()
	at := time.Now()
	away()
	_, took, err := r.newLeader(ctx, old, at)
	if err == nil {
		r.within("leader election", took, 3*time.Second)
		err = r.UntilUpdate(ctx, before+5)
	}
	back()
	if err != nil {
		return err
	}
	r.measured(took, r.longestPause(at))
	r.within("longest time without a recorded step", r.longestPause(at), 5*time.Second)
	if err := r.more(ctx, 5); err != nil {
		return err
	}
	last, twice := uint64(0), 0
	for _, e := range r.eventsSince(time.Time{}, func(e *mppb.Event) bool { return e.Topic == "view" && e.RecoverSeconds == 0 }) {
		if e.View <= last && e.View != 0 {
			twice++
		}
		last = max(last, e.View)
	}
	r.check(twice == 0, "reused view numbers", fmt.Sprint(twice), "0")
	return nil
}

// natsProcess is a NATS server in its own process: that of a coordinator without workers.
type natsProcess struct {
	*TestCluster
	url string
}

// startNATSProcess starts a NATS server.
func startNATSProcess(ctx context.Context, c TestClusterConfig) (*natsProcess, error) {
	c.Dir, c.called, c.Coordinators, c.NATS, c.secret, c.small = filepath.Join(c.Dir, "nats"), "nats", 1, server.NATSEmbedded, "", ""
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return nil, err
	}
	f, err := NewTestCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	port, err := os.ReadFile(filepath.Join(c.Dir, f.Nodes[0].ID, "data", checkpoint.NATSFolder, nats.PortFile))
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("find the NATS port: %w", err)
	}
	return &natsProcess{f, "nats://127.0.0.1:" + strings.TrimSpace(string(port))}, nil
}

// kill ends the server.
func (n *natsProcess) kill() {
	n.Nodes[0].Signal(syscall.SIGKILL)
	<-n.Nodes[0].Done
}

func drillNATS(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	at := time.Now()
	r.server.kill()
	if err := rest(ctx, 10*time.Second); err != nil {
		return err
	}
	r.within("without NATS: longest time without a step", r.longestPause(at), 2*time.Second)
	if err := r.server.startNode(r.server.Nodes[0]); err != nil {
		return err
	}
	j, err := r.untilEnd(ctx, 5*time.Minute)
	if err != nil {
		return err
	}
	per := int(j.Updates) / r.spec.Epochs
	want := r.spec.Epochs * (per / r.spec.PrintFreq)
	path := filepath.Join(r.Dir, r.Nodes[0].ID, "runs", j.Directory, metrics.MetricsFile)
	got := 0
	_ = r.until(ctx, 20*time.Second, "the metrics to arrive", func() bool { got = reportedSteps(path); return got >= want })
	r.check(got >= want, "reported steps received", fmt.Sprint(got), fmt.Sprintf("at least %d", want))
	return nil
}

// reportedSteps counts the steps in a file of metrics.
func reportedSteps(path string) int {
	f, err := os.Open(path)
	if err != nil {
		return 0
	}
	defer f.Close()
	events, err := metrics.Read(f)
	if err != nil {
		return 0
	}
	n := 0
	for _, e := range events {
		if e.Step != nil {
			n++
		}
	}
	return n
}
