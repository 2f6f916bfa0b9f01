package pretendgpu

import (
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/internal/host"
	"mp/run/metrics"
)

const (
	nextLibtorch    = "PRETEND_LIBTORCH=2.99.0"
	libtorchChanged = "libtorch 2.99.0 instead of " + host.TorchVersion
)

// checkCommand runs mp, and checks its exit code and that it prints each of want.
func checkCommand(t *testing.T, settings, args []string, wantCode int, want ...string) {
	t.Helper()
	code, stdout, stderr := runChild(t, "mp", settings, args...)
	if code != wantCode {
		t.Errorf("got exit code %d, want %d:\n%s%s", code, wantCode, stdout, stderr)
	}
	checkPrinted(t, stdout+stderr, want...)
}

func TestChangedLibtorchIsNamed(t *testing.T) {
	t.Parallel()
	run := train(t, generateDataset(t), nil, append(withDropoutNet(t), "--device", "cpu", "--workers", "1")...).Directory
	if got := metrics.LastStart(run).Libtorch; got != host.TorchVersion {
		t.Fatalf("the run records libtorch %q, want %q", got, host.TorchVersion)
	}
	next := []string{nextLibtorch}
	verify := func(dir string) []string { return []string{"verify", dir, "--all", "--workers", "1"} }

	t.Run("verify", func(t *testing.T) {
		checkCommand(t, next, verify(run), exitcode.BadInput, libtorchChanged)
	})
	t.Run("resume, and verify the last part", func(t *testing.T) {
		resume := []string{"train", "--resume", run, "--epochs", "2", "--workers", "1", "--http", "none"}
		checkCommand(t, next, resume, exitcode.Done, "resuming with "+libtorchChanged)
		checkCommand(t, next, verify(run), exitcode.Done, "updates 1 to 5", "they were computed with libtorch "+host.TorchVersion, "replayed 5 of 10")
	})
}

func TestWorkersWithOtherLibtorchDoNotShareAJob(t *testing.T) {
	t.Parallel()
	data := generateDataset(t)
	c := newMachineCluster(t, 1)
	c.addMachine("a", 1, data)
	c.addMachine("b", 1, data, nextLibtorch)
	c.submit(data, append(withDropoutNet(t), "--epochs", "1", "--batch-size", "8", "--shards", "2")...)

	run, events := c.finish("job-1")
	if want := "starts with 1 worker, and without"; !strings.Contains(events, want) {
		t.Errorf("want %q in:\n%s", want, events)
	}
	version := metrics.LastStart(run).Libtorch
	if shown := c.mp("jobs", "show", "job-1"); version == "" || !strings.Contains(shown, "libtorch  "+version) {
		t.Errorf("want the fetched run's libtorch %q in:\n%s", version, shown)
	}
}
