package jobs

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/klauspost/cpuid/v2"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

func TestSubmitRejectsInvalidSchedulingOptions(t *testing.T) {
	t.Parallel()
	address := (&cmdtest.FakeCluster{}).Serve(t)
	for flags, want := range map[string]string{
		"--max-workers -1":                 "--max-workers -1",
		"--max-workers 1 --min-workers 2":  "below --min-workers",
		"--priority 3000000000":            "--priority",
		"--upload=false":                   "without DATA",
		"--mixed-devices --cpu":            "for GPUs",
		"--mixed-devices --optimizer muon": "Muon",
	} {
		code, _, stderr := cmdtest.Run(strings.Fields("submit --model simplenet --coordinator " + address + " " + flags)...)
		if code != exitcode.BadInput || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d, %q; want 64 and %q", flags, code, stderr, want)
		}
	}
}

func TestMixedDevicesNeedNoOtherFlag(t *testing.T) {
	t.Parallel()
	c := &cmdtest.FakeCluster{}
	_, _, stderr := cmdtest.Run("submit", "--mixed-devices", "--coordinator", c.Serve(t))
	if !c.Submitted.GetMixedDevices() {
		t.Errorf("the job did not reach the coordinator: %s", stderr)
	}
}

// The dataset is moved away before any worker starts. A worker then restarts with an older
// instruction set to join a limited worker, and again with its native one for the next job. Each
// job's weights must match its arithmetic.
func TestWorkersAdoptJobDatasetAndArithmetic(t *testing.T) {
	t.Parallel()
	if !cpuid.CPU.Supports(cpuid.AVX2) || os.Getenv("ATEN_CPU_CAPABILITY") != "" {
		t.Skip("this CPU has only one instruction set")
	}
	args, _ := cmdtest.TrainArgs(t, 8)
	_, address := cmdtest.StartCoordinator(t, "--runs", t.TempDir(), "--nats", "none", "--expect-workers", "1", "--fail-after", "20s")
	options := strings.Fields("--cpu --model simplenet --image-size 32 --batch-size 4 --shards 2 --threads 1 --epochs 1 --pictures=false --precision fp32 --channels-last")
	submit := func(flags ...string) {
		t.Helper()
		if code, _, stderr := cmdtest.Run(append(append([]string{"submit", args[1], "--coordinator", address}, flags...), options...)...); code != exitcode.Done {
			t.Fatal(stderr)
		}
	}
	weights := func(id string) string {
		t.Helper()
		var d server.JobDetail
		testutil.WaitUntil(t, "job "+id+" ends", func() bool {
			_, stdout, _ := cmdtest.Run("jobs", "show", id, "--json", "--coordinator", address)
			return json.Unmarshal([]byte(stdout), &d) == nil && (d.Job.State == "done" || d.Job.State == "failed")
		})
		if d.Job.Outcome == nil {
			t.Fatalf("job %s: %s", id, d.Job.Reason)
		}
		return d.Job.Outcome.SHA256
	}
	worker := func(env []string) *process.Process {
		p, err := process.Start(process.Config{
			Name: "worker", Program: os.Args[0], Log: filepath.Join(t.TempDir(), "log"), ExtraEnv: append(env, cmdtest.AsMP+"=1"),
			Args: []string{"worker", "--cpu", "--threads", "1", "--cache", t.TempDir(), "--scratch", t.TempDir(), "--coordinator", address},
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.Signal(syscall.SIGKILL); <-p.Done })
		return p
	}
	submit()
	submit("--min-workers", "2")
	moved := args[1] + "-away"
	if err := os.Rename(args[1], moved); err != nil {
		t.Fatal(err)
	}
	old := worker(cli.InstructionLimits(cli.PlainArithmetic))
	limited := weights("1")
	worker(nil)
	if got := weights("2"); got != limited {
		t.Errorf("an old and a new CPU give %s, the old one alone %s", got, limited)
	}
	old.Signal(syscall.SIGTERM)
	<-old.Done
	args[1] = moved
	submit()
	want := cmdtest.Train(t, append([]string{"train", moved, "--workers", "1", "--http", "none", "--json", "--runs", t.TempDir()}, options...)...).SHA256
	if got := weights("3"); got != want || got == limited {
		t.Errorf("the new CPU gives %s afterwards; want %s as in mp train, not the limited %s", got, want, limited)
	}
}
