package pretendgpu

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/test/testenv"
	"mp/test/testutil"
)

// These drills wait for the real deadlines, because a shorter one could also expire in a sound call on
// a slow machine. They are idle meanwhile, so make gpu-steps runs them all at once.

const (
	hungCapture   = "PRETEND_CAPTURE_HANG=1"
	captureIsLate = "the capture of a CUDA graph did not return within 2m0s"
	hungKernel    = "PRETEND_HUNG_KERNEL=gather_kernel"
	checkIsLate   = "the check of mp's CUDA kernels did not return within 5m0s"
	// With a wrong kernel, libtorch's operations replace all of them, as after a hung one.
	withoutKernels = "PRETEND_WRONG_KERNEL=step"
)

func startHangDrill(t *testing.T) {
	t.Helper()
	testenv.Long(t) // it waits for a deadline of minutes
	t.Parallel()
}

// checkFallbackLog checks that the output reports the fallback once, and does not guess at another cause.
func checkFallbackLog(t *testing.T, output, cause string, workers int) {
	t.Helper()
	words := strings.Join(strings.Fields(output), " ")
	if n := strings.Count(words, cause+", so the worker restarted without"); n < 1 || n > workers || strings.Contains(words, blamesMemory) {
		t.Errorf("want %q once for each of at most %d workers, and no %q:\n%s", cause, workers, blamesMemory, output)
	}
}

func TestHungCallIsGivenUp(t *testing.T) {
	startHangDrill(t)
	for name, c := range map[string]struct {
		fault, cause string
		reference    []string // settings of a run with the same weights
		gpus         string
	}{
		"capture":             {hungCapture, captureIsLate, nil, "0"},
		"capture on two GPUs": {hungCapture, captureIsLate, nil, "0,1"},
		"kernel check":        {hungKernel, checkIsLate, []string{withoutKernels}, "0"},
		"every kernel":        {"PRETEND_HUNG_KERNEL=", "the first of mp's CUDA kernels did not return within 5m0s", []string{withoutKernels}, "0"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			data, args := generateDataset(t), append(withDropoutNet(t), "--shards", "2", "--threads", "1", "--checkpoint-every", "2")
			got, stderr := trainWithStderr(t, data, []string{c.fault, "PRETEND_GPUS=2"}, slices.Concat(args, []string{"--gpus", c.gpus})...)
			want := train(t, data, c.reference, slices.Concat(args, []string{"--gpus", "0"})...)
			if got.SHA256 != want.SHA256 || got.OptimizerSHA256 != want.OptimizerSHA256 {
				t.Errorf("the weights are %s, want %s", got.SHA256, want.SHA256)
			}
			checkFallbackLog(t, stderr, c.cause, len(strings.Split(c.gpus, ",")))
		})
	}
}

// mp worker has another supervisor than mp train, and the check hangs before the worker's first join.
func TestHungKernelCheckOnClusterWorker(t *testing.T) {
	startHangDrill(t)
	data, address := generateDataset(t), testutil.FreeAddress(t)
	settings := []string{"MP_COORDINATOR=" + address, hungKernel}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	coordinator := exec.Command(program, "coordinator", "--listen", address, "--data-dir", t.TempDir(), "--runs", t.TempDir(), "--http", "none", "--dismiss")
	coordinator.Env = Environ(t, simulatorDir, roleEnv+"=mp")
	if err := coordinator.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = coordinator.Process.Kill() // fails only if it has exited, which the commands report
		_ = coordinator.Wait()
	}()
	run := func(args ...string) string {
		code, stdout, stderr := runChild(t, "mp", settings, args...)
		if code != exitcode.Done {
			t.Fatalf("mp %v exited with %d:\n%s", args, code, stderr)
		}
		return stdout + stderr
	}
	args := append(withDropoutNet(t), strings.Fields("--epochs 1 --image-size 32 --batch-size 8 --shards 2 --threads 1 --precision fp32 --pictures=false")...)
	run(slices.Concat([]string{"submit", data, "--wait", "5m"}, args)...)
	checkFallbackLog(t, run("worker", "--gpu", "0", "--data", data, "--scratch", t.TempDir()), checkIsLate, 1)
	want := train(t, data, []string{withoutKernels}, append(args, "--gpus", "0")...)
	if shown := run("jobs", "show", "1", "--wait", "5m"); !strings.Contains(shown, want.SHA256) {
		t.Errorf("want the weights %s:\n%s", want.SHA256, shown)
	}
}

// Nothing restarts mp attack, so it must fail with advice.
func TestHungCaptureEndsAttack(t *testing.T) {
	startHangDrill(t)
	data, net := trainSmallNet(t)
	code, _, stderr := runChild(t, "mp", []string{hungCapture}, "attack", data, "--checkpoint", net, "--split", "train", "--attack", "pgd", "--batch-size", "4")
	if code != exitcode.Failed || !strings.Contains(stderr, captureIsLate) || !strings.Contains(stderr, "--cuda-graphs=false") {
		t.Errorf("mp attack exited with %d:\n%s", code, stderr)
	}
}
