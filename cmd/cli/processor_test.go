package cli

import (
	"testing"

	"mp/ops"
	"mp/run/job"
)

func TestDetectCPURespectsISALimit(t *testing.T) {
	t.Setenv("ONEDNN_MAX_CPU_ISA", "AVX2")
	if p := DetectCPU(); p != job.AVX2 && p != job.PlainCPU {
		t.Errorf("got %q, want at most AVX2", p)
	}
}

func TestGPUsBeforeAmpereAreOld(t *testing.T) {
	for major, want := range map[int]job.Processor{7: job.OldGPU, 8: job.GPU, 9: job.GPU} {
		if got := ClassifyGPU(ops.GPU{Major: major}); got != want {
			t.Errorf("capability %d.0: got %q, want %q", major, got, want)
		}
	}
}
