package pretendgpu

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/test/testenv"
	"mp/test/testutil"
)

// Two GPU types train one job together only with --mixed-devices, at a precision that both support.
// mp verify rejects the run.
func TestMixedGPUTypes(t *testing.T) {
	testenv.Long(t)
	data, dir, address := generateDataset(t), t.TempDir(), testutil.FreeAddress(t)
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	start := func(capability string, args ...string) {
		var log bytes.Buffer
		c := exec.CommandContext(t.Context(), program, args...)
		c.Env = Environ(t, simulatorDir, roleEnv+"=mp", "PRETEND_GPUS=2", "PRETEND_CAPABILITY="+capability, "MP_COORDINATOR="+address)
		c.Stdout, c.Stderr = &log, &log
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Wait(); t.Log(&log) })
	}
	mp := func(args ...string) string {
		t.Helper()
		code, stdout, stderr := runChild(t, "mp", []string{"MP_COORDINATOR=" + address}, args...)
		if code != exitcode.Done {
			t.Fatalf("mp %v exited with %d:\n%s%s", args, code, stdout, stderr)
		}
		return stdout
	}
	start("90", "coordinator", "--listen", address, "--data-dir", filepath.Join(dir, "state"), "--runs", filepath.Join(dir, "runs"),
		"--http", "none", "--expect-workers", "2", "--fail-after", "10s")
	for gpu, capability := range map[string]string{"0": "75", "1": "90"} {
		start(capability, "worker", "--gpu", gpu, "--restart=false", "--allreduce", "ring",
			"--scratch", filepath.Join(dir, gpu), "--cache", filepath.Join(dir, "cache"))
	}
	const flags = "--model simplenet --epochs 2 --image-size 32 --batch-size 20 --shards 2 --checkpoint-every 1 --pictures=false --min-workers 2"
	submit := append([]string{"submit", data}, strings.Fields(flags)...)
	mp(submit...)
	mp(append(submit, "--mixed-devices")...)
	mp("watch", "job-2")
	if first := mp("jobs", "show", "1"); !strings.Contains(first, "queued") {
		t.Errorf("without --mixed-devices, the job has left the queue:\n%s", first)
	}
	if second := mp("jobs", "show", "2"); !strings.Contains(second, "fp32, because the workers have different device types") {
		t.Errorf("the precision is not the common one:\n%s", second)
	}
	mp("jobs", "show", "2", "--ledger")
	mp("jobs", "fetch", "2", "--out", filepath.Join(dir, "run"))
	code, stdout, stderr := runChild(t, "mp", nil, "verify", filepath.Join(dir, "run"))
	if code == exitcode.Done || !strings.Contains(stdout+stderr, "--mixed-devices") {
		t.Errorf("mp verify exited with %d:\n%s%s", code, stdout, stderr)
	}
}
