package pretendgpu

import (
	"strings"
	"testing"

	"mp/internal/exitcode"
)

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
		if code != exitcode.Failed || !strings.Contains(stderr, "CUDA error: a pretend CUDA error: the device fails: start again") {
			t.Errorf("mp %v exited with %d:\n%s", args, code, stderr)
		}
	}
}
