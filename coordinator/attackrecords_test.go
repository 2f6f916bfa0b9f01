package coordinator

import (
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/runfiles"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

func TestAttackRecordsReachEveryNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longHeartbeatTimeout)
	testutil.WaitUntil(t, "the cluster level is raised", func() (raised bool) {
		c.leader().fsm.read(func(s *membership.State) { raised = s.Level == membership.Level })
		return raised
	})
	job := c.submit(testSpec).Id
	pathOf := func(content string) string { return rundir.RecordPath(sha256Hex(content)) }
	upload := func(path, content string, want codes.Code) {
		t.Helper()
		file := &mppb.FileState{Job: job, Path: path, Size: uint64(len(content)), Sha256: sha256Hex(content)}
		_, err := c.clientAt(c.leader().cfg.Listen).UploadWithChecksum(c.context(), file, strings.NewReader(content))
		if status.Code(err) != want {
			t.Fatalf("upload %q: got %v, want %v", content, err, want)
		}
	}
	for i := range runfiles.MaxEarlyResults {
		picture := strconv.Itoa(i)
		upload(rundir.PicturePath(sha256Hex(picture)), picture, codes.OK)
	}
	upload(pathOf("active"), "active", codes.FailedPrecondition)
	c.controlJob(job, mppb.SteerRequest_CANCEL, codes.OK)
	for _, content := range []string{"recent", "archived"} {
		if content == "archived" {
			c.archiveEndedJobs()
		}
		upload(pathOf(content), content, codes.OK)
		upload(pathOf(content), content, codes.OK)
		upload(pathOf(content), "replacement", codes.InvalidArgument)
		for _, n := range c.nodes {
			testutil.WaitUntil(t, n.cfg.ID+" has the record", func() bool { return n.readRunFile(pathOf(content)) == content })
		}
	}
}
