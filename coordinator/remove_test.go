package coordinator

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

func (c *testCluster) controlJob(job string, verb mppb.SteerRequest_Verb, want codes.Code) {
	c.t.Helper()
	err := c.callLeader(func(ctx context.Context, cluster mppb.ClusterClient) error {
		_, err := cluster.Steer(ctx, &mppb.SteerRequest{Id: job, Verb: verb})
		return err
	})
	if status.Code(err) != want {
		c.t.Fatalf("%s %s: %v, want %s", verb, job, err, want)
	}
}

func TestRemovedRunIsDeletedOncePerNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	testutil.WaitUntil(t, "the cluster level is raised", func() (raised bool) {
		c.leader().fsm.read(func(s *membership.State) { raised = s.Level == membership.Level })
		return raised
	})
	before := c.submit(testSpec).Id // shares the run directory
	c.controlJob(before, mppb.SteerRequest_CANCEL, codes.OK)
	job := c.submit(testSpec).Id
	c.startUploader()
	if err := c.uploadCheckpoint(job, "update-00000100", "latest", 100, "weights"); err != nil {
		t.Fatal(err)
	}
	c.controlJob(before, mppb.SteerRequest_REMOVE, codes.OK)
	c.controlJob(job, mppb.SteerRequest_REMOVE, codes.FailedPrecondition)
	for _, n := range c.nodes {
		testutil.WaitUntil(t, n.cfg.ID+" has the checkpoint", func() bool { return len(n.Jobs()) == 1 && n.readRunFile("checkpoints/latest") != "" })
	}
	c.controlJob(job, mppb.SteerRequest_CANCEL, codes.OK)
	offline := c.leader()
	c.stopNode(offline, nil)
	c.controlJob(job, mppb.SteerRequest_REMOVE, codes.OK)
	c.controlJob(job, mppb.SteerRequest_REMOVE, codes.NotFound)
	c.startNode(offline)
	for _, n := range c.nodes {
		testutil.WaitUntil(t, n.cfg.ID+" has no runs", func() bool {
			left, err := os.ReadDir(n.cfg.RunsDir)
			return err == nil && len(left) == 0
		})
	}

	c.stopNode(offline, nil)
	// A user restores a copy. Only a file that mp creates shows a removal, which keeps all others.
	restored := filepath.Join(offline.cfg.RunsDir, "run", rundir.MetricsFile)
	if err := os.MkdirAll(filepath.Dir(restored), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(restored, []byte("{}\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	checkKept := func(after string, ready func(*membership.State) bool) {
		t.Helper()
		c.startNode(offline)
		testutil.WaitUntil(t, "the node has applied the log after "+after, func() (has bool) {
			offline.fsm.read(func(s *membership.State) { has = ready(s) })
			return has
		})
		if err := offline.Files.RemoveRuns(c.context()); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(restored); err != nil {
			t.Fatalf("after %s the directory was removed a second time: %v", after, err)
		}
		c.stopNode(offline, nil)
	}
	hasRemoval := func(s *membership.State) bool { return len(s.Removals) == 1 }
	checkKept("a restart", hasRemoval)
	c.loseDisk(offline)
	checkKept("the loss of its data directory", hasRemoval)
	for _, n := range c.nodes {
		c.stopNode(n, nil)
	}
	if _, err := Recover(offline.cfg.DataDir, offline.cfg.ID); err != nil {
		t.Fatal(err)
	}
	offline.cfg.Peers = nil
	checkKept("a recovery", func(s *membership.State) bool { return s.Index > restoreIDOffset })
}
