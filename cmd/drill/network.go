package drill

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"time"

	"mp/internal/protocol/mppb"
	"mp/internal/quantity"
)

// A drillRun is a running drill with its cluster. r.machines holds a simulated host for each
// process, and a link value sets the faults between two hosts; link{} has none. check and
// checkWithin add an assertion to the drill's result. FailAfter is the heartbeat timeout.
// waitForRecovery returns the times from a fault to the first warning ("detection time") and to the
// next commit ("next step"), and that warning's text ("root cause").

// startWorkersOnHosts starts n workers and the job, and returns the workers' simulated hosts.
func (r *drillRun) startWorkersOnHosts(ctx context.Context, n int) ([]*host, error) {
	if err := r.startWorkers(ctx, n); err != nil {
		return nil, err
	}
	var all []*host
	for i := 1; i <= n; i++ {
		h, err := r.machines.getOrCreate(workerName(i))
		if err != nil {
			return nil, err
		}
		all = append(all, h)
	}
	return all, nil
}

// setLinks applies the faults l to all links, except those of the observer, the host from which the
// drill queries the cluster.
func (r *drillRun) setLinks(l link) {
	for name, a := range r.machines.all {
		for other, b := range r.machines.all {
			if name != observer && other != observer && name < other {
				r.machines.network.setLink(a, b, l)
			}
		}
	}
}

// maxNetworkStall is how long training may stall on a degraded or partitioned network.
const maxNetworkStall = 30 * time.Second

// checkProgress waits until n steps are committed on a faulty network and checks that training did
// not stall. It stores the detection and recovery times, prints the view changes, and calls repair,
// also after a timeout.
func (r *drillRun) checkProgress(ctx context.Context, n uint64, repair func()) error {
	at, startUpdate := time.Now(), r.JobStatus().GetUpdate()
	err := r.waitFor(ctx, 90*time.Second, quantity.Count(int(n), "step", "steps"), func() bool { return r.JobStatus().GetUpdate() >= startUpdate+n })
	r.checkWithin("longest time without a step during the fault", max(r.longestPause(at), time.Since(r.lastCommit(at))), maxNetworkStall)
	if warnings := r.eventsSince(at, isWarning); len(warnings) > 0 {
		detected := time.Unix(0, warnings[0].Time)
		r.recordLatency(detected.Sub(at), detected.Sub(at)+r.timeToNextCommit(detected))
	}
	// View events with RecoverSeconds report a recovery, not a new view.
	views := r.eventsSince(at, func(e *mppb.Event) bool { return e.Topic == "view" && e.RecoverSeconds == 0 })
	for _, e := range views {
		fmt.Fprintf(r.out, "  view %d at update %d: %s\n", e.View, e.Update, e.Text)
	}
	repair()
	return err
}

// lastCommit returns the time of the last commit, or since if that is later.
func (f *TestCluster) lastCommit(since time.Time) time.Time {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if n := len(f.Commits); n > 0 && f.Commits[n-1].at.After(since) {
		return f.Commits[n-1].at
	}
	return since
}

// drillCut partitions two of three workers from each other. Both still reach the third and the
// coordinator.
func drillCut(ctx context.Context, r *drillRun) error {
	h, err := r.startWorkersOnHosts(ctx, 3)
	if err != nil {
		return err
	}
	r.machines.network.setLink(h[0], h[1], link{loss: 1})
	if err := r.checkProgress(ctx, 20, func() { r.machines.network.setLink(h[0], h[1], link{}) }); err != nil {
		return err
	}
	return r.WaitForWorkers(ctx, 3)
}

// drillOneWay drops the packets between two workers in one direction.
func drillOneWay(ctx context.Context, r *drillRun) error {
	h, err := r.startWorkersOnHosts(ctx, 3)
	if err != nil {
		return err
	}
	r.machines.network.setOneWay(h[1], h[0], link{loss: 1})
	if err := r.checkProgress(ctx, 20, func() { r.machines.network.setLink(h[0], h[1], link{}) }); err != nil {
		return err
	}
	return r.WaitForWorkers(ctx, 3)
}

// drillLoss drops 5 % of the packets on every link.
func drillLoss(ctx context.Context, r *drillRun) error {
	if _, err := r.startWorkersOnHosts(ctx, 3); err != nil {
		return err
	}
	r.setLinks(link{loss: 0.05})
	return r.checkProgress(ctx, 40, func() { r.setLinks(link{}) })
}

// drillDelay delays the packets on every link by 100 ms.
func drillDelay(ctx context.Context, r *drillRun) error {
	if _, err := r.startWorkersOnHosts(ctx, 3); err != nil {
		return err
	}
	r.setLinks(link{delay: 100 * time.Millisecond})
	return r.checkProgress(ctx, 20, func() { r.setLinks(link{}) })
}

