package coordinator

import (
	"context"
	"strings"
	"testing"

	"mp/protocol/mppb"
	"mp/test/testutil"
)

// Control characters in text from clients and workers are removed before it is stored or displayed.
func TestRequestTextIsSanitized(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	job := c.submit(strings.Replace(testSpec, "test", `te\u001b[2Jst`, 1))
	if !strings.Contains(string(job.Spec), "te [2Jst") {
		t.Errorf("the specification is %s", job.Spec)
	}
	var paused *mppb.Job
	err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
		paused, err = cluster.Steer(ctx, &mppb.SteerRequest{Id: job.Id, Verb: mppb.SteerRequest_PAUSE, By: "eve\x1b[2J"})
		return err
	})
	if err != nil || !strings.HasSuffix(paused.Reason, "requested by eve [2J") {
		t.Errorf("pause: got reason %q, %v", paused.GetReason(), err)
	}
	w := c.startWorker("cpu:0", func(h *mppb.Hello) { h.Name = "gpu\nERROR all is lost" })
	testutil.WaitUntil(t, "the worker is admitted", func() bool { id, _ := w.current(); return id != 0 })
	var all *mppb.WorkersReply
	err = c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
		all, err = cluster.Workers(ctx, &mppb.WorkersRequest{})
		return err
	})
	if err != nil || len(all.Workers) != 1 || !strings.Contains(all.Workers[0].Name, "gpu ERROR all is lost") {
		t.Errorf("the workers are %v, %v", all.GetWorkers(), err)
	}
}
