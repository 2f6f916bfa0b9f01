package coordinator

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
)

// A job stays reachable after a hundred others have ended, also from a node that had neither the entries nor the files.
func TestAnArchivedJobIsReachableUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longSilence)
	c.until("all can apply everything", func() (can bool) {
		c.leader().fsm.read(func(s *membership.State) { can = s.Level == membership.Level })
		return can
	})
	job := c.submit(testSpec).Id
	c.computed()
	if err := c.checkpoint(job, "update-00000100", "latest", 100, "weights"); err != nil {
		t.Fatal(err)
	}
	c.steer(job, mppb.SteerRequest_CANCEL, codes.OK)
	before := c.show(job)
	for i := range 101 {
		err := c.ask(func(ctx context.Context, to mppb.ClusterClient) error {
			j, err := to.Submit(ctx, &mppb.SubmitRequest{Spec: []byte(testSpec), Directory: fmt.Sprint("other-", i), Key: fmt.Sprint(i), MinWorkers: 9})
			if err == nil {
				_, err = to.Steer(ctx, &mppb.SteerRequest{Id: j.Id, Verb: mppb.SteerRequest_CANCEL})
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if n := len(c.leader().Archive()); n != 2 {
		t.Fatalf("%d jobs are archived, want 2", n)
	}

	lost := c.leader()
	for _, n := range c.nodes {
		c.until(n.cfg.ID+" has the checkpoint", func() bool { return n.lies("checkpoints/latest") != "" && n.lies(job+".json") != "" })
	}
	c.end(lost, nil)
	os.RemoveAll(lost.cfg.RunsDir)
	c.start(lost)
	c.until("the run is back", func() bool { return lost.lies("checkpoints/latest") == "update-00000100\n" })

	after := c.show(job)
	if after.Job.State != mppb.Job_CANCELLED || string(after.Job.Spec) != string(before.Job.Spec) || len(after.Checkpoints) != 1 || len(after.Events) < len(before.Events) {
		t.Errorf("archived, the job is\n%v\nwant\n%v", after, before)
	}
	for _, n := range c.nodes {
		to := filepath.Join(t.TempDir(), "latest")
		if _, err := c.clientAt(n.cfg.Listen).Download(c.context(), &mppb.FileName{Job: job, Path: "checkpoints/latest"}, to); err != nil {
			t.Errorf("fetch from %s: %v", n.cfg.ID, err)
		}
	}
	err := c.ask(func(ctx context.Context, to mppb.ClusterClient) error {
		recent, err := to.Jobs(ctx, &mppb.JobsRequest{})
		if err != nil {
			return err
		}
		old, err := to.Jobs(ctx, &mppb.JobsRequest{Page: recent.NextPage})
		if err == nil && (len(recent.Jobs) != 100 || len(old.Jobs) != 2 || old.NextPage != 0 || old.Jobs[0].Id != job || len(old.Jobs[0].Spec) == 0) {
			t.Errorf("listed %d recent jobs, then %v", len(recent.Jobs), old)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, n := range c.nodes { // by hand
		os.RemoveAll(filepath.Join(n.cfg.RunsDir, "other-0"))
	}
	if _, err := c.leader().Job("job-2"); err == nil || !strings.Contains(err.Error(), "mp jobs remove") {
		t.Errorf("a job without its run directory: %v", err)
	}
	c.steer("job-2", mppb.SteerRequest_REMOVE, codes.OK)
	c.steer(job, mppb.SteerRequest_REMOVE, codes.OK)
	c.steer(job, mppb.SteerRequest_REMOVE, codes.NotFound)
	for _, n := range c.nodes {
		c.until(n.cfg.ID+" has deleted the run", func() bool { return n.lies(job+".json") == "" })
	}
}
