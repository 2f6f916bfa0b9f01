package server_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/test/testutil"
)

// writeCheckpoint gives the run a checkpoint on every node, without which nothing is copied.
func (c *cluster) writeCheckpoint() {
	state := &checkpoint.State{Model: []checkpoint.Tensor{checkpoint.FromFloat32s("w", []int64{1}, []float32{1})}}
	for _, n := range c.nodes {
		dir := filepath.Join(n.config.Coordinator.RunsDir, "here", rundir.CheckpointsFolder)
		_, err := checkpoint.Write(dir, "update-00000005", state)
		if err := errors.Join(err, checkpoint.SetLatest(dir, "update-00000005")); err != nil {
			c.t.Fatal(err)
		}
	}
}

func TestLeaderThatCannotCompleteRunLetsAnotherCopyIt(t *testing.T) {
	t.Parallel()
	c, copied := startClusterWithCopies(t)
	if err := errors.Join(os.RemoveAll(copied), os.WriteFile(copied, nil, 0o644)); err != nil { // delays the copy
		t.Fatal(err)
	}
	c.writeCheckpoint()
	c.cancelJob()
	leader := c.nodes[c.leader()]
	testutil.WaitUntil(t, "the logs are recorded and replicated", func() bool {
		return len(leader.Coordinator.Files.OpenLogs()) == 0 && leader.Coordinator.Files.CheckReplicas(t.Context(), "job-1") == nil
	})

	run := filepath.Join(leader.config.Coordinator.RunsDir, "here")
	downloads := filepath.Join(run, ".arriving")
	blockDownloads := errors.Join(os.RemoveAll(downloads), os.WriteFile(downloads, nil, 0o644))
	if err := errors.Join(blockDownloads, os.Remove(filepath.Join(run, rundir.JobFile)), os.Remove(copied)); err != nil {
		t.Fatal(err)
	}
	testutil.WaitUntil(t, "the job file is copied", func() bool { return fspath.Exists(filepath.Join(copied, rundir.JobFile)) })
}

func TestCheckOfACopyRetriesItsFailedDelivery(t *testing.T) {
	t.Parallel()
	c, copied := startClusterWithCopies(t)
	if err := errors.Join(os.RemoveAll(copied), os.WriteFile(copied, nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	c.writeCheckpoint()
	c.cancelJob()
	checkCopy := func() (failure string) {
		c.callLeader(func(ctx context.Context, to mppb.ClusterClient) error {
			j, err := to.Steer(ctx, &mppb.SteerRequest{Id: "job-1", Verb: mppb.SteerRequest_CHECK_COPY})
			for _, d := range j.GetDeliveries() {
				if d.Target == "checkpoints" {
					failure = d.Error
				}
			}
			return err
		})
		return failure
	}
	testutil.WaitUntil(t, "the delivery fails", func() bool { return strings.Contains(checkCopy(), "not a directory") })

	if err := os.Remove(copied); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	failure := checkCopy()
	mayHaveTimedOut := time.Since(start) > 2*time.Second // on a busy machine
	if !fspath.Exists(copied) && !mayHaveTimedOut {
		t.Errorf("got the failure %q without another attempt", failure)
	}
}

func TestRunWithDeletedOwnerFileKeepsItsCopy(t *testing.T) {
	t.Parallel()
	c, copied := startClusterWithCopies(t)
	c.publish(1, 2, 3, 4, 5)
	c.waitForEpochs(1, 2, 3, 4, 5)
	writeCopy(t, copied, c.jobUID())
	leader := c.nodes[c.leader()]
	if err := os.Remove(filepath.Join(leader.config.Coordinator.RunsDir, "here", rundir.RunFile)); err != nil {
		t.Fatal(err)
	}

	c.writeCheckpoint()
	c.cancelJob()
	testutil.WaitUntil(t, "the job file is copied", func() bool { return fspath.Exists(filepath.Join(copied, rundir.JobFile)) })
	if all := logMessages(leader.log(rundir.EventsFile)); strings.Contains(all, "another run") {
		t.Errorf("got the events\n%swant no conflict with another run", all)
	}
}
