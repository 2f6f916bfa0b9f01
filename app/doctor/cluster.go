package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/internal/quantity"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// clusterCheck examines a cluster through its leader. probe asks a worker to test its connection to
// another worker (Peer) or, without one, to report its compute speed.
type clusterCheck struct {
	workers  []*mppb.WorkerInfo
	machines []*mppb.WorkerInfo // the first worker on each machine
	probe    func(*mppb.ProbeRequest) (*mppb.ProbeReply, error)
}

// ExamineCluster checks the network between the workers of a cluster.
func ExamineCluster(ctx context.Context, target client.Target) ([]Finding, error) {
	leader, err := target.Client(ctx)
	if err != nil {
		return nil, err
	}
	defer leader.Close()

	var c clusterCheck
	callLeader := func(timeout time.Duration, call func(context.Context, mppb.ClusterClient) error) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return client.CallLeader(ctx, leader, call)
	}

	err = callLeader(target.Wait, func(ctx context.Context, cluster mppb.ClusterClient) error {
		reply, err := cluster.Workers(ctx, &mppb.WorkersRequest{})
		c.workers = reply.GetWorkers()
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list the workers: %w", err)
	}

	var refusal atomic.Pointer[error]
	c.probe = func(r *mppb.ProbeRequest) (reply *mppb.ProbeReply, failed error) {
		err := callLeader(target.Wait+time.Minute, func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
			reply, err = cluster.Probe(ctx, r)
			if status.Code(err) == codes.PermissionDenied {
				refusal.Store(new(client.TranslateError(err)))
			}
			return err
		})
		if reply.GetError() != "" {
			failed = errors.New(reply.Error)
		}
		return reply, cmp.Or(err, failed)
	}

	all := c.examine()
	if err := refusal.Load(); err != nil {
		return nil, fmt.Errorf("measure the network, which needs a token of the role client: %w", *err)
	}
	return all, ctx.Err()
}

// examine checks that the workers reach each other. With several machines, it also measures their
// bandwidth and estimates the batch size above which they are faster than one.
func (c clusterCheck) examine() []Finding {
	if len(c.workers) == 0 {
		return []Finding{{Group: "Reachability", Name: "workers", Mark: MarkMissing, Found: "none has joined", Advice: "start one with `mp worker`"}}
	}

	for _, w := range c.workers {
		if !slices.ContainsFunc(c.machines, func(m *mppb.WorkerInfo) bool { return m.Machine == w.Machine }) {
			c.machines = append(c.machines, w)
		}
	}

	all := c.checkReachability()
	if len(c.machines) == 1 {
		return append(all, Finding{Group: "Scaling", Name: "machines", Mark: MarkNote,
			Found: "all workers are on one machine", Advice: "start a worker on a second machine to measure the network"})
	}

	links, slowest := c.measureBandwidth()
	all = append(all, links...)
	if slowest > 0 {
		all = append(all, c.estimateBreakEven(slowest))
	}
	return all
}

// checkReachability connects from every machine to every worker, because any two can become
// neighbors in the ring.
func (c clusterCheck) checkReachability() []Finding {
	all := make([]Finding, len(c.workers))
	var group errgroup.Group
	group.SetLimit(32)
	for i, to := range c.workers {
		group.Go(func() error {
			all[i] = Finding{Group: "Reachability", Name: to.Name, Mark: MarkOK, Found: "reachable at " + to.Address}
			for _, from := range c.machines {
				if from == to && len(c.machines) > 1 { // its advertised address need not be reachable from its own machine
					continue
				}
				if _, err := c.probe(&mppb.ProbeRequest{Worker: from.Worker, Peer: to.Worker}); err != nil {
					all[i].Mark = MarkMissing
					all[i].Found = fmt.Sprintf("%s cannot reach it at %s: %v", from.Name, to.Address, err)
					all[i].Advice = "open its port in the firewall, or set an address that other machines reach with `mp worker --listen` or --advertise"
					break
				}
			}
			return nil
		})
	}
	_ = group.Wait() // failures are findings
	return all
}

// measureBandwidth measures the links of a ring over the machines, one at a time. slowest is the
// lowest bandwidth in bytes/s, or 0 if a measurement failed.
func (c clusterCheck) measureBandwidth() (all []Finding, slowest float64) {
	slowest = math.Inf(1)
	for i, from := range c.machines {
		to := c.machines[(i+1)%len(c.machines)]
		r, err := c.probe(&mppb.ProbeRequest{Worker: to.Worker, Peer: from.Worker, Milliseconds: 2000})
		summary := fmt.Sprintf("%s Mbit/s, round trip %s", formatMbits(r.GetBytesPerSecond()), quantity.Milliseconds(r.GetRoundTripSeconds()))
		f := Finding{Group: "Bandwidth", Name: from.Host + " to " + to.Host, Mark: MarkOK, Found: summary}
		if err != nil {
			f.Mark = MarkMissing
			f.Found = "not measured: " + err.Error()
			slowest = 0
		} else if from.View != 0 && to.View != 0 { // both are members of a view
			f.Mark = MarkNote
			f.Advice = "the running job also uses this link; pause it for an exact figure"
		}
		all = append(all, f)
		slowest = min(slowest, r.GetBytesPerSecond())
	}
	return all, slowest
}

func formatMbits(bytesPerSecond float64) string {
	if x := bytesPerSecond * 8e-6; x < 10 {
		return fmt.Sprintf("%.1f", x)
	}
	return quantity.Thousands(uint64(math.Round(bytesPerSecond * 8e-6)))
}

// estimateBreakEven estimates the batch size above which M machines are faster than one. They save
// (M-1)/M of the compute time, and each sends 2(M-1)/M of the gradient, so M cancels. Overlap with
// the backward pass is ignored, which overestimates the batch size.
func (c clusterCheck) estimateBreakEven(bytesPerSecond float64) Finding {
	w := c.workers[max(0, slices.IndexFunc(c.workers, func(w *mppb.WorkerInfo) bool { return len(w.Shards) > 0 }))]
	r, err := c.probe(&mppb.ProbeRequest{Worker: w.Worker})
	if err != nil {
		return Finding{Group: "Scaling", Name: "batch size", Mark: MarkNote,
			Found: fmt.Sprintf("the speed of %s is unknown: %v", w.Name, err), Advice: "run the command again"}
	}

	rate := 0.0 // images per second of one machine
	for _, other := range c.workers {
		if other.Machine == w.Machine {
			rate += 1 / r.ImageSeconds
		}
	}

	batch := uint64(math.Ceil(rate * 2 * float64(r.GradientBytes) / bytesPerSecond))
	summary := fmt.Sprintf(
		"more machines pay off from a batch size of about %s for %s: %.1f MB of gradients at %s Mbit/s, %.0f images/s on one machine",
		quantity.Thousands(batch), r.Workload, float64(r.GradientBytes)/1e6, formatMbits(bytesPerSecond), rate)
	return Finding{Group: "Scaling", Name: "batch size", Mark: MarkOK, Found: summary}
}
