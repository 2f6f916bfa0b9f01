package coordinator

import (
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc/codes"

	"mp/internal/protocol/mppb"
)

// A pruned checkpoint stays on disk briefly. If it were recorded again when the job ends, every
// later fetch would fail on it.
func TestPrunedCheckpointIsNotRecordedAgain(t *testing.T) {
	t.Parallel()
	const pruned, described = "checkpoints/update-00000100/model.safetensors", "job.yaml"
	c := newCluster(t, 1, nil)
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
	isRecorded := func(name string) bool {
		f, err := n.findFile(job, name)
		return err == nil && f.record.Path != ""
	}
	c.waitFor("the run's files are recorded", func() bool { return isRecorded(described) })
	if isRecorded(pruned) {
		t.Errorf("%s was recorded", pruned)
	}
}
