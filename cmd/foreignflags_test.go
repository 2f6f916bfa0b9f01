package cmd

import (
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mp/cmd/cli"
	"mp/test/cmdtest"
)

func TestOtherToolsGetSuggestions(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("other.yaml", []byte("lrf: 0.01\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"val first --imgsz 64":                `did you mean "evaluate"?`,
		"detect train":                        "no counterpart",
		"train photos --imgsz 64":             "did you mean --image-size?",
		"evaluate first --imgsz=64":           "did you mean --val-size?",
		"submit --patience 3":                 "did you mean --early-stop?",
		"train photos --trainer.max_epochs 3": "did you mean --epochs?",
		"train photos --warmup_steps 500":     "--warmup? It is in epochs",
		"train photos --eps 8/255":            "did you mean --adv-eps?",
		"attack first --alpha 2/255":          "did you mean --step-size?",
		"train photos --use-custom-conv":      "did you mean --conv own?",
		"train photos -e":                     "`mp evaluate`",
		"train photos --num-workers 4":        "no counterpart",
		"train photos --lr-noise-pct 0.5":     "no counterpart",
		"train photos --no-flip":              "did you mean --flip=false?",
		"train photos epochs=3 imgsz=64":      "epochs=3: did you mean --epochs?\n  imgsz=64: did you mean --image-size?",
		"train photos --job other.yaml":       "did you mean --min-lr?",
	} {
		t.Run(line, func(t *testing.T) {
			code, _, stderr := cmdtest.Run(strings.Fields(line)...)
			if code != 64 {
				t.Errorf("got exit code %d, want 64", code)
			}
			cmdtest.WantAll(t, stderr, want)
		})
	}
}

func TestSuggestedFlagsExist(t *testing.T) {
	root := NewRoot(cli.NewEnv(io.Discard, io.Discard, os.LookupEnv))
	flagPattern := regexp.MustCompile(`--([a-z-]+)`)
	for commands, rows := range map[string][]foreignFlag{
		"train": foreignTrainingFlags(), "attack": foreignAttackFlags(), "train evaluate predict": foreignCommonFlags(),
	} {
		for _, row := range rows {
			acceptsRow := func(name string) bool {
				c, _, _ := root.Find([]string{name})
				for _, match := range flagPattern.FindAllStringSubmatch(row.ours+" "+row.note, -1) {
					if c.Flag(match[1]) == nil {
						return false
					}
				}
				words := strings.Fields(row.ours)
				return len(words) < 2 || c.ParseFlags(words) == nil
			}
			if !slices.ContainsFunc(strings.Fields(commands), acceptsRow) {
				t.Errorf("%s: %+v has an unknown flag or value", commands, row)
			}
		}
	}
}

func TestShortHelpShowsPretrainedAndAdversarialTraining(t *testing.T) {
	_, stdout, _ := cmdtest.Run("train", "-h")
	cmdtest.WantAll(t, stdout, "Hugging Face", "--model timm/", "--adversarial pgd", "adversarial training")
}
