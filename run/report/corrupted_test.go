package report

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/run/result"
)

// withResult adds an output of `mp evaluate --out` to a run.
func withResult(t *testing.T, dir, name, text string) string {
	t.Helper()
	folder := filepath.Join(dir, "report", name)
	if err := errors.Join(os.MkdirAll(folder, 0o755), os.WriteFile(filepath.Join(folder, result.MeasuredFile), []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// Corruption results appear as a table and a curve. Runs share a plot only if they used the same
// images.
func TestReportHasCorruptedImages(t *testing.T) {
	const result = `{"images":40,"top1":50,"corruptions":{"top1":25,"seed":0,"images_sha256":"SUM","rows":[
		{"corruption":"gaussian_noise","group":"noise","severity":1,"top1":40},{"corruption":"gaussian_noise","group":"noise","severity":5,"top1":10},
		{"corruption":"fog","group":"weather","severity":1,"top1":30},{"corruption":"fog","group":"weather","severity":5,"top1":20}]}}`
	for _, c := range []struct {
		other string
		want  bool
	}{{"SUM", true}, {"of other images", false}} {
		first, second := withResult(t, copyTestRun(t), "corrupted", result),
			withResult(t, copyTestRun(t), "corrupted", strings.Replace(result, "SUM", c.other, 1))
		text := textOf(t, htmlOf(t, documentOf(t, first, second)))
		for _, want := range []string{"Clean top-1 is 50.0 % on the same 40 images", "corruption | 1 | 5 | mean",
			"gaussian noise | 40.0 | 10.0 | 25.0", "fog | 30.0 | 20.0 | 25.0", "mean | 35.0 | 15.0 | 25.0", "Top-1 by severity"} {
			if !strings.Contains(text, want) {
				t.Errorf("no %q in\n%s", want, text)
			}
		}
		if got := strings.Contains(text, "Mean top-1 over all corruptions by severity"); got != c.want {
			t.Errorf("images %s: got a shared plot: %v, want %v", c.other, got, c.want)
		}
	}
	if text := textOf(t, htmlOf(t, documentOf(t, copyTestRun(t)))); strings.Contains(text, "Corruption robustness") {
		t.Error("a run without results has a chapter on them")
	}
}

// A few corruptions get a curve each; many get one per group and one for the mean.
func TestCurvesOfCorruptions(t *testing.T) {
	var c result.Corrupted
	for i, name := range []string{"a", "b", "c", "d", "e", "f", "g"} {
		c.Rows = append(c.Rows, result.CorruptedRow{Corruption: name, Group: "group " + fmt.Sprint(i%2), Severity: 1, Top1: float64(10 * i)})
	}
	curves := c.Chart(80).Curves
	want := [][2]float64{{0, 80}, {1, 30}}
	if len(curves) != 3 {
		t.Fatalf("seven corruptions: got %d curves, want 3", len(curves))
	}
	if curves[2].Name != "mean" || !slices.Equal(curves[2].Points, want) || !slices.Equal(curves[1].Points, want) {
		t.Errorf("of seven corruptions: %+v", curves)
	}
	c.Rows = c.Rows[:6]
	if curves := c.Chart(80).Curves; len(curves) != 6 || curves[5].Name != "f" {
		t.Errorf("of six corruptions: %+v", curves)
	}
}

func TestReportHasCertifiedRadii(t *testing.T) {
	run := withResult(t, copyTestRun(t), "certified",
		`{"images":40,"top1":50,"smoothing":{"sigma":0.25,"n0":64,"n":1000,"alpha":0.001,"abstained":12.5,"curve":[{"radius":0,"top1":45},{"radius":0.125,"top1":30}],"images":[]}}`)
	text := textOf(t, htmlOf(t, documentOf(t, run)))
	for _, want := range []string{"Certified radii", "in % of 40 images",
		"1000 noisy copies (sigma 0.25)", "0.125 | 30.0", "Certified top-1 by radius"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}

// Catastrophic overfitting is reported before the accuracy.
func TestOverfittingIsTheHeadline(t *testing.T) {
	run := copyTestRun(t)
	log := filepath.Join(run, "metrics.jsonl")
	replaceInFile(t, log, `"best":true`, `"best":true,"robust":{"images":100,"top1":40}`)
	replaceInFile(t, log, `"best":false`, `"best":false,"robust":{"images":100,"top1":1}`)
	f, err := os.OpenFile(filepath.Join(run, "events.jsonl"), os.O_APPEND|os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteString(`{"time":"2026-01-02T03:04:05Z","kind":"story","story":{"topic":"overfitting","warning":true,"text":"epoch 3 overfitted catastrophically: PGD-10 leaves 1.0 %"}}` + "\n")
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	d := documentOf(t, run)
	if key := d.Keys[0]; key.Value != "Overfitted" || !strings.Contains(key.Label, "epoch 3") {
		t.Errorf("got first key metric %+v", key)
	}
	if text := textOf(t, htmlOf(t, d)); !strings.Contains(text, "it has fallen: epoch 3 overfitted catastrophically") {
		t.Errorf("overfitting is not mentioned in\n%s", text)
	}
}

func TestReportHasVerifyResult(t *testing.T) {
	run := copyTestRun(t)
	verdict := `{"holds":false,"time":"2026-01-02T03:04:05Z","updates":7,"recorded":35,"checks":[{"what":"updates 1 to 7","seconds":12,"problems":["different weights after update 7"]}]}`
	if err := os.WriteFile(filepath.Join(run, "verify.json"), []byte(verdict), 0o644); err != nil {
		t.Fatal(err)
	}
	text := textOf(t, htmlOf(t, documentOf(t, run)))
	for _, want := range []string{"Verification failed", "7 of 35 updates were replayed",
		"updates 1 to 7 | 12 s | different weights after update 7"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}
