package cmd

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"mp/checkpoint"
	"mp/localcluster"
	"mp/test/testutil"
)

// startProcess runs a command until the test ends.
func startProcess(t *testing.T, args ...string) *localcluster.Process {
	t.Helper()
	p, err := localcluster.StartProcess(localcluster.ProcessConfig{Name: args[0], Program: os.Args[0], Args: args, Log: filepath.Join(t.TempDir(), "log")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Signal(syscall.SIGKILL); <-p.Done })
	return p
}

func startCoordinatorProcess(t *testing.T, flags ...string) (p *localcluster.Process, address string) {
	t.Helper()
	p = startProcess(t, append([]string{"coordinator", "--listen", "127.0.0.1:0", "--data-dir", t.TempDir(), "--http", "none", "--json"}, flags...)...)
	var at serving
	testutil.Until(t, "the coordinator listens", func() bool {
		for _, line := range localcluster.LastLines(p.Log, 20) {
			if json.Unmarshal([]byte(line), &at) == nil && at.Address != "" {
				return true
			}
		}
		return false
	})
	return p, at.Address
}

// A scheduler tells all processes of a cluster to stop at once. The coordinator goes on until the worker has saved the job.
func TestACoordinatorLingersUntilTheJobIsSaved(t *testing.T) {
	t.Parallel()
	const least = 10 // updates, far from the end of the first epoch, where the first checkpoint would be
	args, _ := runOn(t, 800)
	images, runs := args[1], t.TempDir()
	coordinator, address := startCoordinatorProcess(t, "--runs", runs, "--nats", "none", "--linger", "1m")
	worker := startProcess(t, "worker", "--cpu", "--data", images, "--coordinator", address)
	if code, _, stderr := callMain("submit", images, "--cpu", "--model", "simplenet", "--image-size", "32", "--batch-size", "8", "--shards", "1", "--epochs", "50", "--pictures=false", "--coordinator", address); code != localcluster.ExitDone {
		t.Fatal(stderr)
	}
	testutil.Until(t, "it has trained", func() bool {
		_, stdout, _ := callMain("jobs", "--json", "--coordinator", address)
		var all struct {
			Jobs []struct{ Update int }
		}
		return json.Unmarshal([]byte(stdout), &all) == nil && len(all.Jobs) == 1 && all.Jobs[0].Update >= least
	})
	coordinator.Signal(syscall.SIGTERM)
	worker.Signal(syscall.SIGTERM)
	<-worker.Done
	<-coordinator.Done
	if worker.Code != localcluster.ExitDrained {
		t.Errorf("the worker ended with %d:\n%s", worker.Code, strings.Join(localcluster.LastLines(worker.Log, 20), "\n"))
	}
	found, err := filepath.Glob(filepath.Join(runs, "[^.]*"))
	if err != nil || len(found) != 1 {
		t.Fatalf("runs %v, %v", found, err)
	}
	if newest, _, err := checkpoint.Latest(found[0]); err != nil || filepath.Base(newest) < fmt.Sprintf("update-%08d", least) {
		t.Errorf("the newest checkpoint is %q, %v; want one of update %d or later:\n%s", newest, err, least, strings.Join(localcluster.LastLines(coordinator.Log, 20), "\n"))
	}
}
