package pretendgpu

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/test/testutil"
)

// One `mp worker --all-gpus` must supply both workers that the job waits for, each on its own GPU, and exit when they are dismissed.
func TestWorkerOnAllGPUs(t *testing.T) {
	t.Parallel()
	data, dir, address := generateDataset(t), t.TempDir(), testutil.FreeAddress(t)
	log := filepath.Join(dir, "log")
	settings := []string{"PRETEND_GPUS=2", "PRETEND_LOG=" + log, "MP_COORDINATOR=" + address}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var output bytes.Buffer
	coordinator := exec.CommandContext(t.Context(), program, "coordinator", "--listen", address, "--data-dir", filepath.Join(dir, "state"),
		"--runs", filepath.Join(dir, "runs"), "--http", "none", "--min-workers", "2", "--dismiss")
	coordinator.Env, coordinator.Stdout, coordinator.Stderr = Environ(t, simulatorDir, roleEnv+"=mp"), &output, &output
	if err := coordinator.Start(); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"submit", data, "--model", "simplenet", "--epochs", "1", "--image-size", "32", "--batch-size", "20",
			"--shards", "2", "--precision", "fp32", "--pictures=false"},
		{"worker", "--all-gpus", "--data", data, "--name", "pod", "--scratch", dir},
	} {
		if code, _, stderr := runChild(t, "mp", settings, args...); code != exitcode.Done {
			t.Fatalf("mp %v exited with %d:\n%s", args, code, stderr)
		}
	}
	_ = coordinator.Process.Kill() // it may have exited already
	_ = coordinator.Wait()
	for _, want := range []string{"pod-gpu0", "pod-gpu1", "job-1 is done"} {
		if !strings.Contains(output.String(), want) {
			t.Errorf("the coordinator's log lacks %q:\n%s", want, &output)
		}
	}
	checkOneGPUPerWorker(t, log)

	for _, flag := range []string{"--cpu", "--gpu=0", "--monitor=localhost:http"} {
		if code, _, stderr := runChild(t, "mp", settings, "worker", "--all-gpus", "--data", data, flag); code != exitcode.BadInput {
			t.Errorf("mp worker --all-gpus %s exited with %d:\n%s", flag, code, stderr)
		}
	}
}
