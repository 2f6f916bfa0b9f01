package pretendgpu

import (
	"bytes"
	"encoding/json"
	"fmt"
	"image"
	"image/png"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/app/localcluster"
	"mp/internal/exitcode"
	"mp/run/job"
	"mp/run/result"
	"mp/test/testenv"
)

// noiseImages writes a dataset of ten classes. splits gives the number of images per class in each
// split.
func noiseImages(t *testing.T, size int, seed uint64, splits map[string]int) string {
	t.Helper()
	dir := t.TempDir()
	for split, n := range splits {
		random := rand.New(rand.NewPCG(seed, uint64(len(split))))
		for i := range 10 * n {
			img := image.NewRGBA(image.Rect(0, 0, size, size))
			for p := range img.Pix {
				if img.Pix[p] = 255; p%4 != 3 {
					img.Pix[p] = uint8(i%10*12 + random.IntN(128))
				}
			}
			var file bytes.Buffer
			path := filepath.Join(dir, split, fmt.Sprint("class", i%10), fmt.Sprint(i, ".png"))
			for _, err := range []error{png.Encode(&file, img), os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, file.Bytes(), 0o644)} {
				if err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	return dir
}

// shortRecipeArgs returns the arguments that train a published recipe for two epochs of a few
// batches, on a narrow model.
func shortRecipeArgs(t *testing.T, r job.RecipeInfo) []string {
	size, model, more := 32, "wrn-10-1", []string{}
	switch {
	case r.Dataset == "ImageNet":
		size, more = 48, []string{"--image-size", "32"}
	case strings.HasPrefix(r.Model(), "dm-"):
		model = "dm-wrn-10-1-silu"
	case strings.Contains(r.Model(), "resnet110"):
		model = "resnet8"
	}
	s, err := job.Default(job.Spec{Recipe: r.Name})
	if err != nil {
		t.Fatal(err)
	}
	if s.ExtraFraction > 0 {
		more = append(more, "--extra-data", noiseImages(t, size, 2, map[string]int{"": 4}))
	}
	data := noiseImages(t, size, 1, map[string]int{"train": 2, "val": 1})
	if r.NeedsWeights() {
		runs := t.TempDir()
		runChild(t, "mp", []string{"CUDA_VISIBLE_DEVICES="}, "train", data, "--model", model, "--epochs", "1", "--workers", "1", "--http", "none", "--runs", runs)
		initial, _ := filepath.Glob(filepath.Join(runs, "2*"))
		more = append(more, "--init", strings.Join(initial, ""))
	}
	if r.HasMethod() {
		t.Setenv("MPTRAINER_PYTHON", testenv.Python(t))
		more = append(more, "--labels", "none", "--hyperparameters", "steps=2")
	}
	return append([]string{
		"train", data, "--recipe", r.Name, "--model", model, "--epochs", "2", "--batch-size", "8", "--shards", "2", "--threads", "1",
		"--precision", "fp32", "--pictures=false", "--http", "none", "--json", "--runs", t.TempDir(),
	}, more...)
}

// Two workers train, and one replays the entire run bit for bit.
func TestEveryPublishedRecipeRunsAndVerifies(t *testing.T) {
	testenv.Long(t)
	const minUpdates = 4 // of a recipe that drops the last batch
	for _, name := range job.RecipeNames() {
		r := job.FindRecipe(name)
		if r.Source == "" {
			continue
		}
		for _, on := range []struct {
			name, setting string
			train, verify []string
		}{
			{"cpu", "CUDA_VISIBLE_DEVICES=", []string{"--workers", "2"}, []string{"--workers", "1"}},
			{"gpus", "PRETEND_GPUS=2", []string{"--gpus", "0,1"}, []string{"--gpus", "0"}},
		} {
			t.Run(name+"/"+on.name, func(t *testing.T) {
				var trained localcluster.Result
				code, stdout, stderr := runChild(t, "mp", []string{on.setting}, slices.Concat(shortRecipeArgs(t, r), on.train)...)
				if err := json.Unmarshal([]byte(stdout), &trained); code != exitcode.Done || err != nil {
					t.Fatalf("mp train exited with %d:\n%s", code, stderr)
				}
				t.Log(stderr)
				if !strings.HasSuffix(trained.Directory, "-"+name) {
					t.Errorf("the run is named %s", trained.Directory)
				}
				hasWarnings := strings.Contains(stderr, "warning: shards have 4 images") && strings.Contains(stderr, "is for "+r.Dataset) == (r.Classes != 10)
				if !hasWarnings && !r.NeedsWeights() {
					t.Error("wrong warnings about the shards or the dataset")
				}
				var v result.VerifyResult
				verify := append([]string{"verify", trained.Directory, "--all", "--json"}, on.verify...)
				code, stdout, stderr = runChild(t, "mp", []string{on.setting}, verify...)
				err := json.Unmarshal([]byte(stdout), &v)
				verifiedAll := v.Passed && v.Updates >= minUpdates && v.Updates == v.Recorded
				if code != exitcode.Done || err != nil || !verifiedAll {
					t.Errorf("mp verify exited with %d and %s:\n%s", code, stdout, stderr)
				}
			})
		}
	}
}
