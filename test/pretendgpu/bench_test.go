package pretendgpu

import (
	"encoding/json"
	"strings"
	"testing"

	"mp/app/bench"
	"mp/internal/exitcode"
	"mp/test/testenv"
)

// The simulator has neither Triton nor CUPTI, so the peer is captured without compiling, and the profile fails.
func TestBenchGPUWaitsForTheDeviceAndKeepsItsResults(t *testing.T) {
	t.Parallel()
	const images, kernelSeconds, leastKernels = 2, 1e-4, 23 * 20 // passes times convolutions
	settings := []string{"PRETEND_IDLE=1", "PRETEND_REAL_TIME=1", "PRETEND_KERNEL_TIME=1e-4", "TORCHDYNAMO_DISABLE=1"}
	code, stdout, stderr := runChild(t, "mp", settings, "bench", "gpu", "--only", "preact,photos", "--batch-size", "2", "--seconds", "0",
		"--repetitions", "1", "--python", testenv.Python(t), "--json")
	if code == exitcode.Done || !strings.Contains(stderr, "CUPTI reported none") {
		t.Errorf("got exit code %d, want the failure of the profile:\n%s", code, stderr)
	}

	var report struct{ Rows []bench.Row }
	if err := json.NewDecoder(strings.NewReader(stdout)).Decode(&report); err != nil || len(report.Rows) != 3 {
		t.Fatalf("got %q, want two comparisons and the loader's speed:\n%s", stdout, stderr)
	}
	for i, peer := range []string{"PyTorch", "torch.compile in a CUDA graph"} {
		t.Run(peer, func(t *testing.T) {
			row := report.Rows[i]
			if row.Ratio == 0 || !strings.HasPrefix(row.Baseline, peer) {
				t.Fatalf("got %+v, want a comparison", row)
			}
			// A busy machine only lowers the speeds.
			const limit = images / (kernelSeconds * leastKernels)
			if row.Value > limit {
				t.Errorf("mp has %g images/s, but the GPU can do only %g", row.Value, limit)
			}
			if theirs := row.Value / row.Ratio; theirs > limit {
				t.Errorf("the peer has %g images/s, but the GPU can do only %g", theirs, limit)
			}
		})
	}
}