// drillHalfOpen disconnects a host and kills its worker. No FIN or RST is delivered, so every
// connection to it stays half-open.
func drillHalfOpen(ctx context.Context, r *drillRun) error {
	h, err := r.startWorkersOnHosts(ctx, 3)
	if err != nil {
		return err
	}
	victim := r.Workers[workerName(2)]
	at := time.Now()
	setHostLinks := func(l link) {
		for _, other := range r.machines.all {
			if other != h[1] {
				r.machines.network.setLink(h[1], other, l)
			}
		}
	}
	setHostLinks(link{loss: 1})
	victim.Signal(syscall.SIGKILL)
	<-victim.Done
	detected, next, _, err := r.waitForRecovery(ctx, at)
	if err != nil {
		return err
	}
	limit := r.FailAfter * 3 / 2
	r.checkWithin("detection time", detected, limit)
	r.checkWithin("next step", next, limit+2*time.Second)
	if err := r.waitMoreUpdates(ctx, 5); err != nil {
		return err
	}
	setHostLinks(link{})
	if _, err := r.StartWorker(2); err != nil {
		return err
	}
	return r.WaitForWorkers(ctx, 3)
}

// drillSlowSender limits the bandwidth from one worker to the other.
func drillSlowSender(ctx context.Context, r *drillRun) error {
	h, err := r.startWorkersOnHosts(ctx, 2)
	if err != nil {
		return err
	}
	const slow = 2 << 20 // bytes per second
	r.machines.network.setOneWay(h[1], h[0], link{rate: slow})
	if err := r.checkReportedSlow(ctx, workerName(2)); err != nil {
		return err
	}
	if err := r.waitMoreUpdates(ctx, 50); err != nil {
		return err
	}
	r.machines.network.setOneWay(h[1], h[0], link{}) // the rest of the job would take many times as long
	return nil
}

// handshakePackets is an upper bound on the full-size packets of a TLS handshake.
const handshakePackets = 20

// drillCorruptGradient flips a bit of a gradient in transit between two workers.
func drillCorruptGradient(ctx context.Context, r *drillRun) error {
	h, err := r.startWorkersOnHosts(ctx, 2)
	if err != nil {
		return err
	}
	flipped := make(chan time.Time, 1)
	r.machines.network.setOneWay(h[0], h[1], link{corrupt: newBitFlipper(0, workerPort, handshakePackets, func() { flipped <- time.Now() })})
	select {
	case at := <-flipped:
		if err := r.checkCorruptionDetected(ctx, at); err != nil {
			return err
		}
	case <-time.After(20 * time.Second):
		return fmt.Errorf("no full packet was sent from worker 1 to worker 2 within 20 s")
	case <-ctx.Done():
		return ctx.Err()
	}
	return r.WaitForWorkers(ctx, 2)
}

// drillCorruptState flips a bit of the training state while a joining worker copies it from the only
// member.
func drillCorruptState(ctx context.Context, r *drillRun) error {
	h, err := r.startWorkersOnHosts(ctx, 1)
	if err != nil {
		return err
	}
	joiner, err := r.machines.getOrCreate(workerName(2))
	if err != nil {
		return err
	}
	flipped := make(chan time.Time, 1)
	r.machines.network.setOneWay(h[0], joiner, link{corrupt: newBitFlipper(workerPort, 0, handshakePackets, func() { flipped <- time.Now() })})
	if _, err := r.StartWorker(2); err != nil {
		return err
	}
	select {
	case at := <-flipped:
		if err := r.checkCorruptionDetected(ctx, at); err != nil {
			return err
		}
	case <-time.After(time.Minute):
		return fmt.Errorf("no full packet was sent from worker 1 to the joining worker within a minute")
	case <-ctx.Done():
		return ctx.Err()
	}
	return r.WaitForWorkers(ctx, 2)
}

// checkCorruptionDetected checks that the bit flip at the given time is reported and that training
// resumes.
func (r *drillRun) checkCorruptionDetected(ctx context.Context, at time.Time) error {
	detected, next, text, err := r.waitForRecovery(ctx, at)
	if err != nil {
		return err
	}
	r.checkWithin("detection time", detected, 2*r.FailAfter)
	r.checkWithin("next step", next, 2*r.FailAfter+2*time.Second)
	detector := "checksum"
	if r.secret != "" {
		detector = "MAC" // TLS detects it first
	}
	r.check(strings.Contains(text, detector), "root cause", text, "names the "+detector)
	return nil
}
