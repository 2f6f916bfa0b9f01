package classification

import (
	"encoding/json"
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
)

func TestMetricsMatchScikitLearn(t *testing.T) {
	content, err := os.ReadFile("testdata/golden.json")
	if err != nil {
		t.Fatal(err)
	}
	var cases map[string]struct {
		Logits []float32
		Labels []int64
		Summary
	}
	if err := json.Unmarshal(content, &cases); err != nil || len(cases) == 0 {
		t.Fatalf("%d cases, error %v", len(cases), err)
	}
	for name, want := range cases {
		t.Run(name, func(t *testing.T) {
			const firstBatch = 7
			k := len(want.PerClass)
			c := NewCollector(k, len(want.Labels))
			err := errors.Join(c.Add(want.Logits[:firstBatch*k], want.Labels[:firstBatch]), c.Add(want.Logits[firstBatch*k:], want.Labels[firstBatch:]))
			if err != nil {
				t.Fatal(err)
			}
			got, expected := flatten(c.Summarize(nil)), flatten(want.Summary)
			if !slices.EqualFunc(got, expected, func(a, b float64) bool { return math.Abs(a-b) < 1e-9 }) {
				t.Errorf("got  %.4f\nwant %.4f", got, expected)
			}
		})
	}
}

// flatten lists the metrics of s, with -1 for an undefined AUC.
func flatten(s Summary) []float64 {
	value := func(auc *float64) float64 {
		if auc == nil {
			return -1
		}
		return *auc
	}
	all := []float64{s.BalancedAccuracy, s.MacroF1, value(s.AUC), s.CalibrationError}
	for _, c := range s.PerClass {
		all = append(all, float64(c.Support), c.Precision, c.Recall, c.F1, value(c.AUC))
	}
	return all
}

func TestRankings(t *testing.T) {
	c := NewCollector(4, 0)
	logits := []float32{
		9, 0, 0, 0, // correct
		0, 1, 0, 0, // barely contradicted
		0, 0, 100, 0, // saturated
		0, 3, 3, -30, // the label is ruled out, but no other class is confident
		200, 0, 0, 0, // saturated, with a higher loss
		1, 0, 0, 0, // barely correct
	}
	if err := c.Add(logits, []int64{0, 0, 0, 3, 1, 0}); err != nil {
		t.Fatal(err)
	}
	if got, want := RankContradicted(c.Predictions), []int{4, 2, 3, 1}; !slices.Equal(got, want) {
		t.Errorf("contradicted images: got %v, want %v", got, want)
	}
	if got, want := RankUncertain(c.Predictions), []int{5, 0}; !slices.Equal(got, want) {
		t.Errorf("uncertain images: got %v, want %v", got, want)
	}
	if got, want := c.Counts.RankByRecall(), []int{1, 3, 0}; !slices.Equal(got, want) {
		t.Errorf("classes by recall: got %v, want %v", got, want)
	}
}

func TestNonFiniteLogitsAreRejected(t *testing.T) {
	nan, inf := float32(math.NaN()), float32(math.Inf(1))
	for _, row := range [][]float32{{nan, 0}, {0, nan}, {0, inf}, {-inf, -inf}} {
		if err := NewCollector(2, 1).Add(row, []int64{0}); !errors.Is(err, ErrNonFinite) {
			t.Errorf("logits %v: got error %v", row, err)
		}
	}
}

func TestAUCIsOmittedAboveItsLimit(t *testing.T) {
	c := NewCollector(2, MaxAUCScores)
	if err := c.Add([]float32{1, 0, 0, 1}, []int64{0, 1}); err != nil {
		t.Fatal(err)
	}
	if s := c.Summarize(nil); s.AUC != nil || s.PerClass[0].AUC != nil || s.MacroF1 != 100 {
		t.Errorf("got %+v", s)
	}
}

func BenchmarkImageNetValidation(b *testing.B) {
	const classes, batch, images = 1000, 500, 50_000
	random := rand.New(rand.NewPCG(1, 2))
	logits, labels := make([]float32, batch*classes), make([]int64, batch)
	for i := range logits {
		logits[i] = float32(random.NormFloat64())
	}
	for b.Loop() {
		c := NewCollector(classes, images)
		for range images / batch {
			for i := range labels {
				labels[i] = random.Int64N(classes)
			}
			if err := c.Add(logits, labels); err != nil {
				b.Fatal(err)
			}
		}
		c.Summarize(nil)
		RankContradicted(c.Predictions)
	}
}
