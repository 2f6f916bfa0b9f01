package coordinator

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
	"mp/test/testutil"
)

// findRecord returns a job's file in the node's state, or the zero value.
func (n *testNode) findRecord(job, path string) (record membership.FileState) {
	n.fsm.read(func(s *membership.State) {
		for _, f := range s.Job(job).Files {
			if f.Path == path {
				record = f
			}
		}
	})
	return record
}

// A pruned checkpoint stays on disk briefly. If it were recorded again when the job ends, every
// later fetch would fail on it.
func TestPrunedCheckpointIsNotRecordedAgain(t *testing.T) {
	simulated(t, testPrunedCheckpointIsNotRecordedAgain)
}

func testPrunedCheckpointIsNotRecordedAgain(t *testing.T, nw network) {
	const pruned, described = "checkpoints/update-00000100/model.safetensors", "job.yaml"
	c := nw.newCluster(t, 1, nil)
	n := c.leader()
	job := c.submit(testSpec).Id
	for _, name := range []string{pruned, described} {
		path := filepath.Join(n.cfg.RunsDir, "run", name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("content"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	c.controlJob(job, mppb.SteerRequest_CANCEL, codes.OK)
	isRecorded := func(name string) bool { return n.findRecord(job, name).Path != "" }
	testutil.WaitUntil(t, "the run's files are recorded", func() bool { return isRecorded(described) })
	time.Sleep(10 * time.Second) // simulated time, so that this scan and several more are complete
	if n.readRunFile(pruned) == "" {
		t.Fatalf("%s was not on disk during the scans", pruned)
	}
	if isRecorded(pruned) {
		t.Errorf("%s was recorded", pruned)
	}
}

// The previous leader stored a file and recorded only its own replica. With one coordinator down, the majority needs the new leader's.
func TestLeaderRecordsItsOwnReplica(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, longHeartbeatTimeout)
	job, leader, other := c.submit(testSpec).Id, c.leader(), c.nodes[0]
	if other == leader {
		other = c.nodes[1]
	}
	const name, content = "checkpoints/update-00000100/model.safetensors", "content"
	path := filepath.Join(other.cfg.RunsDir, "run", name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
		t.Fatal(err)
	}
	file := membership.FileState{Path: name, Size: uint64(len(content)), SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte(content)))}
	replica := &membership.File{Job: job, Node: other.cfg.ID, File: file}
	if _, err := leader.leading.Load().propose(c.context(), membership.Command{File: replica}); err != nil {
		t.Fatal(err)
	}
	testutil.WaitUntil(t, "all replicas are recorded", func() bool { return len(leader.findRecord(job, name).Nodes) == 3 })
}
