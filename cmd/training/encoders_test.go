package training

import (
	"bytes"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"mp/internal/process"
	"mp/internal/rundir"
	"mp/run/metrics"
	"mp/test/cmdtest"
	"mp/test/testenv"
	"mp/test/testutil"
)

// writeEncoders changes to a new folder with the files of testdata/encoders.py, and returns a function that runs that script.
func writeEncoders(t *testing.T, names ...string) (runScript func(t *testing.T, args ...string) string) {
	python := testenv.PeersPython(t)
	script := filepath.Join(testenv.Root(t), "cmd/training/testdata/encoders.py")
	t.Setenv("MPTRAINER_PYTHON", python) // Child processes do not inherit MP_PYTHON.
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Chdir(t.TempDir())

	runScript = func(t *testing.T, args ...string) string {
		t.Helper()
		var stderr strings.Builder
		c := exec.CommandContext(t.Context(), python, append([]string{script}, args...)...)
		c.Stderr = &stderr
		out, err := c.Output()
		if err != nil {
			t.Fatalf("%v:\n%s", err, &stderr)
		}
		return strings.TrimSpace(string(out))
	}
	runScript(t, append([]string{"write"}, names...)...)
	return runScript
}

func encoderArgs(line string) []string {
	const common = " --cpu --threads 1 --precision fp32 --batch-size 6 --optimizer adamw --ema 0 --http none --json"
	return slices.Clip(strings.Fields("train " + line + common))
}

func readValidations(t *testing.T, run string) (all []metrics.Validation) {
	for _, e := range testutil.Events(t, filepath.Join(run, rundir.MetricsFile)) {
		if e.Validation != nil {
			all = append(all, *e.Validation)
		}
	}
	return all
}

func TestEncodersTrainWithoutLabels(t *testing.T) {
	names := []string{"tower", "projected"}
	if testenv.IsLong() {
		names = append(names, "timm", "open_clip", "transformers")
	}
	runScript := writeEncoders(t, names...)
	const grow = " --training-method grow.json --workers 1 --epochs 3 --lr 0.01"

	for _, name := range names {
		t.Run(name+" selects by the loss, and loads strictly", func(t *testing.T) {
			run := cmdtest.Train(t, encoderArgs("split --model "+name+".safetensors"+grow)...).Directory
			validations := readValidations(t, run)
			first := float64(validations[0].Loss)
			if last := float64(validations[2].Loss); last <= first+0.01 {
				t.Fatalf("the validation loss goes from %g to %g, want it to rise", first, last)
			}

			mustRun(t, "checkpoint", "convert", run, name+".pth")
			got, _ := strconv.ParseFloat(runScript(t, "measure", name, name+".pth"), 64)
			if math.Abs(got-first) > 1e-3 {
				t.Errorf("the best weights have the loss %g in PyTorch, want that of the first epoch, %g", got, first)
			}
		})
	}

	t.Run("a flat folder and shards have the same images", func(t *testing.T) {
		for _, images := range []string{"flat", "shards"} {
			run := cmdtest.Train(t, encoderArgs(images+" --model tower.safetensors --val-split 0.25"+grow)...).Directory
			if got := readValidations(t, run)[0].Images; got != 14 {
				t.Errorf("%s: got %d validation images, want 14", images, got)
			}
		}
	})
	t.Run("--resume auto finds the run", func(t *testing.T) {
		args := encoderArgs("flat --model tower.safetensors --resume auto --runs auto --warmup 0" + grow)
		stopped := cmdtest.Train(t, append(args, "--epochs", "2")...).Directory
		jobFile := filepath.Join(stopped, rundir.JobFile)
		text, _ := os.ReadFile(jobFile)
		if err := os.WriteFile(jobFile, bytes.Replace(text, []byte("\nepochs: 2"), []byte("\nepochs: 3"), 1), 0o644); err != nil {
			t.Fatal(err)
		}
		if got := cmdtest.Train(t, args...).Directory; filepath.Base(got) != filepath.Base(stopped) {
			t.Errorf("got the run %s, want %s", got, stopped)
		}
	})
	t.Run("an encoder ignores the classes of a labelled dataset", func(t *testing.T) {
		run := cmdtest.Train(t, encoderArgs("labelled --model projected.safetensors"+grow)...).Directory
		cmdtest.Train(t, "train", "--resume", run, "--epochs", "4", "--http", "none", "--json")
		if code, _, problems := cmdtest.Verify(t, run); code != 0 {
			t.Errorf("mp verify exited with %d: %s", code, problems)
		}
		mustRun(t, "checkpoint", "convert", run, "labelled.pth")
		runScript(t, "measure", "projected", "labelled.pth")
	})

	t.Run("a moved initial network remains the run's own teacher", func(t *testing.T) {
		run := cmdtest.Train(t, encoderArgs("flat --recipe fare --model tower.safetensors --hyperparameters steps=1 --workers 1 --epochs 1")...).Directory
		if err := os.Link("tower.safetensors", "moved.safetensors"); err != nil {
			t.Fatal(err)
		}
		cmdtest.Train(t, "train", "--resume", run, "--teacher", "moved.safetensors", "--epochs", "2", "--http", "none", "--json")
		text, _ := os.ReadFile(filepath.Join(run, rundir.JobFile))
		cmdtest.WantAll(t, string(text), "moved.safetensors", "own-teacher: true")
	})

	t.Run("no accuracy is reported", func(t *testing.T) {
		run := cmdtest.Train(t, encoderArgs("flat --model tower.safetensors"+grow)...).Directory
		events, _ := os.ReadFile(filepath.Join(run, rundir.EventsFile))
		cmdtest.WantAll(t, string(events), "is done: best epoch 1")
		curves, _ := os.ReadFile(cmdtest.OnlyMatch(t, filepath.Join(run, "tb/val/events*")))
		cmdtest.WantAll(t, string(curves), "data/loss")
		if bytes.Contains(curves, []byte("accuracy")) {
			t.Error("TensorBoard's validation curves include an accuracy")
		}
		if _, table, _ := cmdtest.Run("runs", "table", run); !strings.Contains(table, "clean") || strings.Contains(table, " 0.00 ") {
			t.Errorf("want a table without figures, got:\n%s", table)
		}
	})
	t.Run("a linear probe is not evaluated on its training images", func(t *testing.T) {
		encoder := cmdtest.Train(t, encoderArgs("flat --model projected.safetensors"+grow)...).Directory
		probe := cmdtest.Train(t, encoderArgs("labelled --model projected.safetensors --freeze backbone --epochs 1 --workers 1")...).Directory
		want := readValidations(t, probe)[0].Images
		if got := cmdtest.Evaluate(t, "labelled", "--checkpoint", encoder, "--classifier", probe).Images; got != want {
			t.Errorf("got %d images, want the %d that the probe has held out", got, want)
		}
	})

	for line, want := range map[string]string{
		"flat --model tower.safetensors --training-method labels.json":               "neither class folders nor a label file",
		"flat --model tower.safetensors --training-method labels.json --labels none": "reads labels, but the images have none",
		"flat --labels none": "needs a --training-method",
		"flat --recipe fare": "requires pretrained weights",
		"flat --model tower.safetensors --training-method grow.json --best-metric macro-f1": "remove --best-metric",
		"flat --model tower.safetensors --training-method grow.json --adv-watch-images 4":   "remove --adv-watch-images",
	} {
		t.Run(want, func(t *testing.T) {
			code, _, stderr := cmdtest.Run(encoderArgs(line)...)
			if code == 0 {
				t.Fatal("the job has trained")
			}
			cmdtest.WantAll(t, stderr, want)
		})
	}
}

