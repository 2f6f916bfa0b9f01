package training

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/cmdtest"
)

func TestResumedCheckpointReachesTheWeightsOfItsRun(t *testing.T) {
	t.Parallel()
	flags := strings.Fields("--epochs 1 --batch-size 32 --adversarial pgd --adv-steps 1 --adv-watch-images 0 --seed 5 --name first")
	first := cmdtest.Train(t, append(cmdtest.TinyTrainArgs(t), flags...)...)
	moved := filepath.Join(t.TempDir(), "moved")
	latest, _, err := checkpoint.Latest(first.Directory)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(moved, os.DirFS(latest)); err != nil {
		t.Fatal(err)
	}
	resume := []string{"train", "--epochs", "2", "--runs", t.TempDir(), "--workers", "1", "--http", "none", "--json", "--resume"}
	want, got := cmdtest.Train(t, append(resume, first.Directory)...), cmdtest.Train(t, append(resume, moved)...)
	if code, _, problems := cmdtest.Verify(t, got.Directory); code != 0 {
		t.Errorf("mp verify exited with %d: %s", code, problems)
	}
	if got.SHA256 != want.SHA256 {
		t.Errorf("got the weights %s, want %s", got.SHA256, want.SHA256)
	}
	if strings.HasSuffix(got.Directory, "-first") {
		t.Errorf("%s has the name of the earlier run", got.Directory)
	}
}

func TestDryRunShowsSources(t *testing.T) {
	x := newExperiment(t, optionContext{line: "DIR/folders"})
	datatest.WriteFile(t, x.dir, "base.yaml", []byte("seed: 3\nlr: 0.3\nepochs: 4\ndevice: 5\n"))
	t.Setenv("MP_LR", "0.2")
	t.Setenv("MP_GPUS", "all") // an alternative to --cpu
	args := expand("train DIR/folders --dry-run --cpu --job DIR/base.yaml --epochs 5 --init DIR/simplenet.safetensors --val-size auto", x.dir)
	var got struct{ Sources job.Sources }
	cmdtest.RunJSON(t, &got, args...)
	text := mustRun(t, args...)
	for option, want := range map[string]string{
		"data": "argument", "epochs": "flag", "device": "flag", "lr": "variable MP_LR", "seed": "job file " + x.dir + "/base.yaml",
		"model": "model file", "image-size": "dataset", "val-size": "flag, resolved by the dataset", "threads": "devices",
		"recipe": "default", "momentum": "recipe best", "warmup": "recipe best, adapted to --epochs",
	} {
		if got.Sources[option] != want {
			t.Errorf("the source of %s is %q, want %q", option, got.Sources[option], want)
		}
		if !regexp.MustCompile(`(?m)^. ` + option + ` .* ` + regexp.QuoteMeta(want) + `$`).MatchString(text) {
			t.Errorf("no line has %s and %q:\n%s", option, want, text)
		}
	}
}

func TestUnusedSettingsAreReported(t *testing.T) {
	t.Parallel()
	const first = "DIR/folders --recipe best --init DIR/simplenet.safetensors --training-method DIR/plain.json"
	x := newExperiment(t, optionContext{earlier: first, line: "--resume DIR/run"})
	datatest.WriteFile(t, x.dir, "init.yaml", []byte("init: w.pth\n"))
	for line, want := range map[string]string{
		first:                    "warning: the training method m never reads s.targets, so it trains without the recipe's --label-smoothing 0.1",
		first + " --resume auto": "resuming the newest run",
		"DIR/folders --recipe awp2020 --training-method DIR/targets.json": "--adv-awp 0.01",
		"DIR/folders --adv-watch stop":                                    "warning: --adv-watch has no effect",
		"DIR/folders --augment none --flip":                               "warning: --flip has no effect",
		"DIR/folders --gpu-layers fused":                                  "warning: --gpu-layers has no effect",
		"DIR/folders --precision tf32":                                    "warning: --precision has no effect",
		"DIR/folders --interpolation random":                              "warning: --interpolation has no effect",
		"DIR/folders --weight-decay 0 --decay-all":                        "warning: --decay-all has no effect",
		"DIR/folders --model simplenet --bn-momentum 0.5":                 "warning: --bn-momentum has no effect",
		"--job DIR/run/job.yaml --recipe course":                          "warning: --recipe has no effect",
		"--resume DIR/run --job DIR/init.yaml":                            "warning: --init has no effect",
		"--resume DIR/run --epochs 10":                                    "changed: epochs 60 -> 10, warmup 4 -> 2",
	} {
		got := x.prepare(t, nil, expand(line, x.dir))
		if got.err != nil || !strings.Contains(strings.Join(got.messages, "\n"), want) {
			t.Errorf("%s: got %q and the error %v, want %q", line, got.messages, got.err, want)
		}
	}
}
