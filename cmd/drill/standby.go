package drill

import (
	"context"
	"fmt"
	"time"

	"mp/protocol/mppb"
)

// drillStandby adds a worker whose link makes a step take seconds.
func drillStandby(ctx context.Context, r *drillRun) error {
	h, err := r.startWorkersOnHosts(ctx, 1)
	if err != nil {
		return err
	}
	far, err := r.machines.at(workerName(2))
	if err != nil {
		return err
	}
	r.machines.network.set(h[0], far, link{rate: 512 << 10})
	at := time.Now()
	if _, err := r.StartWorker(2); err != nil {
		return err
	}
	standby := func(e *mppb.Event) bool { return e.Topic == "standby" }
	if err := r.until(ctx, time.Minute, "worker 2 to be put on standby", func() bool { return len(r.eventsSince(at, standby)) > 0 }); err != nil {
		return err
	}
	r.measured(time.Since(at), 0)
	if err := r.more(ctx, 50); err != nil {
		return err
	}
	r.check(r.shardsOf(workerName(1)) > 0 && r.Now().GetWorkers() == 1, "workers 50 steps later", fmt.Sprint(r.Now().GetWorkers()), "only worker 1")
	return nil
}
