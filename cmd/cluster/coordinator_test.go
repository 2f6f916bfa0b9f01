package cluster

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// A scheduler signals all processes of a cluster at once. The coordinator keeps running until the
// worker has saved the job.
func TestCoordinatorLingersUntilJobIsSaved(t *testing.T) {
	t.Parallel()
	const minUpdates = 10 // well before the first regular checkpoint, at the end of epoch 1
	args, _ := cmdtest.TrainArgs(t, 800)
	images, runs := args[1], t.TempDir()
	coordinator, address := cmdtest.StartCoordinator(t, "--runs", runs, "--nats", "none", "--linger", "1m")
	worker := cmdtest.StartProcess(t, "worker", "--cpu", "--data", images, "--coordinator", address)
	if code, _, stderr := cmdtest.Run("submit", images, "--cpu", "--model", "simplenet", "--image-size", "32", "--batch-size", "8", "--shards", "1", "--epochs", "50", "--pictures=false", "--coordinator", address); code != exitcode.Done {
		t.Fatal(stderr)
	}
	testutil.WaitUntil(t, "the job has made progress", func() bool {
		_, stdout, _ := cmdtest.Run("jobs", "--json", "--coordinator", address)
		var all struct {
			Jobs []struct{ Update int }
		}
		return json.Unmarshal([]byte(stdout), &all) == nil && len(all.Jobs) == 1 && all.Jobs[0].Update >= minUpdates
	})
	coordinator.Signal(syscall.SIGTERM)
	worker.Signal(syscall.SIGTERM)
	<-worker.Done
	<-coordinator.Done
	if worker.Code != exitcode.Drained {
		t.Errorf("the worker exited with %d:\n%s", worker.Code, strings.Join(process.LastLines(worker.Log, 20), "\n"))
	}
	found, err := filepath.Glob(filepath.Join(runs, "[^.]*"))
	if err != nil || len(found) != 1 {
		t.Fatalf("runs %v, %v", found, err)
	}
	if newest, _, err := checkpoint.Latest(found[0]); err != nil || filepath.Base(newest) < fmt.Sprintf("update-%08d", minUpdates) {
		t.Errorf("the newest checkpoint is %q, %v; want one of update %d or later:\n%s", newest, err, minUpdates, strings.Join(process.LastLines(coordinator.Log, 20), "\n"))
	}
}
