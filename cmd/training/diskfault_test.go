package training

import (
	"errors"
	"os"
	"strings"
	"testing"

	"mp/test/cmdtest"
	"mp/test/testcluster"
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