// The exported classifier has the dataset's classes in reverse order.
func TestFrozenHeadIsReorderedByName(t *testing.T) {
	testenv.Long(t)
	writeEncoders(t, "zero_shot")
	run := cmdtest.Train(t, encoderArgs("labelled --recipe tecoa --model zero_shot.safetensors --epochs 1 --lr 1e-12 --workers 1")...).Directory
	want := cmdtest.Evaluate(t, "labelled", "--split", "all", "--checkpoint", "zero_shot.safetensors").Loss
	if got := cmdtest.Evaluate(t, "labelled", "--split", "all", "--checkpoint", run).Loss; math.Abs(float64(got-want)) > 1e-5 {
		t.Errorf("got the loss %g, want that of the initial classifier, %g", got, want)
	}
}

func TestEncoderRecipesAreBitIdenticalThroughAKill(t *testing.T) {
	testenv.Long(t)
	writeEncoders(t, "open_clip", "zero_shot")

	for _, line := range []string{"flat --recipe fare --model open_clip.safetensors", "labelled --recipe tecoa --model zero_shot.safetensors"} {
		t.Run(line, func(t *testing.T) {
			args := encoderArgs(line + " --shards 3 --epochs 4 --checkpoint-every 2 --fail-after 60s")
			want := cmdtest.Train(t, append(args, "--workers", "1")...)
			p, _ := interruptTraining(t, append(args, "--workers", "3"), func(p *process.Process, _ string) {
				if all := childPIDs(p.Pid); len(all) > 0 {
					_ = syscall.Kill(all[0], syscall.SIGKILL)
				}
			}, reportedFaults)
			cmdtest.WantAll(t, strings.Join(process.LastLines(p.Log, 20), "\n"), want.SHA256, want.OptimizerSHA256)
		})
	}
}
