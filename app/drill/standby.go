package drill

import (
	"context"
	"fmt"
	"time"

	"mp/app/faultcluster"
	"mp/protocol/mppb"
)

// drillStandby adds a worker whose link is so slow that a step takes seconds. The worker must be
// put on standby.
func drillStandby(ctx context.Context, r *drillRun) error {
	far, err := r.Machines.GetOrCreate(faultcluster.WorkerName(2))
	if err != nil {
		return err
	}
	r.Machines.Network.SetLink(r.hostOf(1), far, faultcluster.Link{Rate: 512 << 10}) // bytes per second

	at := time.Now()
	if _, err := r.StartWorker(2); err != nil {
		return err
	}
	standby := func(e *mppb.Event) bool { return e.Topic == "standby" }
	onStandby := func() bool { return len(r.EventsSince(at, standby)) > 0 }
	if err := r.WaitFor(ctx, time.Minute, "worker 2 to be put on standby", onStandby); err != nil {
		return err
	}

	r.recordLatency(time.Since(at), 0) // the detection time; there is no recovery time
	if err := r.waitMoreUpdates(ctx, 50); err != nil {
		return err
	}
	r.check(r.shardCount(faultcluster.WorkerName(1)) > 0 && r.JobStatus().GetWorkers() == 1, "workers 50 steps later", fmt.Sprint(r.JobStatus().GetWorkers()), "only worker 1")
	return nil
}
