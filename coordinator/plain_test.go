package coordinator

import (
	"context"
	"strings"
	"testing"

	"mp/protocol/mppb"
)

// What clients and workers say of themselves and of jobs loses what would act on a terminal before anybody else sees it.
func TestTextsOfOthersArePlain(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	job := c.submit(strings.Replace(testSpec, "test", `te\u001b[2Jst`, 1))
	if !strings.Contains(string(job.Spec), "te [2Jst") {
		t.Errorf("the specification is %s", job.Spec)
	}
	var steered *mppb.Job
	err := c.ask(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
		steered, err = cluster.Steer(ctx, &mppb.SteerRequest{Id: job.Id, Verb: mppb.SteerRequest_PAUSE, By: "eve\x1b[2J"})
		return err
	})
	if err != nil || !strings.HasSuffix(steered.Reason, "requested by eve [2J") {
		t.Errorf("the job is steered with the reason %q, %v", steered.GetReason(), err)
	}
	w := c.worker("cpu:0", func(h *mppb.Hello) { h.Name = "gpu\nERROR all is lost" })
	c.until("the worker is welcome", func() bool { id, _ := w.now(); return id != 0 })
	var all *mppb.WorkersReply
	err = c.ask(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
		all, err = cluster.Workers(ctx, &mppb.WorkersRequest{})
		return err
	})
	if err != nil || len(all.Workers) != 1 || !strings.Contains(all.Workers[0].Name, "gpu ERROR all is lost") {
		t.Errorf("the workers are %v, %v", all.GetWorkers(), err)
	}
}
