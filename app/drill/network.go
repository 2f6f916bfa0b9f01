package drill

import (
	"context"
	"fmt"
	"strings"
	"time"

	"mp/app/faultcluster"
	"mp/internal/quantity"
	"mp/protocol/mppb"
)

// hostOf returns the simulated host of a worker that has been started.
func (r *drillRun) hostOf(number int) *faultcluster.Host {
	return r.Machines.All[faultcluster.WorkerName(number)]
}

// setLinks applies the faults l to all links, except those of the observer, the host from which the
// drill queries the cluster.
func (r *drillRun) setLinks(l faultcluster.Link) {
	for name, a := range r.Machines.All {
		for other, b := range r.Machines.All {
			if name != faultcluster.Observer && other != faultcluster.Observer && name < other {
				r.Machines.Network.SetLink(a, b, l)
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
	at := time.Now()
	startUpdate := r.JobStatus().GetUpdate()
	err := r.WaitFor(ctx, 90*time.Second, quantity.Count(int(n), "step"), func() bool { return r.JobStatus().GetUpdate() >= startUpdate+n })
	r.checkWithin("longest time without a step during the fault", max(r.LongestPause(at), time.Since(r.LastCommit(at))), maxNetworkStall)

	if warnings := r.EventsSince(at, isWarning); len(warnings) > 0 {
		detected := time.Unix(0, warnings[0].Time)
		r.recordLatency(detected.Sub(at), detected.Sub(at)+r.TimeToNextCommit(detected))
	}
	// View events with RecoverSeconds report a recovery, not a new view.
	views := r.EventsSince(at, func(e *mppb.Event) bool { return e.Topic == "view" && e.RecoverSeconds == 0 })
	for _, e := range views {
		fmt.Fprintf(r.host.Log, "  view %d at update %d: %s\n", e.View, e.Update, e.Text)
	}
	repair()
	return err
}

// drillCut partitions two of three workers from each other. Both still reach the third and the
// coordinator.
func drillCut(ctx context.Context, r *drillRun) error {
	r.Machines.Network.SetLink(r.hostOf(1), r.hostOf(2), faultcluster.Link{Loss: 1})
	if err := r.checkProgress(ctx, 20, func() { r.Machines.Network.SetLink(r.hostOf(1), r.hostOf(2), faultcluster.Link{}) }); err != nil {
		return err
	}
	return r.WaitForWorkers(ctx, 3)
}

// drillOneWay drops the packets between two workers in one direction.
func drillOneWay(ctx context.Context, r *drillRun) error {
	r.Machines.Network.SetOneWay(r.hostOf(2), r.hostOf(1), faultcluster.Link{Loss: 1})
	if err := r.checkProgress(ctx, 20, func() { r.Machines.Network.SetLink(r.hostOf(1), r.hostOf(2), faultcluster.Link{}) }); err != nil {
		return err
	}
	return r.WaitForWorkers(ctx, 3)
}

// drillLoss drops 5 % of the packets on every link.
func drillLoss(ctx context.Context, r *drillRun) error {
	r.setLinks(faultcluster.Link{Loss: 0.05})
	return r.checkProgress(ctx, 40, func() { r.setLinks(faultcluster.Link{}) })
}

// drillDelay delays the packets on every link by 100 ms.
func drillDelay(ctx context.Context, r *drillRun) error {
	r.setLinks(faultcluster.Link{Delay: 100 * time.Millisecond})
	return r.checkProgress(ctx, 20, func() { r.setLinks(faultcluster.Link{}) })
}

// drillHalfOpen disconnects a host and kills its worker. No FIN or RST is delivered, so every
// connection to it stays half-open.
func drillHalfOpen(ctx context.Context, r *drillRun) error {
	at := time.Now()
	setHostLinks := func(l faultcluster.Link) {
		for _, other := range r.Machines.All {
			if other != r.hostOf(2) {
				r.Machines.Network.SetLink(r.hostOf(2), other, l)
			}
		}
	}

	setHostLinks(faultcluster.Link{Loss: 1})
	r.Workers[faultcluster.WorkerName(2)].Kill()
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

	setHostLinks(faultcluster.Link{})
	if _, err := r.StartWorker(2); err != nil {
		return err
	}
	return r.WaitForWorkers(ctx, 3)
}

// drillSlowSender limits the bandwidth from one worker to the other.
func drillSlowSender(ctx context.Context, r *drillRun) error {
	const slow = 2 << 20 // bytes per second
	r.Machines.Network.SetOneWay(r.hostOf(2), r.hostOf(1), faultcluster.Link{Rate: slow})
	if err := r.checkReportedSlow(ctx, faultcluster.WorkerName(2)); err != nil {
		return err
	}
	if err := r.waitMoreUpdates(ctx, 50); err != nil {
		return err
	}
	r.Machines.Network.SetOneWay(r.hostOf(2), r.hostOf(1), faultcluster.Link{}) // the rest of the job would take many times as long
	return nil
}

// handshakePackets is an upper bound on the full-size packets of a TLS handshake.
const handshakePackets = 20

// drillCorruptGradient flips a bit of a gradient in transit between two workers.
func drillCorruptGradient(ctx context.Context, r *drillRun) error {
	flipped := make(chan time.Time, 1)
	flip := faultcluster.NewBitFlipper(0, faultcluster.WorkerPort, handshakePackets, func() { flipped <- time.Now() })
	r.Machines.Network.SetOneWay(r.hostOf(1), r.hostOf(2), faultcluster.Link{Corrupt: flip})
	at, err := receive(ctx, flipped, 20*time.Second, "no full packet was sent from worker 1 to worker 2 within 20 s")
	if err != nil {
		return err
	}
	return r.checkCorruptionDetected(ctx, at)
}

// drillCorruptState flips a bit of the training state while a joining worker copies it from the only
// member.
func drillCorruptState(ctx context.Context, r *drillRun) error {
	joiner, err := r.Machines.GetOrCreate(faultcluster.WorkerName(2))
	if err != nil {
		return err
	}

	flipped := make(chan time.Time, 1)
	r.Machines.Network.SetOneWay(r.hostOf(1), joiner, faultcluster.Link{Corrupt: faultcluster.NewBitFlipper(faultcluster.WorkerPort, 0, handshakePackets, func() { flipped <- time.Now() })})
	if _, err := r.StartWorker(2); err != nil {
		return err
	}
	at, err := receive(ctx, flipped, time.Minute, "no full packet was sent from worker 1 to the joining worker within a minute")
	if err != nil {
		return err
	}
	return r.checkCorruptionDetected(ctx, at)
}

// checkCorruptionDetected checks that the bit flip at the given time is reported and that training
// resumes on both workers.
func (r *drillRun) checkCorruptionDetected(ctx context.Context, at time.Time) error {
	detected, next, text, err := r.waitForRecovery(ctx, at)
	if err != nil {
		return err
	}
	r.checkWithin("detection time", detected, 2*r.FailAfter)
	r.checkWithin("next step", next, 2*r.FailAfter+2*time.Second)

	detector := "checksum"
	if r.Secret != "" {
		detector = "MAC" // TLS detects it first
	}
	r.check(strings.Contains(text, detector), "root cause", text, "names the "+detector)
	return r.WaitForWorkers(ctx, 2)
}
