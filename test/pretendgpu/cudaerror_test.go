package pretendgpu

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/test/testenv"
)

const eccError = "CUDA error: uncorrectable ECC error encountered: the device fails: the GPU or its driver is at fault"

// checkPrinted checks that output has each of want, ignoring line breaks, and that it neither blames memory nor
// gives up a fast path, unless want says so.
func checkPrinted(t *testing.T, output string, want ...string) {
	t.Helper()
	words := strings.Join(strings.Fields(output), " ")
	for _, text := range want {
		if !strings.Contains(words, text) {
			t.Errorf("want %q in:\n%s", text, output)
		}
	}
	for _, text := range []string{"out of memory", "lower --batch-size", "terminate called", "C++ exception", "gRPC ring", "CUDA graph", "CUDA library"} {
		if strings.Contains(words, text) && !slices.Contains(want, text) {
			t.Errorf("want no %q in:\n%s", text, output)
		}
	}
}

// An unknown CUDA error is a device failure, not bad input. Exit code 64 would stop all workers of
// a Kubernetes job.
func TestUnknownCUDAErrorIsDeviceFailure(t *testing.T) {
	t.Parallel()
	data := generateDataset(t)
	for _, args := range [][]string{
		{"worker", "--data", data, "--gpu", "0", "--coordinator", "127.0.0.1:1"}, // fails before it connects to the coordinator
		{"bench", "step", "--profile", "--device", "0", "--model", "simplenet", "--mode", "fp32", "--batch-size", "1", "--image-size", "32"},
	} {
		code, _, stderr := runChild(t, "mp", []string{"PRETEND_SICK=1"}, args...)
		if code != exitcode.Failed || !strings.Contains(stderr, "CUDA error: unknown error: the device fails") {
			t.Errorf("mp %v exited with %d:\n%s", args, code, stderr)
		}
	}
}

func TestTrainingSurvivesPersistentErrors(t *testing.T) {
	t.Parallel()
	data := generateDataset(t)
	args := append(withDropoutNet(t), "--gpus", "all", "--epochs", "4", "--threads", "1", "--fail-after", "30s")
	want := train(t, data, nil, args...).SHA256
	trainWith := func(t *testing.T, settings ...string) string {
		got, stderr := trainWithStderr(t, data, settings, args...)
		if got.SHA256 != want {
			t.Errorf("got the weights %s, want %s", got.SHA256, want)
		}
		return stderr
	}

	// The error is thrown past pinned tensors, whose destructors throw too.
	t.Run("the other GPUs continue with NCCL", func(t *testing.T) {
		log := filepath.Join(t.TempDir(), "log")
		stderr := trainWith(t, "PRETEND_GPUS=3", "PRETEND_LOG="+log,
			"PRETEND_ERROR=ecc", "PRETEND_ERROR_GPU=2", "PRETEND_ERROR_AFTER=collective", "PRETEND_ERROR_AT=12")
		checkPrinted(t, stderr, "failed: GPU 2: "+eccError)
		events, err := ReadLog(log)
		if err != nil {
			t.Fatal(err)
		}
		events = slices.DeleteFunc(events, func(e Event) bool { return e.GPU != 0 })
		abort := slices.IndexFunc(events, func(e Event) bool { return e.Kind == "nccl" && e.Detail == "abort" })
		if !slices.ContainsFunc(events[abort+1:], func(e Event) bool { return e.Kind == "collective" }) {
			t.Error("GPU 0 did not use NCCL after the failure")
		}
	})
	t.Run("an illegal address in a CUDA graph disables graphs", func(t *testing.T) {
		stderr := trainWith(t, "PRETEND_ERROR=address", "PRETEND_ERROR_AFTER=graph")
		checkPrinted(t, stderr, "illegal memory access", "CUDA graph")
	})
	t.Run("an ECC error in a CUDA graph does not", func(t *testing.T) {
		testenv.Long(t)
		once := "PRETEND_ERROR_ONCE=" + filepath.Join(t.TempDir(), "fired")
		checkPrinted(t, trainWith(t, "PRETEND_ERROR=ecc", "PRETEND_ERROR_AFTER=graph", once), eccError)
	})
	t.Run("an ECC error keeps mp's kernels", func(t *testing.T) {
		testenv.Long(t)
		once := "PRETEND_ERROR_ONCE=" + filepath.Join(t.TempDir(), "fired")
		checkPrinted(t, trainWith(t, "PRETEND_ERROR=ecc", "PRETEND_ERROR_AFTER=kernel", once), eccError)
	})
}

// A restarted worker rejoins only after --fail-after, so the job trains until the second error.
func TestRepeatedErrorsInNCCL(t *testing.T) {
	testenv.Long(t) // it waits for a worker to rejoin
	data := generateDataset(t)
	for kind, want := range map[string][]string{
		"ecc":     {"not restarting it", eccError},
		"address": {"the worker died 2 times while using NCCL", "illegal memory access", "gRPC ring"},
	} {
		t.Run(kind, func(t *testing.T) {
			continues := func(printed string) bool {
				_, after, _ := strings.Cut(printed, want[0])
				return strings.Count(after, " validate ") >= 3
			}
			settings := []string{"PRETEND_GPUS=2", "PRETEND_ERROR=" + kind, "PRETEND_ERROR_GPU=1", "PRETEND_ERROR_AFTER=collective"}
			options := "--gpus all --epochs 10000 --fail-after 10s --image-size 32 --batch-size 8 --shards 4 --precision fp32 --pictures=false --http none"
			args := slices.Concat([]string{"train", data, "--runs", t.TempDir(), "--json"}, withDropoutNet(t), strings.Fields(options))
			checkPrinted(t, runUntil(t, continues, settings, args...), want...)
		})
	}
}

func TestCommandsReportAFailedGPU(t *testing.T) {
	t.Parallel()
	data, net := trainSmallNet(t)
	settings := []string{"PRETEND_ERROR=ecc", "PRETEND_ERROR_AFTER=graph", "PRETEND_ERROR_AT=8"}
	trainOptions := "--gpus 0 --epochs 50 --image-size 32 --batch-size 8 --json --pictures=false --http none --fail-after 30s"
	for name, c := range map[string]struct{ args, prints []string }{
		"train": {
			slices.Concat([]string{"train", data, "--runs", t.TempDir()}, withDropoutNet(t), strings.Fields(trainOptions)),
			[]string{"not restarting it", "all workers have exited: worker 1: GPU 0", "resume with: mp train --resume"},
		},
		"attack": {args: []string{"attack", data, "--checkpoint", net, "--split", "train", "--attack", "pgd", "--batch-size", "4"}},
	} {
		t.Run(name, func(t *testing.T) {
			code, _, stderr := runChild(t, "mp", settings, c.args...)
			if code != exitcode.Failed {
				t.Errorf("got exit code %d, want %d", code, exitcode.Failed)
			}
			checkPrinted(t, stderr, append(c.prints, "GPU 0: "+eccError)...)
		})
	}
}
