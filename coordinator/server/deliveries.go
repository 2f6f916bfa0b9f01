package server

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"mp/coordinator/delivery"
	"mp/coordinator/membership"
	"mp/coordinator/runfiles"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// Limits of the deliveries at shutdown.
const (
	handoverTimeout  = 3 * time.Second // in all, if another coordinator can take them over
	finalCopyTimeout = time.Minute     // otherwise, for a copy that makes no progress
	mlflowTimeout    = 5 * time.Second // and for MLflow; also at the end of a job
)

// deliveries connects the queues of package delivery to the node's targets.
type deliveries struct {
	srv    *Server
	config Config
	queues map[membership.Target]*delivery.Queue

	cancel  context.CancelFunc
	running sync.WaitGroup
	// flushed has the targets that got everything before the coordinator stopped.
	flushed sync.Map
}

func newDeliveries(srv *Server, c Config) *deliveries {
	d := &deliveries{srv: srv, config: c, queues: map[membership.Target]*delivery.Queue{}}
	copies := delivery.Config{Target: membership.TargetCheckpoints, Content: "checkpoints"}
	if srv.copier != nil {
		copies.Sender = srv.copier
	}
	tracking := delivery.Config{Target: membership.TargetMLflow, Content: "metrics"}
	if c.Track.URL != "" {
		tracking.Sender = newMLflowSender(srv, c)
	}
	replicas := delivery.Config{Target: membership.TargetReplicas, IsPassive: true}
	if !c.Coordinator.Embedded {
		replicas.Sender = replicaChecker{srv}
	}

	for _, q := range []delivery.Config{copies, tracking, replicas} {
		q.Node = srv.Coordinator.Node()
		q.NodeID = c.Coordinator.ID
		q.Destination = func() string { return d.nameDestination(q.Target) }
		q.IsPermanent = isPermanent
		q.IsEmbedded = c.Coordinator.Embedded
		q.Log = c.Log
		d.queues[q.Target] = delivery.New(q)
	}
	return d
}

// nameDestination implements delivery.Config.Destination. MLflow's name omits the server and the experiment, so that
// changing them does not export old runs again.
func (d *deliveries) nameDestination(target membership.Target) string {
	switch {
	case target == membership.TargetCheckpoints:
		return d.config.Copies.destination
	case target == membership.TargetMLflow && d.config.Track.URL != "":
		return "MLflow"
	case target == membership.TargetReplicas && d.srv.Coordinator.HasPeers():
		return "the other coordinators"
	}
	return ""
}

func (d *deliveries) start() {
	var ctx context.Context
	ctx, d.cancel = context.WithCancel(context.Background())
	for _, q := range d.queues {
		d.running.Go(func() { q.Run(ctx) })
	}
}

// stop ends the deliveries, and must precede the coordinator's stop. A leader leaves the slow ones to its successor.
// Without a successor it completes them, and the error names the files that it could not copy.
func (d *deliveries) stop() error {
	d.cancel()
	flushAll := func(ctx context.Context) error {
		d.running.Wait()
		return d.flush(ctx, func(membership.Target) bool { return true })
	}
	canHandOver := d.srv.Coordinator.HasPeers() && d.srv.Coordinator.IsLeader()
	if !canHandOver {
		return flushAll(context.Background())
	}

	ctx, cancel := context.WithTimeout(context.Background(), handoverTimeout)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- flushAll(ctx) }() // a write to a hung file system ignores ctx
	select {
	case err := <-result:
		if err == nil {
			return nil
		}
	case <-ctx.Done():
	}
	d.config.Log.Warn("leaving incomplete deliveries to the next leader")
	return nil
}

// finish delivers the last events after the logs are closed, unless the next leader does. It does nothing for nil.
func (d *deliveries) finish() error {
	if d == nil || d.srv.Coordinator.HasPeers() {
		return nil
	}
	return d.flush(context.Background(), func(target membership.Target) bool {
		_, works := d.flushed.Load(target)
		return works
	})
}

// flush completes the deliveries to the selected external targets. A failure of MLflow is only a warning.
func (d *deliveries) flush(ctx context.Context, isSelected func(membership.Target) bool) error {
	flushTarget := func(target membership.Target, timeout time.Duration) error {
		if !isSelected(target) {
			return nil
		}
		err := d.queues[target].Flush(ctx, timeout)
		if err == nil {
			d.flushed.Store(target, true)
		}
		return err
	}

	var tracking sync.WaitGroup
	defer tracking.Wait()
	tracking.Go(func() {
		err := flushTarget(membership.TargetMLflow, mlflowTimeout)
		if err == nil {
			return
		}
		text := fmt.Sprintf("MLflow lacks the latest metrics until the next start: %v", err)
		d.config.Log.Warn(text)
		if d.config.Track.Warn != nil {
			d.config.Track.Warn(text)
		}
	})
	if err := flushTarget(membership.TargetCheckpoints, finalCopyTimeout); err != nil {
		// Not wrapped: the local run is complete, so this must not count as bad input.
		return fmt.Errorf("the latest files were not copied to %s; they are in %s: %v", d.config.Copies.destination, d.config.Coordinator.RunsDir, err)
	}
	return nil
}

// readStats returns the values of the node's metrics.
func (srv *Server) readStats() metrics.ClusterStats {
	stats := srv.Coordinator.Facts()
	pending := map[membership.Target]int{}
	srv.Coordinator.Node().ReadState(func(s *membership.State) {
		for _, d := range s.Deliveries {
			pending[d.Target]++
		}
	})
	for target, q := range srv.deliveries.queues {
		failing, failures := q.CountFailures()
		stats.Deliveries = append(stats.Deliveries, metrics.DeliveryStats{Target: string(target), Pending: pending[target], Failing: failing})
		if target == membership.TargetCheckpoints {
			stats.FailingCopies = failing
			stats.CopyFailures = failures
		}
	}
	return stats
}

// gatherRun fetches the files that a delivery needs. A leader that cannot store them steps down, because only the
// leader delivers.
func (srv *Server) gatherRun(ctx context.Context, job string, isWanted func(rundir.Kind) bool) error {
	err := srv.Coordinator.Files.GatherRun(ctx, job, isWanted)
	if runfiles.IsDiskFailure(err) {
		srv.Coordinator.ReportWriteError(err)
	}
	return err
}

// findRunOwner returns the newest job that uses the run directory of the given one. It returns nil if that directory
// is not this node's to deliver, as after a rename of the run of `mp train`.
func (srv *Server) findRunOwner(job string) (*mppb.Job, error) {
	j, err := srv.Coordinator.Job(job)
	if err != nil {
		return nil, err
	}
	isRenamed := srv.Runs.fixedRun != "" && j.Directory != srv.Runs.fixedRun
	if isRenamed || !filepath.IsLocal(j.Directory) {
		return nil, nil
	}

	newest := job
	srv.Coordinator.Node().ReadState(func(s *membership.State) {
		for _, other := range s.Jobs {
			if other.Directory == j.Directory && other.Submitted > j.Submitted {
				newest = other.ID
			}
		}
	})
	if newest == job {
		return j, nil
	}
	return srv.Coordinator.Job(newest)
}

// replicaChecker is the delivery.Sender for the other coordinators.
type replicaChecker struct{ srv *Server }

func (r replicaChecker) Send(ctx context.Context, a delivery.Attempt) error {
	j, err := r.srv.findRunOwner(a.Job)
	if j == nil || client.IsActive(j.State) { // a job that continues the run adds its own delivery when it ends
		return err
	}
	return r.srv.Coordinator.Files.CheckReplicas(ctx, j.Id)
}

func (replicaChecker) Forget(string) {}
