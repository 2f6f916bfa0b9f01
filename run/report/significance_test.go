package report

import (
	"fmt"
	"math"
	"os"
	"strings"
	"testing"

	"mp/run/metrics"
	"mp/run/result"
	"mp/run/stored"
)

func TestStatisticsMatchSciPy(t *testing.T) {
	text, err := os.ReadFile("testdata/significance.csv")
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range strings.Fields(string(text))[1:] {
		var a, b accuracy
		var p, low, high float64
		if _, err := fmt.Sscanf(line, "%d,%d,%d,%d,%g,%g,%g", &a.correct, &a.images, &b.correct, &b.images, &p, &low, &high); err != nil {
			t.Fatal(err)
		}

		interval := a.computeInterval()
		gotLow, gotHigh := interval.Low, interval.High
		for name, pair := range map[string][2]float64{
			"p": {computePValue(a, b), p}, "reversed p": {computePValue(b, a), p}, "low": {gotLow, low}, "high": {gotHigh, high},
		} {
			if isClose := math.Abs(pair[0]-pair[1]) <= 1e-6*pair[1]+1e-300; !isClose {
				t.Errorf("%v and %v: got %s %g, want %g", a, b, name, pair[0], pair[1])
			}
		}
	}
}

func (a accuracy) percent() float64 { return 100 * float64(a.correct) / float64(a.images) }

func newValidatedRun(name string, a accuracy) *Run {
	return &Run{Name: name, source: &stored.Run{}, validations: []metrics.Validation{{Epoch: 1, Images: a.images, Top1: a.percent(), Best: true}}}
}

func TestEveryVerdictNeedsSignificance(t *testing.T) {
	verdicts := map[string]func(a, b accuracy) bool{
		"overfitting": func(a, b accuracy) bool {
			r := newValidatedRun("a", b)
			r.epochs = []metrics.Epoch{{Epoch: 1, Top1: a.percent(), ImagesPerSecond: float64(a.images) / 7, Seconds: 7}}
			_, verdict := r.describeFit()
			return strings.Contains(verdict, "overfits")
		},
		"more accurate": func(a, b accuracy) bool {
			return strings.Contains(joinSpans(describeGap(newValidatedRun("b", b), newValidatedRun("a", a)).Spans), "a is more accurate")
		},
		"marked run": func(a, b accuracy) bool {
			runs := []*Run{newValidatedRun("a", a), newValidatedRun("b", b)}
			return runSet(runs).isMostAccurate(runs[0])
		},
		"more robust": func(a, b accuracy) bool {
			row := func(a accuracy) shownAttack {
				return shownAttack{Attack: result.Attack{AttackRow: result.AttackRow{Images: a.images, Robust: new(a.percent())}}}
			}
			return strings.Contains(describeTradeoff(attackedRun{run: &Run{Name: "b"}, shownAttack: row(b)}, attackedRun{run: &Run{Name: "a"}, shownAttack: row(a)}), "a is more robust")
		},
		"catastrophic overfitting": func(a, b accuracy) bool {
			r := newValidatedRun("a", a)
			r.collapse = &metrics.Message{Topic: metrics.TopicOverfitting, Warning: true, Epoch: 2}
			r.validations[0].Robust = &metrics.Robust{Images: a.images, Top1: a.percent()}
			r.validations = append(r.validations, metrics.Validation{Epoch: 2, Robust: &metrics.Robust{Images: b.images, Top1: b.percent()}})
			var report draft
			report.addKeyMetrics(r)
			return report.doc.Keys[0].Value == "Overfitted"
		},
	}
	for name, isStated := range verdicts {
		t.Run(name, func(t *testing.T) {
			for _, c := range []struct {
				a, b, images int
				want         bool
			}{{12, 11, 12, false}, {3, 0, 3, false}, {4, 0, 4, true}, {0, 4, 4, false}, {9, 9, 9, false}, {0, 0, 9, false}, {5, 0, 500, false}, {6, 0, 500, true}} {
				if got := isStated(accuracy{c.a, c.images}, accuracy{c.b, c.images}); got != c.want {
					t.Errorf("%d and %d of %d: got a verdict: %t, want %t", c.a, c.b, c.images, got, c.want)
				}
			}
		})
	}
}

func TestRunsOnOtherImagesGetNoVerdict(t *testing.T) {
	x := newValidatedRun("x", accuracy{90, 100})
	x.start = &metrics.Start{ValSHA256: "first"}
	y := newValidatedRun("y", accuracy{10, 100})
	y.start = &metrics.Start{ValSHA256: "second"}
	wantNoText(t, joinSpans(describeGap(x, y).Spans), "more accurate")
}

func TestNoisyValidationIsLabelledAndGetsNoVerdict(t *testing.T) {
	plain := newValidatedRun("plain", accuracy{90, 100})
	noisy := newValidatedRun("noisy", accuracy{10, 100})
	noisy.source.Spec.Noise = 0.25

	gap := joinSpans(describeGap(plain, noisy).Spans)
	wantText(t, gap, "90.00 % and noisy 10.00 % with noise 0.25")
	wantNoText(t, gap, "more accurate")

	b := builder{runs: runSet{plain, noisy}}
	if b.runs.isMostAccurate(plain) {
		t.Error("the run without noise is marked as the most accurate")
	}
	wantText(t, joinSpans(b.findings(noisy)[0]), "Gaussian noise 0.25")
	b.addKeyMetrics(noisy)
	wantText(t, b.doc.Keys[0].Label, "with noise 0.25")
}

func TestBestEpochWithLowerAccuracyNamesItsCriterion(t *testing.T) {
	r := newValidatedRun("tuned", accuracy{47, 100})
	b := builder{runs: runSet{r}}
	listFindings := func() (text string) {
		r.source.Validations = r.validations
		for _, spans := range b.findings(r) {
			text += joinSpans(spans) + "\n"
		}
		return text
	}
	wantNoText(t, listFindings(), "selected by")

	later := r.validations[0]
	later.Best = false
	later.Epoch++
	later.Top1 = 50
	r.validations = append(r.validations, later)
	r.source.Spec.BestMetric = "macro-f1"
	wantText(t, listFindings(), "selected by macro-f1 on the 100 validation images")
}
