package report

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"mp/run/result"
)

// copyRunWithOption copies the test run and replaces text in its job file.
func copyRunWithOption(t *testing.T, old, replacement string) string {
	t.Helper()
	dir := copyTestRun(t)
	replaceInFile(t, filepath.Join(dir, "job.yaml"), old, replacement)
	return dir
}

// A report has exactly the comparison sections that apply to its runs.
func TestComparisons(t *testing.T) {
	for _, c := range []struct {
		name string
		runs func(t *testing.T) []string
		want []string
		not  string
	}{
		{"convolutions", func(t *testing.T) []string {
			own := copyRunWithOption(t, "conv: library", "conv: own")
			replaceInFile(t, filepath.Join(own, "metrics.jsonl"), `"update":30,"loss":4.1`, `"update":30,"loss":4.2`)
			return []string{own, copyTestRun(t)}
		}, []string{"Custom convolution compared with the library convolution", "Over 6 updates that both runs logged",
			"from update 30 on it exceeds 1 %", "1.00 ×", "mp bench conv runs/", "training images per second | 200 | 200 | 1.00 ×"}, "Vision transformer compared with"},
		{"transformer", func(t *testing.T) []string {
			vit := copyRunWithOption(t, "model: scenenet", "model: simplevit")
			replaceInFile(t, filepath.Join(vit, "metrics.jsonl"), `"top1":22.5`, `"top1":80`)
			return []string{vit, copyRunWithOption(t, "model: scenenet", "model: simplenet")}
		}, []string{"Vision transformer compared with the convolutional network",
			"a difference of +57.50 points", "(p < 0.001), simplevit is more accurate"}, "Custom model"},
		{"Custom model", func(t *testing.T) []string {
			fine := copyRunWithOption(t, "model: scenenet", "model: resnet18")
			replaceInFile(t, filepath.Join(fine, "job.yaml"), `init: ""`, "init: imagenet.safetensors")
			return []string{copyTestRun(t), fine}
		}, []string{"Custom model compared with ResNet-18", "a difference of 0.00 points.\n", "was initialized from imagenet.safetensors"},
			"Adversarial training compared with"},
		{"failed attacks", func(t *testing.T) []string {
			hard := copyRunWithOption(t, "adversarial: none\nadv-eps: \"\"", "adversarial: pgd\nadv-eps: 1/255")
			replaceInFile(t, filepath.Join(hard, "report", "attack", "attack.json"),
				`"top1": 2.5`, `"top1": 12.5, "warnings": ["zero gradients: all"]`)
			replaceInFile(t, filepath.Join(hard, "metrics.jsonl"), `"best":true`,
				`"best":true,"warnings":["validation: constant predictions: all"],"robust":{"images":20,"top1":15}`)
			return []string{copyTestRun(t), hard}
		}, []string{"15.00 % robust top-1 under PGD-10", "validation: constant predictions: all",
			"zero gradients: all", "PGD-10, training (unreliable)", "because the attack has warnings"}, "has 12.5 % robust top-1"},
		{"against attacks", func(t *testing.T) []string {
			hard := copyRunWithOption(t, "adversarial: none\nadv-eps: \"\"", "adversarial: pgd\nadv-eps: 1/255")
			replaceInFile(t, filepath.Join(hard, "report", "attack", "attack.json"), `"top1": 2.5`, `"top1": 12.5`)
			replaceInFile(t, filepath.Join(hard, "report", "attack", "attack.json"), `"success": 88.9`, `"success": 44.4`)
			replaceInFile(t, filepath.Join(hard, "metrics.jsonl"), `"best":true`,
				`"best":true,"robust":{"images":20,"loss":3,"top1":15,"top5":40,"clean_top1":60}`)
			return []string{copyTestRun(t), hard}
		}, []string{"Adversarial training compared with standard training", "has 12.5 % robust top-1",
			"(+10.0 points)", "PGD-10, training | 1/255 | scenenet (2) | 60.0 | 15.0 | 3.2–37.9"}, "Custom convolution compared with"},
		{"attacked differently", func(t *testing.T) []string {
			hard := copyRunWithOption(t, "adversarial: none\nadv-eps: \"\"", "adversarial: pgd\nadv-eps: 1/255")
			replaceInFile(t, filepath.Join(hard, "report", "attack", "attack.json"), `"top1": 2.5`, `"top1": 27.5`)
			aimed, plain := `"attack": "pgd", "settings": {"goal": "abbey", "seed": 7, "checkpoint_sha256": "0123456789abcdef"}`,
				`"attack": "pgd", "settings": {"goal": "untargeted", "seed": 7, "checkpoint_sha256": "fedcba9876543210"}`
			natural := copyTestRun(t)
			replaceInFile(t, filepath.Join(hard, "report", "attack", "attack.json"), `"attack": "pgd"`, aimed)
			replaceInFile(t, filepath.Join(natural, "report", "attack", "attack.json"), `"attack": "pgd"`, plain)
			return []string{natural, hard}
		}, []string{"because their attack settings differ (goal)", "pgd, target abbey | 1/255",
			"checkpoint 0123456789ab, goal abbey, seed 7"}, "+25.0 points"},
		{"the same", func(t *testing.T) []string { return []string{copyTestRun(t), copyTestRun(t)} },
			[]string{"All runs have the same options", "scenenet (2)"}, "Custom convolution compared with"},
		{"other data", func(t *testing.T) []string {
			other := copyTestRun(t)
			replaceInFile(t, filepath.Join(other, "metrics.jsonl"), `"images":40`, `"images":50`)
			return []string{copyTestRun(t), other}
		}, []string{"validated on different datasets", "their accuracies are not comparable"}, "Vision transformer"},
	} {
		t.Run(c.name, func(t *testing.T) {
			text := textOf(t, htmlOf(t, documentOf(t, c.runs(t)...)))
			for _, want := range c.want {
				if !strings.Contains(text, want) {
					t.Errorf("no %q in\n%s", want, text)
				}
			}
			if strings.Contains(text, c.not) {
				t.Errorf("%q in\n%s", c.not, text)
			}
		})
	}
}

func TestConfused(t *testing.T) {
	got := result.MostConfusedPairs([]result.Cell{{Label: 0, Predicted: 0, Count: 9}, {Label: 0, Predicted: 1, Count: 2}, {Label: 1, Predicted: 0, Count: 3}, {Label: 2, Predicted: 1, Count: 5}, {Label: 2, Predicted: 0, Count: 0}}, 5)
	if want := []result.ConfusedPair{{A: 0, B: 1, AsB: 2, AsA: 3}, {A: 1, B: 2, AsA: 5}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
	if got := result.MostConfusedPairs([]result.Cell{{Label: 0, Predicted: 1, Count: 2}, {Label: 1, Predicted: 2, Count: 9}}, 1); len(got) != 1 || got[0].AsB != 9 {
		t.Errorf("limit of one pair: got %+v", got)
	}
}
