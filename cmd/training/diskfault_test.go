package training

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/internal/process"
	"mp/test/cmdtest"
	"mp/test/testcluster"
	"mp/test/testutil"
	"mp/worker"
)

func mustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestWorkerWithBrokenDiskIsSetAside(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{
		"loading": {"--init", cmdtest.UntrainedNetwork(t, t.TempDir(), "resnet8", 4), "--mean", "0", "--std", "1"},
		"saving":  nil,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k, scratch := testcluster.New(t, testcluster.Config{}), t.TempDir()
			k.StartWorker("broken", func(c *worker.Config) { c.Scratch = scratch })
			mustSucceed(t, os.RemoveAll(scratch), os.WriteFile(scratch, nil, 0o644))
			args := append(flags, "--model", "resnet8", "--image-size", "32", "--epochs", "1", "--batch-size", "12", "--shards", "1",
				"--threads", "1", "--precision", "fp32", "--pictures=false", "--max-workers", "1")
			id := submitTo(t, k.Addresses(), args...).ID
			isNamed := func() bool {
				_, stdout, _ := cmdtest.Run("jobs", "--coordinator", k.Addresses())
				return strings.Contains(stdout, "\nworker broken (host host-broken, cpu:0) is set aside: cannot write to "+scratch+": not a directory")
			}
			k.Eventually("mp jobs names the worker and the cause", isNamed)
			healthy := k.StartWorker("healthy")
			got := k.Finish(id)

			healthy.Kill()
			mustSucceed(t, os.Remove(scratch))
			testcluster.CheckBitIdentical(t, "the job that changed its worker", got, k.Finish(submitTo(t, k.Addresses(), args...).ID))
			if isNamed() {
				t.Error("the repaired worker is still set aside")
			}
		})
	}
}

func TestWorkerWithBrokenCacheHoldsUpNoJob(t *testing.T) {
	t.Parallel()
	_, address := cmdtest.StartCoordinator(t, "--runs", t.TempDir(), "--expect-workers", "1", "--fail-after", "10s")
	startWorker := func(name, cache, size string) *process.Process {
		return cmdtest.StartProcess(t, "worker", "--coordinator", address, "--cpu", "--threads", "1", "--restart=false", "--listen", "127.0.0.1:0",
			"--scratch", t.TempDir(), "--name", name, "--cache", cache, "--cache-size", size)
	}
	cache := filepath.Join(t.TempDir(), "cache")
	mustSucceed(t, os.WriteFile(cache, nil, 0o644))
	startWorker("broken", cache, "0")
	startWorker("full", t.TempDir(), "1e-9")
	args := cheapOptions(tinyDataset(t, 1))
	awaitNamed := func(id string) {
		for name, cause := range map[string]string{"broken": "not a directory", "full": "too large for the cache"} {
			testutil.WaitUntil(t, "mp jobs names worker "+name+" and the cause", func() bool {
				time.Sleep(200 * time.Millisecond)
				_, rest, _ := strings.Cut(mustRun(t, "jobs", "--coordinator", address), "\n"+name)
				line, _, _ := strings.Cut(rest, "\n")
				return strings.Contains(line, "is set aside: for "+id) && strings.Contains(line, cause)
			})
		}
	}
	first := submitTo(t, address, args...).ID
	awaitNamed(first)
	healthy := startWorker("healthy", t.TempDir(), "0")
	awaitDone(t, address, first)

	healthy.Signal(syscall.SIGKILL)
	<-healthy.Done
	second := submitTo(t, address, args...).ID
	awaitNamed(second)
	mustSucceed(t, os.Remove(cache))
	awaitDone(t, address, second)
}
