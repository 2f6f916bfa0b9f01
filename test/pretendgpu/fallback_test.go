package pretendgpu

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sort"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/test/testenv"
)

const (
	gaveUpGraphs   = "continues without CUDA graphs"
	gaveUpDataset  = "continues without the resident dataset"
	otherAlgorithm = "cuDNN uses another algorithm"
	blamesMemory   = "out of memory? killed?"
)

// memoryImages take more than a 20 MiB segment of the allocator, so they cannot use the rest of one.
const memoryImages = 484

// memoryArgs train with Muon, an EMA and a robustness check, each of which allocates outside a step.
func memoryArgs(more ...string) []string {
	const args = "--gpus 0 --threads 1 --shards 1 --batch-size 40 --optimizer muon --ema 0.9 --adversarial fgsm-rs --adv-watch-images 4"
	return append(strings.Fields(args), more...)
}

// memorySettings select a GPU of the given size. With fast paths it reports ample free memory, so
// that the dataset is always uploaded at first, as when activations are far larger than here.
func memorySettings(mib int, fastPaths bool) []string {
	size := fmt.Sprint("PRETEND_MEMORY=", float64(mib)/1024)
	if fastPaths {
		return []string{size, "PRETEND_FREE=1e12"}
	}
	return []string{size, "PRETEND_FREE=1000", "MP_CUDA_GRAPHS=false"}
}

// Whatever fits without CUDA graphs and the resident dataset fits by default. The simulator is
// idle, because libtorch then allocates as on a real GPU.
func TestFastPathsYieldMemory(t *testing.T) {
	testenv.Long(t) // a sweep of several minutes
	data := generateImages(t, memoryImages)
	for peak, args := range map[string][]string{
		"validation": memoryArgs(append(withDropoutNet(t), "--val-size", "256")...),
		"training":   memoryArgs("--model", "simplenet"),
	} {
		fits := func(mib int, fastPaths bool) (bool, string) {
			code, _, stderr := runChild(t, "mp", append(memorySettings(mib, fastPaths), "PRETEND_IDLE=1"), append([]string{"train", data, "--epochs", "2",
				"--image-size", "32", "--precision", "fp32", "--pictures=false", "--http", "none", "--json", "--runs", t.TempDir()}, args...)...)
			if strings.Contains(stderr, otherAlgorithm) {
				t.Errorf("%s, %d MiB: no convolution has a workspace, but there is a warning of one:\n%s", peak, mib, stderr)
			}
			return code == exitcode.Done, stderr
		}
		const smallest, step = 64, 2 // MiB; the allocator's smallest segment has 2
		least := smallest + step*sort.Search(32, func(i int) bool {
			ok, _ := fits(smallest+step*i, false)
			return ok
		})
		printed := ""
		for _, extra := range []int{0, 4, 12, 24, 40, 48, 64} {
			ok, stderr := fits(least+extra, true)
			if printed += stderr; !ok {
				t.Errorf("%s: %d MiB suffice without the fast paths, but %d MiB more do not with them:\n%s", peak, least, extra, stderr)
			}
		}
		if !strings.Contains(printed, gaveUpGraphs) || !strings.Contains(printed, gaveUpDataset) {
			t.Errorf("%s: graphs and the dataset must both yield from %d MiB on, or the sweep shows nothing", peak, least)
		}
	}
}

// The validation needs the memory of both fast paths, so the worker returns to its checkpoint twice.
func TestYieldingMemoryKeepsWeights(t *testing.T) {
	testenv.Long(t)                           // it trains on a larger dataset
	data := generateImages(t, 2*memoryImages) // 46 MiB, so that they do not fit beside the validation
	args := memoryArgs(append(withDropoutNet(t), "--val-size", "256", "--checkpoint-every", "5")...)
	const mib = 80 // 74 suffice without the fast paths
	want := train(t, data, memorySettings(mib, false), args...)
	got, stderr := trainWithStderr(t, data, memorySettings(mib, true), args...)
	if got.SHA256 != want.SHA256 || got.OptimizerSHA256 != want.OptimizerSHA256 {
		t.Errorf("the weights are %s, want %s", got.SHA256, want.SHA256)
	}
	if strings.Count(stderr, gaveUpGraphs) != 1 || strings.Count(stderr, gaveUpDataset) != 1 || strings.Contains(stderr, "check the network") {
		t.Errorf("want one line for each fast path, and no advice on the network:\n%s", stderr)
	}
}

