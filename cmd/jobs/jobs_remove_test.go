package jobs

import (
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// A worker without local data trains on the coordinator's dataset. Afterwards the job is removed.
func TestRemoveJobWithServedDataset(t *testing.T) {
	t.Parallel()
	args, _ := cmdtest.ShortTrainArgs(t)
	images, runs := args[1], t.TempDir()
	_, address := cmdtest.StartCoordinator(t, "--runs", runs, "--serve-data", images, "--fail-after", "5s")
	checkOutput := func(wantCode int, want string, args ...string) {
		t.Helper()
		if code, stdout, stderr := cmdtest.Run(append(args, "--coordinator", address)...); code != wantCode || !strings.Contains(stdout+stderr, want) {
			t.Fatalf("%v: code %d, want %d and %q in:\n%s%s", args, code, wantCode, want, stdout, stderr)
		}
	}
	const done, rejected = exitcode.Done, exitcode.BadInput
	checkOutput(done, "job-1", "submit", images, "--cpu", "--model", "simplenet", "--image-size", "32", "--batch-size", "8", "--shards", "1", "--threads", "1",
		"--precision", "fp32", "--channels-last", "--epochs", "1", "--pictures=false")
	checkOutput(rejected, "cancel it first", "jobs", "remove", "1", "--yes")
	cmdtest.StartProcess(t, "worker", "--cpu", "--cache", t.TempDir(), "--coordinator", address)
	testutil.WaitUntil(t, "the job is done", func() bool {
		_, stdout, _ := cmdtest.Run("jobs", "--json", "--coordinator", address)
		return strings.Contains(stdout, `"done"`)
	})
	checkOutput(rejected, "specify the job IDs", "jobs", "remove", "--yes")
	checkOutput(rejected, `job "job-2" not found`, "jobs", "remove", "1", "2", "--yes")
	checkOutput(done, "no job ended", "jobs", "remove", "--older-than", "1h", "--yes")
	checkOutput(done, "would be removed", "jobs", "remove", "1")
	if found, _ := filepath.Glob(filepath.Join(runs, "*", "checkpoints", "latest")); len(found) != 1 {
		t.Fatalf("before --yes the runs have %v", found)
	}
	checkOutput(done, "job-1", "jobs", "remove", "--older-than", "1ns", "--yes")
	checkOutput(rejected, `unknown job "job-1"`, "jobs", "show", "1")
	testutil.WaitUntil(t, "the run is gone", func() bool {
		found, _ := filepath.Glob(filepath.Join(runs, "[^.]*"))
		return len(found) == 0
	})
}
