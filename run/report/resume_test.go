package report

import (
	"slices"
	"testing"

	"mp/run/metrics"
	"mp/run/metrics/metricstest"
)

func TestRunIsReadAcrossResumes(t *testing.T) {
	l := &metricstest.Log{}
	l.Start(4, 6, nil)
	saved := l.Train(2)
	l.Train(4)
	l.Start(3, 3, saved)
	l.Train(3)
	dir := t.TempDir()
	l.Write(t, dir, 0)
	r, err := newRun(Input{Directory: dir})
	if err != nil {
		t.Fatal(err)
	}
	if len(r.epochs) != 3 || len(r.validations) != 3 || r.bestValidation().Epoch != 3 {
		t.Errorf("want epochs 1 to 3 without the abandoned fourth, got %+v and %+v", r.epochs, r.validations)
	}
	if len(r.steps) != 15 || !slices.IsSortedFunc(r.steps, func(a, b metrics.Step) int { return a.Update - b.Update }) {
		t.Errorf("want 15 steps with ascending updates, got %+v", r.steps)
	}
}
