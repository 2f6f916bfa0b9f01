package evaluation

import (
	"fmt"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/test/cmdtest"
)

// writeNoise writes a distinct image for each seed.
func writeNoise(t *testing.T, dir, name string, seed int) {
	var file strings.Builder
	if err := png.Encode(&file, cmdtest.Noise(uint64(seed))); err != nil {
		t.Fatal(err)
	}
	datatest.WriteFile(t, dir, name, []byte(file.String()))
}

func listTinyRunArgs(dir string, args ...string) []string {
	return append([]string{"train", "--cpu", "--workers", "1", "--threads", "1", "-b", "8", "--pictures=false", "--runs", filepath.Join(dir, "runs"), "--json"}, args...)
}

func TestRunOnClassFoldersMeetsOtherImages(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	own := cmdtest.NoiseFolder(t, filepath.Join(dir, "own"), 0, 40, png.DefaultCompression)
	run := cmdtest.Train(t, listTinyRunArgs(dir, own, "--epochs", "1", "--model", "resnet8", "--val-split", "30%")...)

	// Releases joined this table on its IDs, of which only half name a file.
	table := "id,image,label\n"
	var labels []string
	for i := range 20 {
		class := []string{"cat", "dog"}[i%2]
		writeNoise(t, dir, fmt.Sprintf("table/images/%d.png", i), 100+i)
		writeNoise(t, dir, fmt.Sprintf("fiftyone/data/%d.png", i), 100+i)
		table += fmt.Sprintf("%d,/home/me/%d.png,%s\n", 29-i, i, class)
		labels = append(labels, fmt.Sprintf(`"%d": %q`, i, class))
	}
	datatest.WriteFile(t, dir, "table/labels.csv", []byte(table))
	datatest.WriteFile(t, dir, "fiftyone/labels.json", []byte(`{"labels": {`+strings.Join(labels, ",")+"}}"))

	for _, other := range []string{"table", "fiftyone"} {
		t.Run(other, func(t *testing.T) {
			if got := cmdtest.Evaluate(t, filepath.Join(dir, other), "--checkpoint", run.Directory).Images; got != 20 {
				t.Errorf("evaluated %d images, want 20", got)
			}
			code, stdout, stderr := cmdtest.Run("train", filepath.Join(dir, other), "--resume", run.Directory, "--epochs", "2", "--dry-run", "--json")
			if code != 0 || !strings.Contains(stdout, "image-column: image") {
				t.Errorf("resume: got code %d, want the description of the table\n%s%s", code, stdout, stderr)
			}
		})
	}

	t.Run("init after renaming", func(t *testing.T) {
		warns := func() bool {
			_, _, stderr := cmdtest.Run(listTinyRunArgs(dir, own, "--init", run.Directory, "--val-split", "30%", "--dry-run")...)
			return strings.Contains(stderr, "validation images duplicate training images of "+filepath.Base(run.Directory))
		}
		if warns() {
			t.Error("the unchanged dataset gives a warning")
		}

		files, _ := filepath.Glob(filepath.Join(own, "*", "*.png"))
		for _, file := range files {
			if err := os.Rename(file, strings.TrimSuffix(file, ".png")+"x.png"); err != nil {
				t.Fatal(err)
			}
		}
		if !warns() {
			t.Error("the renamed dataset gives no warning")
		}
	})
}

func TestRobustValidationHoldsOutVersionsTogether(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for i := range 36 {
		writeNoise(t, dir, fmt.Sprintf("data/c%d/IMG_%d_jpg.rf.%032x.png", i/3%2, i/3, i), i)
	}

	// The run fails if its draws are not those that the coordinator expects.
	args := listTinyRunArgs(dir, filepath.Join(dir, "data"), "--epochs", "1", "--model", "resnet8", "--adversarial", "nfgsm", "--adv-watch-images", "6")
	run := cmdtest.Train(t, args...)
	if job := datatest.ReadFile(t, filepath.Join(run.Directory, "job.yaml")); !strings.Contains(string(job), "hold-out-versions: true") {
		t.Errorf("the job does not hold out versions together:\n%s", job)
	}
}