// A build of libtorch for CUDA 12 trains on either driver. Only the versions are simulated: the libraries are CUDA 13's.
func TestCUDA12(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	data, args := generateDataset(t), append(withDropoutNet(t), "--gpus", "0", "--shards", "2")
	const advice = "make CUDA_TOOLKIT="
	want := train(t, data, []string{"PRETEND_RUNTIME=12080"}, args...)
	got, stderr := trainWithStderr(t, data, []string{"PRETEND_RUNTIME=12080", "PRETEND_DRIVER=12040", "PRETEND_TOOLKIT=12040"}, args...)
	if got.SHA256 != want.SHA256 || strings.Contains(stderr, "CUDA library") {
		t.Errorf("with kernels for CUDA 12 the weights are %s, want %s and no warning:\n%s", got.SHA256, want.SHA256, stderr)
	}
	want = train(t, data, []string{"PRETEND_WRONG_KERNEL=step"}, args...) // libtorch's operations replace the kernels
	got, stderr = trainWithStderr(t, data, []string{"PRETEND_RUNTIME=12080", "PRETEND_DRIVER=12040"}, args...)
	if got.SHA256 != want.SHA256 || !strings.Contains(strings.Join(strings.Fields(stderr), " "), advice) {
		t.Errorf("with kernels for CUDA 13 the weights are %s, want %s and the advice %q:\n%s", got.SHA256, want.SHA256, advice, stderr)
	}
}

// A workspace that does not fit must not change the weights silently.
func TestConvolutionWithoutItsWorkspace(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	data := generateDataset(t)
	args := append(withDropoutNet(t), "--gpus", "0", "--shards", "1")
	want := train(t, data, nil, args...)
	const workspace = "PRETEND_WORKSPACE=60e6"

	// A graph has a memory pool of its own, so it needs a second workspace.
	got, stderr := trainWithStderr(t, data, []string{workspace, "PRETEND_MEMORY=0.1"}, args...)
	if got.SHA256 != want.SHA256 || strings.Count(stderr, gaveUpGraphs) != 1 || strings.Contains(stderr, otherAlgorithm) {
		t.Errorf("with room for one workspace the weights are %s, want %s:\n%s", got.SHA256, want.SHA256, stderr)
	}
	got, stderr = trainWithStderr(t, data, []string{workspace, "PRETEND_MEMORY=0.05"}, args...)
	if got.SHA256 == want.SHA256 || strings.Count(stderr, otherAlgorithm) != 1 {
		t.Errorf("with room for none, want other weights and one warning:\n%s", stderr)
	}
	tight := []string{workspace, "PRETEND_MEMORY=0.05"}
	for _, c := range []struct {
		settings []string
		args     []string
		code     int
		prints   string
	}{
		{nil, []string{"verify", got.Directory, "--gpus", "0"}, exitcode.Failed, "probable cause: the run lacked GPU memory"},
		{tight, []string{"verify", got.Directory, "--gpus", "0"}, exitcode.Done, "not checked: whether other GPUs give the same weights"},
		{tight, []string{"verify", want.Directory, "--gpus", "0"}, exitcode.BadInput, "the replay lacked GPU memory"},
	} {
		if code, stdout, stderr := runChild(t, "mp", c.settings, c.args...); code != c.code || !strings.Contains(stdout+stderr, c.prints) {
			t.Errorf("with %v mp %v exited with %d, want %d and %q:\n%s%s", c.settings, c.args, code, c.code, c.prints, stdout, stderr)
		}
	}
	for _, command := range [][]string{{"evaluate"}, {"attack", "--attack", "fgsm"}} {
		_, stdout, stderr := runChild(t, "mp", tight, append(command, data, "--checkpoint", want.Checkpoint, "--json")...)
		if strings.Count(stderr, otherAlgorithm) != 1 || !strings.Contains(stdout, otherAlgorithm) {
			t.Errorf("want one warning from mp %s, also in its JSON:\n%s%s", command[0], stdout, stderr)
		}
	}
	// The second job inherits the algorithm without a failed allocation.
	_, _, stderr = runChild(t, "jobs", []string{workspace, "PRETEND_MEMORY=0.05"}, data, data)
	if strings.Count(stderr, otherAlgorithm) != 2 {
		t.Errorf("want one warning for each of two jobs:\n%s", stderr)
	}
}

