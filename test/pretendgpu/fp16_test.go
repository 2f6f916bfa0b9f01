package pretendgpu

import (
	"encoding/json"
	"strings"
	"testing"

	"mp/app/localcluster"
	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/run/job"
)

// A T4 trains in fp16 by default, inside a CUDA graph, and its checkpoints record the library
// versions.
func TestT4TrainsInFP16(t *testing.T) {
	t.Parallel()
	code, stdout, stderr := runChild(t, "mp", []string{"PRETEND_CAPABILITY=75", "PRETEND_IDLE=1"},
		"train", generateDataset(t), "--model", "scenenet", "--epochs", "1", "--gpus", "0", "--image-size", "32", "--batch-size", "6", "--shards", "2",
		"--adversarial", "fgsm-rs", "--adv-start", "0", "--adv-warmup", "0", "--adv-watch-images", "4",
		"--pictures=false", "--http", "none", "--json", "--runs", t.TempDir())
	var r localcluster.Result
	if err := json.Unmarshal([]byte(stdout), &r); code != exitcode.Done || err != nil || strings.Contains(stderr, "CUDA graph") {
		t.Fatalf("mp train exited with %d:\n%s", code, stderr)
	}
	state, err := checkpoint.Read(r.Checkpoint)
	if err != nil {
		t.Fatal(err)
	}
	if m := state.Meta; m.Images.Precision != job.FP16 || m.CuDNN != "9.19.0" || m.CuBLAS != "13.1.0" {
		t.Errorf("precision %s with %+v, want fp16 with cuDNN 9.19.0 and cuBLAS 13.1.0", m.Images.Precision, m.Versions)
	}
}
