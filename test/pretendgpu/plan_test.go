package pretendgpu

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/run/job"
	"mp/run/metrics"
)

// runOnGPUs runs an mp command that must succeed, and returns its standard output.
func runOnGPUs(t *testing.T, settings []string, args ...string) string {
	t.Helper()
	code, stdout, stderr := runChild(t, "mp", settings, args...)
	if code != exitcode.Done {
		t.Fatalf("mp %v exited with %d:\n%s%s", args, code, stdout, stderr)
	}
	return stdout
}

func decodeOutput[T any](t *testing.T, stdout string) (value T) {
	t.Helper()
	if err := json.Unmarshal([]byte(stdout), &value); err != nil {
		t.Fatalf("%v:\n%s", err, stdout)
	}
	return value
}

func TestDryRunStatesGPUUse(t *testing.T) {
	gpus, args := []string{"PRETEND_GPUS=6"}, []string{"train", generateDataset(t), "--model", "smallnet", "--image-size", "32", "--dry-run"}
	for flags, want := range map[string]string{
		"--batch-size 512":            "6 GPUs, 99 % busy with 6 shards of 85 or 86 images\n",
		"--batch-size 512 --shards 8": "6 GPUs, 67 % busy with 8 shards of 64 images\n  --shards 6 would keep them 99 % busy",
		"":                            "a batch of 64 keeps only 2 of the 6 GPUs busy", // the default for so few images
	} {
		if got := runOnGPUs(t, gpus, append(args, strings.Fields(flags)...)...); !strings.Contains(got, want) {
			t.Errorf("with %q: want %q in:\n%s", flags, want, got)
		}
	}
}

// One graph has shards of 2, 3 and 3 images, and the next one five shards. The images are uploaded with each step.
func TestUnequalShardsInGraph(t *testing.T) {
	data, dir := generateImages(t, 52), t.TempDir()
	file, log := filepath.Join(dir, "job.yaml"), filepath.Join(dir, "log")
	const options = "{model: wrn-10-1, gpu-layers: library, epochs: 1, image-size: 16, batch-size: 8, shards: 3, shard-changes: 5@3, mixup: 1, precision: fp32, pictures: false}"
	if err := os.WriteFile(file, []byte(options), 0o644); err != nil {
		t.Fatal(err)
	}
	weights := func(settings []string, flags ...string) string {
		args := append([]string{"train", data, "--job", file, "--http", "none", "--json", "--fail-after", "30s", "--runs", t.TempDir()}, flags...)
		return decodeOutput[struct{ SHA256 string }](t, runOnGPUs(t, settings, args...)).SHA256
	}
	if got, want := weights([]string{"PRETEND_FREE=1000", "PRETEND_LOG=" + log}), weights(nil, "--cuda-graphs=false"); got != want {
		t.Errorf("got weights %s with graphs and %s without", got, want)
	}
	events, err := ReadLog(log)
	if replays := len(slices.DeleteFunc(events, func(e Event) bool { return e.Kind != "graph" })); err != nil || replays < 4 {
		t.Errorf("got %d replays, %v; want two of each graph", replays, err)
	}
}

func TestTrainWithTwoGPUModels(t *testing.T) {
	data, gpus := generateImages(t, 8), []string{"PRETEND_GPUS=2", "PRETEND_MODEL=L4,H200", "PRETEND_CAPABILITY=89,90", "PRETEND_SMS=58,132"}
	for _, c := range []struct{ gpus, optimizer, warning, arithmetic string }{
		{"all", job.Muon, "H200) without GPU 0", "a GPU of compute capability 9.0 with 132 multiprocessors"},
		{"0,1", job.SGD, "not reproducible", job.MixedArithmetic},
	} {
		t.Run(c.gpus, func(t *testing.T) {
			r, stderr := trainWithStderr(t, data, gpus, "--gpus", c.gpus, "--optimizer", c.optimizer, "--gpu-layers", "library", "--fail-after", "30s")
			if !strings.Contains(stderr, c.warning) {
				t.Errorf("want %q in:\n%s", c.warning, stderr)
			}
			if got := metrics.LastStart(r.Directory).Arithmetic; got != c.arithmetic {
				t.Errorf("the run is recorded for %s, want %s", got, c.arithmetic)
			}
		})
	}
}
