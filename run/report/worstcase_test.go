package report

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mp/run/checkpoint"
	"mp/run/result"
)

const combinedAttacks = `{"rows": [
	{"attack": "apgd-ce", "norm": "linf", "eps": 0.03137254901960784, "steps": 100, "images": 400, "clean_top1": 80, "top1": 25},
	{"attack": "square", "norm": "linf", "eps": 0.03137254901960784, "steps": 5000, "images": 400, "clean_top1": 80, "top1": 30},
	{"attack": "pgd", "norm": "l2", "eps": 0.5, "steps": 20, "images": 400, "clean_top1": 80, "top1": 60, "warnings": ["zero gradients: all"]}
], "worst_cases": [{"attacks": ["square", "apgd-ce"], "norm": "linf", "eps": 0.03137254901960784, "images": 400, "top1": 20}]}`

func TestReportShowsAndComparesWorstCases(t *testing.T) {
	for _, c := range []struct {
		name, old, new string // changes the results of the baseline
		want           []string
		compared       bool
	}{
		{"same attacks", "", "", []string{
			"apgd-ce + square | 8/255 | scenenet (2) | 80.0 | 20.0 | 16.2–24.3"}, true},
		{"another order", `"square", "apgd-ce"`, `"apgd-ce", "square"`, nil, true},
		{"one attack is weaker", `"steps": 5000`, `"steps": 10`, []string{"settings differ (steps)"}, false},
		{"one attack has a warning", `"top1": 30`, `"top1": 30, "warnings": ["zero gradients: all"]`,
			[]string{"apgd-ce + square (unreliable)"}, false},
		{"several models", `"images"`, `"checkpoint": "/elsewhere/other.pth", "images"`,
			[]string{"apgd-ce, on other.pth | 8/255", "apgd-ce + square, on other.pth | 8/255", "differ (attacked checkpoint)"}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			baseline, robust := copyTestRun(t), copyRunWithOption(t, "adversarial: none", "adversarial: pgd")
			for dir, results := range map[string]string{
				baseline: strings.NewReplacer(`"top1": 20`, `"top1": 3`, c.old, c.new).Replace(combinedAttacks),
				robust:   combinedAttacks,
			} {
				if err := os.WriteFile(filepath.Join(dir, "report", "attack", result.AttackFile), []byte(results), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			text := textOf(t, htmlOf(t, documentOf(t, baseline, robust)))
			for _, want := range c.want {
				if !strings.Contains(text, want) {
					t.Errorf("no %q in\n%s", want, text)
				}
			}
			if got := strings.Contains(text, "(+17.0 points)"); got != c.compared {
				t.Errorf("worst cases compared: got %t, want %t", got, c.compared)
			}
		})
	}
}

func TestBundledAttacksHaveWorstCasesAndNoLocalPaths(t *testing.T) {
	dir := copyTestRun(t)
	text := strings.ReplaceAll(combinedAttacks, `"images"`, `"checkpoint": "/elsewhere/other.pth", "images"`)
	if err := os.WriteFile(filepath.Join(dir, "report", "attack", result.AttackFile), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	r, err := newRun(Input{Directory: dir})
	if err != nil {
		t.Fatal(err)
	}
	got := r.mergeAttackResults()
	if len(got.Rows) != 3 || len(got.WorstCases) != 1 {
		t.Fatalf("got %+v, want three rows and one worst case", got)
	}
	if w := got.WorstCases[0]; w.Top1 != 20 || w.Checkpoint != "other.pth" || got.Rows[0].Checkpoint != "other.pth" {
		t.Errorf("got %+v, want a worst case of 20 %% and results for other.pth", got)
	}
}

func TestUnionIsShownAndBundledApartFromWorstCases(t *testing.T) {
	dir := copyTestRun(t)
	attacks := append(newRecordedAttack("bim", 0xff, 0b11110000), newRecordedAttack("bim", 0xff, 0b00111110)...)
	attacks[1].Row = bytes.ReplaceAll(attacks[1].Row, []byte("linf"), []byte("l2"))
	union := result.Union{Threats: []result.WorstCase{{Norm: "linf", Eps: .3}, {Norm: "l2", Eps: .3}}}
	writeRecord(t, dir, result.Record{Weights: checkpoint.WeightsBest, Checkpoint: saveBest(t, dir, 40), Attacks: attacks, Unions: []result.Union{union}})

	page, files := readEverything(t, dir)
	wantText(t, page, "| 0.3 (linf), 0.3 (l2) | 100.0 | 25.0")
	wantText(t, files, `"unions"`)
	wantNoText(t, files, `"worst_cases"`)
}

func TestEachAttackHasOneRowPerRunAndTheBaselineIsFirst(t *testing.T) {
	robust := copyRunWithOption(t, "adversarial: none", "adversarial: pgd")
	other := copyRunWithOption(t, "model: scenenet", "model: resnet18")
	baseline := copyTestRun(t)
	for dir, clean := range map[string]string{robust: "50", other: "60", baseline: "70"} {
		results := strings.ReplaceAll(combinedAttacks, `"clean_top1": 80`, `"clean_top1": `+clean)
		if err := os.WriteFile(filepath.Join(dir, "report", "attack", result.AttackFile), []byte(results), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	text := textOf(t, htmlOf(t, documentOf(t, robust, other, baseline)))
	var got []string
	for _, row := range regexp.MustCompile(`(?m)^(apgd-ce|square) \|.*? \| (\d0)\.0 \|`).FindAllStringSubmatch(text, -1) {
		got = append(got, row[1]+" "+row[2])
	}
	if want := "apgd-ce 70, apgd-ce 60, apgd-ce 50, square 70, square 60, square 50"; strings.Join(got, ", ") != want {
		t.Errorf("got the rows %q, want %s", got, want)
	}
}
