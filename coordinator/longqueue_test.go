package coordinator

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

// The options of an exported model include its graph. The queue is also long enough for pauses between decisions.
func TestLongQueueOfLargeJobsIsListedAndScheduled(t *testing.T) {
	t.Parallel()
	const jobs, graphBytes = 80, 60 << 10
	c := newCluster(t, 1, longHeartbeatTimeout)
	spec := strings.Replace(testSpec, "{", fmt.Sprintf(`{"graph": %q, `, strings.Repeat("g", graphBytes)), 1)
	for range jobs {
		err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) error {
			_, err := cluster.Submit(ctx, &mppb.SubmitRequest{Spec: []byte(spec)})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	var listed []*mppb.Job
	err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) (err error) {
		listed, err = client.ListCurrentJobs(ctx, cluster)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(listed) != jobs {
		t.Errorf("got %d jobs, want %d", len(listed), jobs)
	}

	w := c.startWorker("cpu:0")
	testutil.WaitUntil(t, "the worker trains", func() bool { return w.inView(1) })
}
