package pretendgpu

import (
	"encoding/json"
	"strings"
	"testing"

	"mp/checkpoint"
	"mp/job"
	"mp/localcluster"
)

// A T4 trains in fp16 by default, and skips the same updates with and without CUDA graphs and on two GPUs.
func TestT4TrainsInFP16(t *testing.T) {
	t.Parallel()
	data := paint(t)
	var first string
	for _, args := range [][]string{{"--gpus", "0"}, {"--gpus", "0", "--cuda-graphs=false"}, {"--gpus", "all"}} {
		code, stdout, stderr := run(t, "mp", []string{"PRETEND_CAPABILITY=75", "PRETEND_GPUS=2"}, append([]string{"train", data, "--model", "scenenet", "--epochs", "1",
			"--image-size", "32", "--batch-size", "6", "--shards", "2", "--adversarial", "fgsm-rs", "--adv-start", "0", "--adv-warmup", "0", "--adv-watch-images", "4",
			"--pictures=false", "--http", "none", "--json", "--runs", t.TempDir()}, args...)...)
		var r localcluster.Result
		if err := json.Unmarshal([]byte(stdout), &r); code != localcluster.ExitDone || err != nil || strings.Contains(stderr, "CUDA graph") {
			t.Fatalf("mp train %v ended with %d:\n%s", args, code, stderr)
		}
		if first == "" {
			first = r.SHA256
		}
		state, err := checkpoint.Read(r.Checkpoint)
		if err != nil {
			t.Fatal(err)
		}
		skipped, _ := checkpoint.Find(state.Optimizer, "scaler.skipped")
		if m := state.Meta; r.SHA256 != first || m.Images.Precision != job.FP16 || m.CuDNN != "9.19.0" || m.CuBLAS != "13.1.0" || len(skipped.Data) == 0 || skipped.Data[0] == 0 {
			t.Errorf("%v: weights %s, want %s; precision %s, %+v, skipped steps %v", args, r.SHA256, first, m.Images.Precision, m.Versions, skipped.Data)
		}
	}
}
