package pretendgpu

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/exitcode"
)

func TestGridGivesEachGPUItsOwnRun(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "study.yaml")
	if err := os.WriteFile(file, []byte("grid: {seed: [1, 2]}\nattacks: [{attack: fgsm, images: 2, threads: 1}]"), 0o644); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr := runChild(t, "mp", []string{"PRETEND_GPUS=2"}, "train", noiseImages(t, 32, 1, map[string]int{"train": 1, "val": 1}), "--job", file,
		"--model", "resnet8", "--epochs", "1", "--precision", "fp32", "--threads", "1", "--pictures=false", "--http", "none", "--runs", t.TempDir())
	if code != exitcode.Done {
		t.Fatalf("mp train exited with %d:\n%s%s", code, stdout, stderr)
	}
	for _, want := range []string{"on device 0\n", "on device 1\n"} {
		if !strings.Contains(stdout, want) {
			t.Errorf("no run started %s%s", want, stdout)
		}
	}
}