// Whichever kernel is wrong, libtorch's operations replace all of them, so the weights agree.
func TestWrongKernelIsNotUsed(t *testing.T) {
	t.Parallel()
	data := generateDataset(t)
	kernels := []string{"gather_kernel", "step"}
	if testenv.IsLong() {
		kernels = append(kernels, "exponents_of", "quantize", "draw_random", "count", "sum_chunks",
			"norm_moments", "norm_constants", "norm_output", "norm_gradient_sums", "norm_parameter_gradients", "norm_input_gradient",
			"max_pool_output", "max_pool_gradient")
	}
	want := ""
	for _, kernel := range kernels {
		got, stderr := trainWithStderr(t, data, []string{"PRETEND_WRONG_KERNEL=" + kernel}, append(withDropoutNet(t), "--gpus", "0", "--shards", "2")...)
		if want = cmp.Or(want, got.SHA256); got.SHA256 != want || !strings.Contains(stderr, "library differs from the CPU") {
			t.Errorf("with a wrong %s the weights are %s, want %s and a warning:\n%s", kernel, got.SHA256, want, stderr)
		}
		if kernel != kernels[0] {
			continue
		}
		_, _, stderr = runChild(t, "mp", []string{"PRETEND_WRONG_KERNEL=" + kernel}, "evaluate", data, "--checkpoint", got.Checkpoint)
		if strings.Count(stderr, "library differs from the CPU") != 1 {
			t.Errorf("with a wrong %s, want one warning from mp evaluate:\n%s", kernel, stderr)
		}
	}
}

// A restarted worker rejoins only after --fail-after, so the job trains until it has, however fast the steps are.
func TestWorkerRestartsWithoutNCCL(t *testing.T) {
	testenv.Long(t) // it waits for a deadline, and for workers to rejoin
	data := generateDataset(t)
	for fault, reason := range map[string]string{"crash": "the worker died 2 times while using NCCL", "stuck": "ncclCommAbort did not return within 15s"} {
		fallback := "cannot use NCCL: " + reason
		trainsOnRing := func(printed string) bool {
			_, after, _ := strings.Cut(printed, fallback)
			return strings.Count(after, " validate ") >= 3
		}
		runs := t.TempDir()
		printed := runUntil(t, trainsOnRing, []string{"PRETEND_GPUS=2", "PRETEND_NCCL=" + fault, "PRETEND_NCCL_AT=1"}, slices.Concat(
			[]string{"train", data, "--runs", runs}, withDropoutNet(t),
			strings.Fields("--gpus all --epochs 10000 --fail-after 10s --image-size 32 --batch-size 8 --shards 4 --precision fp32 --pictures=false --http none --json"))...)
		if !trainsOnRing(printed) || strings.Count(printed, fallback) != 1 {
			t.Fatalf("%s: want one line with %q, and more epochs after it:\n%s", fault, fallback, printed)
		}
		if fault == "stuck" && (!strings.Contains(printed, "failed: "+reason) || strings.Contains(printed, blamesMemory)) {
			t.Errorf("want the stuck abort as the reason why the worker left:\n%s", printed)
		}
		dirs, err := glob.In(runs, "*-net")
		if err != nil || len(dirs) != 1 {
			t.Fatalf("found the runs %v, %v", dirs, err)
		}
		if code, stdout, stderr := runChild(t, "mp", nil, "verify", dirs[0], "--all", "--gpus", "0"); code != exitcode.Done {
			t.Errorf("%s: one GPU does not reproduce the weights:\n%s%s", fault, stdout, stderr)
		}
	}
}

// runUntil runs mp, and stops it once isDone accepts its stderr, or after five minutes. It returns
// that output. In both, single spaces separate the words.
func runUntil(t *testing.T, isDone func(printed string) bool, settings []string, args ...string) string {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	defer stop()
	c := exec.CommandContext(ctx, program, args...)
	c.Env = Environ(t, simulatorDir, append(slices.Clone(settings), roleEnv+"=mp")...)
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGTERM) }
	stderr, err := c.StderrPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	var printed strings.Builder
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		if printed.WriteString(strings.Join(strings.Fields(lines.Text()), " ") + " "); isDone(printed.String()) {
			stop()
		}
	}
	_ = c.Wait() // the caller checks the output
	return printed.String()
}
