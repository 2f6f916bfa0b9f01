package coordinator

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
)

func TestListingWaitsBrieflyForTheCopyOfARestoredJob(t *testing.T) {
	simulated(t, func(t *testing.T, nw network) {
		c := nw.newCluster(t, 1, nil)
		job := c.submit(testSpec).Id
		c.controlJob(job, mppb.SteerRequest_CANCEL, codes.OK)
		node := c.leader()
		node.fsm.mu.Lock()
		node.fsm.state.Job(job).AwaitsCopy = true // as after a restore
		node.fsm.mu.Unlock()

		isAwaitingAfterListing := func() (isAwaiting bool) {
			err := c.callLeader(func(ctx context.Context, to mppb.ClusterClient) error {
				_, err := to.ListFiles(ctx, &mppb.JobName{Id: job})
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			node.fsm.read(func(s *membership.State) { isAwaiting = s.Job(job).AwaitsCopy })
			return isAwaiting
		}
		if !isAwaitingAfterListing() {
			t.Fatal("the job stopped waiting, although nothing has read its copy")
		}

		adopted := make(chan error, 1)
		time.AfterFunc(time.Second, func() { adopted <- node.Files.MarkReconciled(t.Context(), []string{job}) })
		if isAwaitingAfterListing() {
			t.Error("the files were listed before the copy was adopted")
		}
		if err := <-adopted; err != nil {
			t.Error(err)
		}
	})
}
