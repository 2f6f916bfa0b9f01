package pretendgpu

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/app/doctor/devicecheck"
	"mp/app/localcluster"
	"mp/cmd"
	"mp/cmd/cli"
	"mp/internal/exitcode"
	"mp/ops"
	"mp/run/job"
	"mp/test/testutil"
)

const simulatorDir = "../../build/pretend"

// roleEnv is the variable that selects what the test binary does in a child process: mp,
// comparison, nccl, jobs or graphs. The binary is linked like mp.
const roleEnv = "MPTEST_ROLE"

func TestMain(m *testing.M) {
	role := os.Getenv(roleEnv)
	if filepath.Base(os.Args[0]) == "mp" { // a bundle then needs only one of the two executables, which are large
		role = "mp"
	}
	switch role {
	case "mp":
		os.Exit(cmd.Main(os.Args[1:], os.Stdout, os.Stderr))
	case "comparison":
		if err := compareWithCPU(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	case "nccl":
		if err := checkRealNCCL(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	case "jobs":
		if err := trainJobsSequentially(os.Args[1:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	case "graphs":
		if err := checkGraphCapture(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	_ = os.Chdir("test/pretendgpu") // succeeds only if a compiled test binary starts in the repository's root
	testutil.WithoutAWS()
	os.Exit(m.Run())
}

// runChild runs the test binary in a role (see roleEnv) on simulated GPUs.
func runChild(t *testing.T, role string, settings []string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var out, errOut bytes.Buffer
	c := exec.Command(program, args...)
	c.Env, c.Stdout, c.Stderr = Environ(t, simulatorDir, append(slices.Clone(settings), roleEnv+"="+role)...), &out, &errOut
	if err := c.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatal(err)
	}
	return c.ProcessState.ExitCode(), out.String(), errOut.String()
}

// ifSimulated returns settings without which a test is still meaningful on a real GPU, and there none.
func ifSimulated(settings ...string) []string {
	if isRealGPU() {
		return nil
	}
	return settings
}

// generateDataset writes and packs a small synthetic dataset, and returns its directory.
func generateDataset(t *testing.T) string {
	t.Helper()
	return generateImages(t, 40)
}

// generateImages is generateDataset with a given number of training images.
func generateImages(t *testing.T, images int) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "images")
	for _, args := range [][]string{
		{"data", "synth", dir, "--classes", "4", "--train-images", fmt.Sprint(images), "--val-images", "8", "-q"},
		{"data", "pack", dir, "-q"},
	} {
		if code := cmd.Main(args, io.Discard, os.Stderr); code != exitcode.Done {
			t.Fatalf("mp %v exited with %d", args, code)
		}
	}
	return dir
}

// train runs mp train, by default for five steps.
func train(t *testing.T, data string, settings []string, args ...string) localcluster.Result {
	t.Helper()
	r, _ := trainWithStderr(t, data, settings, args...)
	return r
}

// trainWithStderr is train, and also returns the standard error.
func trainWithStderr(t *testing.T, data string, settings []string, args ...string) (localcluster.Result, string) {
	t.Helper()
	if !slices.Contains(args, "--job") { // a job file names its own model
		args = append([]string{"--model", "simplenet"}, args...)
	}
	code, stdout, stderr := runChild(t, "mp", settings, append([]string{"train", data, "--epochs", "1", "--image-size", "32", "--batch-size", "8",
		"--precision", "fp32", "--shards", "4", "--pictures=false", "--http", "none", "--json", "--runs", t.TempDir()}, args...)...)
	var r localcluster.Result
	if err := json.Unmarshal([]byte(stdout), &r); code != exitcode.Done || err != nil {
		t.Fatalf("with %v mp train %v exited with %d, %q:\n%s", settings, args, code, stdout, stderr)
	}
	return r, stderr
}

// Compares one GPU that holds the whole dataset with two that receive their images during the
// computation.
func TestWeightsDoNotDependOnGPUs(t *testing.T) {
	data, log := generateDataset(t), filepath.Join(t.TempDir(), "log")
	one := train(t, data, []string{"PRETEND_LOG=" + log}, "--gpus", "0")
	staged, shared := []string{"PRETEND_GPUS=2", "PRETEND_FREE=1000"}, filepath.Join(t.TempDir(), "log")
	// Shards are rebalanced only after five times --fail-after. On a busy machine, that could make all of these few steps differ.
	two := train(t, data, append(slices.Clone(staged), "PRETEND_LOG="+shared), "--gpus", "all", "--allreduce", "ring", "--fail-after", "30s")
	if two.SHA256 != one.SHA256 || two.OptimizerSHA256 != one.OptimizerSHA256 {
		t.Errorf("weights of one GPU are %s, of two %s", one.SHA256, two.SHA256)
	}
	killed := filepath.Join(t.TempDir(), "log")
	checked := false // the check at start ends with the fused layers, so the next images are a step's
	go killOnEvent(t.Context(), 1, killed, func(e Event) bool {
		checked = checked || strings.HasPrefix(e.Detail, "norm_")
		return checked && strings.HasPrefix(e.Detail, "mpp::")
	})
	left := train(t, data, []string{"PRETEND_GPUS=2", "PRETEND_LOG=" + killed}, "--gpus", "all", "--allreduce", "ring")
	if left.SHA256 != one.SHA256 || left.Faults == 0 {
		t.Errorf("weights of one GPU are %s, of two of which one is lost %s; %d faults", one.SHA256, left.SHA256, left.Faults)
	}
	withoutWaits := append(slices.Clone(staged), "PRETEND_NO_WAIT=stream", "PRETEND_RACES="+os.DevNull)
	if early := train(t, data, withoutWaits, "--gpus", "0"); early.SHA256 == one.SHA256 {
		t.Error("the weights are the same although streams do not wait for the images: this test cannot fail")
	}
	// One GPU: one upload of all shards' labels and sample order, one download of the metrics, and
	// one wait for the previous step's metrics.
	checkStepCosts(t, log, Counts{Waits: 1, Up: 1, Down: 1, BytesUp: 1152, BytesDown: 112})
	// Two GPUs on the ring. Downloads: each bucket's exponents and integers, and the gradient norm.
	// Uploads: two shards' images, their labels and order, and each bucket's exponents and sum.
	// Waits: one per bucket download, and one for the step time. This early in a run, staging
	// buffers are still being allocated.
	const buckets, shards, sum, images = 2, 2, 1_266_000, 200_000
	checkStepCosts(t, shared, Counts{
		Waits: 2*buckets + 1, Up: shards + 1 + 2*buckets, Down: 2*buckets + 1, BytesUp: sum + images, BytesDown: sum, Allocations: 1,
	})
	checkOneGPUPerWorker(t, shared)

	evaluate := []string{"evaluate", data, "--checkpoint", one.Checkpoint, "--json"}
	if code, stdout, stderr := runChild(t, "mp", nil, evaluate...); code != exitcode.Done || !strings.Contains(stdout, "top1") {
		t.Errorf("mp evaluate exited with %d, %q:\n%s", code, stdout, stderr)
	}
	code, _, stderr := runChild(t, "mp", []string{"PRETEND_MEMORY=0.01"}, evaluate...)
	if code != exitcode.Failed || !strings.Contains(stderr, "out of memory; lower --batch-size") {
		t.Errorf("with little memory mp evaluate exited with %d:\n%s", code, stderr)
	}
}

// killOnEvent kills the worker on a GPU once it logs an event for which match returns true. It
// returns when ctx is canceled.
func killOnEvent(ctx context.Context, gpu int, log string, match func(Event) bool) {
	seen := 0
	for ctx.Err() == nil {
		time.Sleep(50 * time.Millisecond)
		events, err := ReadLog(log)
		if err != nil { // the log does not exist yet, or its last line is incomplete
			continue
		}
		for _, e := range events[seen:] {
			if e.GPU == gpu && match(e) {
				_ = syscall.Kill(e.Process, syscall.SIGKILL) // if it has already exited, the test fails on the fault count
				return
			}
		}
		seen = len(events)
	}
}

// checkOneGPUPerWorker checks that two workers each created a CUDA context on only one GPU.
func checkOneGPUPerWorker(t *testing.T, log string) {
	t.Helper()
	events, err := ReadLog(log)
	if err != nil {
		t.Fatal(err)
	}
	gpus := map[int]int{}
	for _, e := range events {
		if e.Kind != "context" {
			continue
		}
		if other, taken := gpus[e.Process]; taken {
			t.Errorf("a worker uses GPU %d and GPU %d", other, e.GPU)
		}
		gpus[e.Process] = e.GPU
	}
	if len(gpus) != 2 {
		t.Errorf("%d workers used GPUs, want 2", len(gpus))
	}
}

// checkStepCosts checks that a steady step stays within limits.
func checkStepCosts(t *testing.T, log string, limits Counts) {
	t.Helper()
	events, err := ReadLog(log)
	if err != nil || len(events) == 0 {
		t.Fatalf("the log has %d events, %v", len(events), err)
	}
	steady, err := SteadyStep(events, events[len(events)-1].Process)
	if err != nil {
		t.Fatal(err)
	}
	got, err := Count(steady)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("a steady step costs %+v", got)
	tooManyCopies := got.Up > limits.Up || got.Down > limits.Down || got.Pageable > limits.Pageable
	tooManyBytes := got.BytesUp > limits.BytesUp || got.BytesDown > limits.BytesDown
	tooManyStalls := got.Waits > limits.Waits || got.Allocations > limits.Allocations
	if tooManyCopies || tooManyBytes || tooManyStalls {
		t.Errorf("a steady step costs %+v, more than %+v", got, limits)
	}
}

func TestDeviceChecksPass(t *testing.T) {
	if code, _, stderr := runChild(t, "comparison", nil); code != 0 {
		t.Error(stderr)
	}
}

// compareWithCPU runs the checks of `mp doctor --compute 0`, with only the smallest model.
func compareWithCPU() error {
	gpu, err := cli.OpenUncheckedDevice("0", 1)
	if err != nil {
		return err
	}
	defer gpu.Close()
	host, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU})
	if err != nil {
		return err
	}
	defer host.Close()
	logFailure := func(r devicecheck.Row) {
		if !r.Passed() {
			fmt.Fprintf(os.Stderr, "%s, %s: off by %.1e, allowed %.1e %s\n", r.Group, r.Name, r.Difference, r.Tolerance, r.Error)
		}
	}
	config := devicecheck.Config{Device: gpu, Host: host, OnRow: logFailure, Networks: []string{job.ModelSimpleNet}}
	_, err = devicecheck.Run(context.Background(), config)
	return err
}

// libtorch's host code selects kernels by compute capability.
func TestComputeCapabilities(t *testing.T) {
	data := generateDataset(t)
	for _, capability := range []string{"75", "80", "90"} {
		t.Run(capability, func(t *testing.T) {
			t.Parallel() // before it exits, mp waits a few seconds for an epoch's metrics, which are 0 here
			log := filepath.Join(t.TempDir(), "log")
			train(t, data, []string{"PRETEND_IDLE=1", "PRETEND_CAPABILITY=" + capability, "PRETEND_LOG=" + log}, "--precision", "bf16")
			events, err := ReadLog(log)
			if err != nil {
				t.Fatal(err)
			}
			own := slices.ContainsFunc(events, func(e Event) bool { return e.Kind == "kernel" && strings.HasPrefix(e.Detail, "mpp::") })
			if !own {
				t.Error("none of mp's own kernels was launched")
			}
		})
	}
}

func TestUnusableGPUsAreRejected(t *testing.T) {
	data := generateDataset(t)
	for _, c := range []struct {
		name     string
		settings []string
		args     []string
		code     int
		message  string
	}{
		{"an old driver", []string{"PRETEND_DRIVER=12080"}, []string{"train", data},
			exitcode.BadInput, "install NVIDIA's driver 580 or newer"},
		{"a GPU beyond the last", []string{"PRETEND_GPUS=2"}, []string{"train", data, "--gpus", "2"},
			exitcode.BadInput, "this machine has 2 GPUs"},
		{"one that is hidden", []string{"PRETEND_GPUS=2", "CUDA_VISIBLE_DEVICES=1"}, []string{"train", data, "--gpus", "1"},
			exitcode.BadInput, "this machine has 1 GPU"},
		{"NCCL on the CPU", nil, []string{"train", data, "--device", "cpu", "--allreduce", "nccl"},
			exitcode.BadInput, "--allreduce nccl needs GPUs"},
		{"an unknown transport", []string{"MP_ALLREDUCE=gloo"}, []string{"worker"}, exitcode.BadInput, "choose auto, ring or nccl"},
		{"all hidden", []string{"CUDA_VISIBLE_DEVICES="}, []string{"train", data, "--gpus", "all"},
			exitcode.BadInput, "CUDA_VISIBLE_DEVICES hides all"},
	} {
		code, _, stderr := runChild(t, "mp", c.settings, c.args...)
		if code != c.code || !strings.Contains(stderr, c.message) {
			t.Errorf("%s: mp %v exited with %d, want %d and %q:\n%s", c.name, c.args, code, c.code, c.message, stderr)
		}
	}
	if code, stdout, _ := runChild(t, "mp", []string{"PRETEND_GPUS=2"}, "doctor"); code != 0 || !strings.Contains(stdout, "GPU 1") {
		t.Errorf("mp doctor exited with %d:\n%s", code, stdout)
	}
}
