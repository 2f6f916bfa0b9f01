package pretendgpu

import (
	"maps"
	"math"
	"path/filepath"
	"slices"
	"testing"

	"mp/internal/exitcode"
	"mp/run/checkpoint"
)

// Attacks and explanations on a GPU match the CPU's. The test uses float64, where rounding flips no
// gradient sign.
func TestAttackAndExplainMatchCPU(t *testing.T) {
	t.Parallel()
	data := generateDataset(t)
	net := train(t, data, nil, "--gpus", "0").Checkpoint
	const own = "../../cmd/evaluation/testdata/"
	for _, c := range []struct {
		file string // the flag that names the output file
		args []string
	}{
		{"--save", []string{"attack", data, "--attack", "tifgsm", "--steps", "2", "--every-step", "--images", "2"}},
		{"--save", []string{"attack", data, "--loss", own + "drift.json", "--teacher", net, "--steps", "2", "--images", "2"}},
		{"--save", []string{"attack", data, "--attack", own + "noisy.json", "--teacher", net, "--original-pixels", "--images", "2"}},
		{"--maps", []string{"explain", data, "--method", "saliency,gradcam", "--images", "1"}},
	} {
		results := map[string]map[string][]float32{}
		for _, device := range []string{"cpu", "0"} {
			to := filepath.Join(t.TempDir(), "results.safetensors")
			args := append(slices.Clone(c.args), "--checkpoint", net, "--device", device, "--precision", "fp64", c.file, to, "--json")
			if code, _, stderr := runChild(t, "mp", nil, args...); code != exitcode.Done {
				t.Fatalf("mp %v exited with %d:\n%s", args, code, stderr)
			}
			s, err := checkpoint.Read(to)
			if err != nil {
				t.Fatal(err)
			}
			results[device] = map[string][]float32{}
			for _, x := range s.Model {
				results[device][x.Name] = x.Float32s()
			}
		}
		for _, name := range slices.Sorted(maps.Keys(results["cpu"])) {
			if diff := maxRelativeError(results["0"][name], results["cpu"][name]); !(diff < 1e-6) {
				t.Errorf("mp %v: %s has a relative error of %.1e", c.args, name, diff)
			}
		}
	}
}

// maxRelativeError returns the largest absolute difference, divided by the largest magnitude in
// want.
func maxRelativeError(got, want []float32) float64 {
	if len(got) != len(want) || len(want) == 0 {
		return math.Inf(1)
	}
	var diff, largest float64
	for i := range want {
		diff, largest = max(diff, math.Abs(float64(got[i])-float64(want[i]))), max(largest, math.Abs(float64(want[i])))
	}
	return diff / largest
}
