package training

import (
	"bytes"
	"fmt"
	"image/png"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/internal/exitcode"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/cmdtest"
)

func listTinyFlags(data string, flags ...string) []string {
	common := []string{"train", data, "--cpu", "--model=resnet8", "--image-size=16", "--epochs=2", "-b=8", "--threads=1", "--workers=1",
		"--shards=1", "--http=none", "--pictures=false"}
	return slices.Concat(common, flags)
}

// planTinyJob returns the job that mp train would run.
func planTinyJob(t *testing.T, data string, flags ...string) job.Spec {
	t.Helper()
	var plan struct{ Job job.Spec }
	cmdtest.RunJSON(t, &plan, listTinyFlags(data, append(flags, "--dry-run")...)...)
	return plan.Job
}

func TestTestSplitNeverSelects(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	cmdtest.NoiseFolder(t, filepath.Join(data, "train"), 0, 20, png.NoCompression)
	cmdtest.NoiseFolder(t, filepath.Join(data, "test"), 20, 26, png.NoCompression)

	for flag, want := range map[string]string{
		"--seed=0": job.ValTest, "--early-stop=2": job.ValHeldOut, "--best-metric=macro-f1": job.ValHeldOut, "--val-split=none": job.ValTest,
	} {
		t.Run(flag, func(t *testing.T) {
			if got := planTinyJob(t, data, flag).ValRole; got != want {
				t.Errorf("the validation images are %q, want %q", got, want)
			}
		})
	}
	t.Run("summary", func(t *testing.T) {
		_, stdout, stderr := cmdtest.Run(listTinyFlags(data, "--runs", t.TempDir())...)
		cmdtest.WantAll(t, stdout+stderr, "taking the last epoch", "in epoch 2")
	})
	t.Run("early stopping without a metric", func(t *testing.T) {
		code, _, stderr := cmdtest.Run(listTinyFlags(data, "--adversarial=pgd", "--adv-watch-images=0", "--early-stop=1", "--dry-run")...)
		if code != exitcode.BadInput {
			t.Errorf("got the exit code %d: %s", code, stderr)
		}
	})
}

func TestInitTakesTheBestWeights(t *testing.T) {
	t.Parallel()
	data := cmdtest.NoiseFolder(t, t.TempDir(), 0, 20, png.NoCompression)
	parent := cmdtest.Train(t, listTinyFlags(data, "--json", "--runs", t.TempDir())...)

	for name, c := range map[string]struct {
		flags []string
		file  string
	}{
		"flag":     {flags: []string{"--init", parent.Directory}},
		"job file": {file: "init: " + parent.Directory},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "job.yaml")
			if err := eval.WriteFile(file, []byte(c.file)); err != nil {
				t.Fatal(err)
			}
			best, _, err := checkpoint.Best(parent.Directory)
			if err != nil {
				t.Fatal(err)
			}
			if got := planTinyJob(t, data, append(c.flags, "--job", file)...).Init; got != best {
				t.Errorf("got %s, want %s", got, best)
			}
		})
	}
}

func TestDirectedClassesAreNotMirrored(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	for seed := range uint64(40) {
		m := cmdtest.Noise(seed)
		side := int(seed % 2)
		for y := range 32 {
			clear(m.Pix[y*m.Stride+side*m.Stride/2:][:m.Stride/2]) // transparent, and so white
		}
		var file bytes.Buffer
		if err := png.Encode(&file, m); err != nil {
			t.Fatal(err)
		}
		if err := eval.WriteFile(filepath.Join(data, []string{"left", "right"}[side], fmt.Sprint(seed, ".png")), file.Bytes()); err != nil {
			t.Fatal(err)
		}
	}

	for flag, want := range map[string]bool{"--seed=0": false, "--flip": true, "--recipe=rice2020": true} {
		t.Run(flag, func(t *testing.T) {
			if got := planTinyJob(t, data, flag).Flip; got != want {
				t.Errorf("got flip %t, want %t", got, want)
			}
		})
	}
	t.Run("resumed", func(t *testing.T) {
		runs := t.TempDir()
		first := cmdtest.Train(t, listTinyFlags(data, "--json", "--runs", runs, "--epochs=1")...)
		if planTinyJob(t, data, "--resume", first.Directory).Flip {
			t.Error("the resumed run mirrors")
		}
	})
}

func TestCopiesAreHeldOutTogether(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	table := "image,label,patient\n"
	for i := range 120 { // six neighbours are the copies of two images of one patient
		var file bytes.Buffer
		if err := png.Encode(&file, cmdtest.Noise(uint64(i/3))); err != nil {
			t.Fatal(err)
		}
		name := fmt.Sprintf("%03d.png", i)
		if err := eval.WriteFile(filepath.Join(data, "images", name), file.Bytes()); err != nil {
			t.Fatal(err)
		}
		table += fmt.Sprintf("%s,%s,p%d\n", name, []string{"cat", "dog"}[i/60], i/6)
	}
	if err := eval.WriteFile(filepath.Join(data, "labels.csv"), []byte(table)); err != nil {
		t.Fatal(err)
	}

	for flag, size := range map[string]int{"--ignore=patient": 3, "--group-column=patient": 6} {
		t.Run(flag, func(t *testing.T) {
			flags := []string{flag, "--label-column=label", "--adversarial=pgd", "--adv-watch-images=12"}
			if _, _, stderr := cmdtest.Run(listTinyFlags(data, append(flags, "--dry-run")...)...); strings.Contains(stderr, "duplicate") {
				t.Errorf("validation images have copies in training:\n%s", stderr)
			}

			counts := map[int]int{}
			for word := range strings.FieldsSeq(planTinyJob(t, data, flags...).HeldOutIDs) {
				var id int
				if _, err := fmt.Sscan(word, &id); err != nil {
					t.Fatal(err)
				}
				counts[id/size]++
			}
			if len(counts) != 12/size {
				t.Errorf("the robust hold-out divides groups of %d: %v", size, counts)
			}
		})
	}
}

func TestRunsGoBesideTheDataset(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(cmdtest.NoiseFolder(t, filepath.Join(dir, "photos"), 0, 20, png.NoCompression))
	cmdtest.Train(t, listTinyFlags(".", "--json", "--name=net")...)

	if _, err := os.Stat("runs"); err == nil {
		t.Error("the dataset has a folder runs")
	}
	if !run.Exists(cmdtest.OnlyMatch(t, "../runs/*-net")) {
		t.Error("there is no run beside the dataset")
	}
	cmdtest.Evaluate(t, "net")
	t.Chdir(dir)
	cmdtest.Evaluate(t, "net")
}
