package pretendgpu

import (
	"strings"
	"testing"

	"mp/localcluster"
)

// An error that nobody has heard of is the GPU's, not the user's: 64 would end all workers of a Kubernetes job.
func TestUnknownErrorsAreTheGPUs(t *testing.T) {
	t.Parallel()
	data := paint(t)
	for _, args := range [][]string{
		{"worker", "--data", data, "--gpu", "0", "--coordinator", "127.0.0.1:1"}, // before it looks for the coordinator
		{"bench", "step", "--profile", "--device", "0", "--model", "simplenet", "--mode", "fp32", "--batch-size", "1", "--image-size", "32"},
	} {
		code, _, stderr := run(t, "mp", []string{"PRETEND_SICK=1"}, args...)
		if code != localcluster.ExitFailed || !strings.Contains(stderr, "CUDA error: a pretend CUDA error: the device fails: start again") {
			t.Errorf("mp %v ended with %d:\n%s", args, code, stderr)
		}
	}
}
