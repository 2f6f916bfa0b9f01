package web

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mp/run/metrics"
	"mp/run/metrics/metricstest"
)

// writeRun creates a directory of runs with one run, named "run".
func writeRun(t *testing.T, l *metricstest.Log) (runs string) {
	t.Helper()
	runs = t.TempDir()
	if err := os.Mkdir(filepath.Join(runs, "run"), 0o755); err != nil {
		t.Fatal(err)
	}
	l.Write(t, filepath.Join(runs, "run"), 0)
	return runs
}

func TestSnapshotAfterResumeWithLargerBatch(t *testing.T) {
	_, server := serve(t, Config{Runs: writeRun(t, metricstest.LargerBatch())})
	s := snapshotOf(t, server, "run")
	var epochs, validations []string
	for _, e := range s.EpochList {
		epochs = append(epochs, fmt.Sprint(e.Epoch, "@", e.Update))
	}
	for _, v := range s.Validations {
		validations = append(validations, fmt.Sprint(v.Epoch, "@", v.Update))
	}
	if want := []string{"1@3", "2@6", "3@9", "4@12", "5@15"}; !slices.Equal(epochs, want) || !slices.Equal(validations, want) {
		t.Errorf("got epochs %v and validations %v, want %v", epochs, validations, want)
	}
	if c := s.Steps; len(c.Time) != 24 || !slices.IsSorted(c.Time) || !slices.IsSorted(c.Update) {
		t.Errorf("want 24 steps in order, got updates %v at %v", c.Update, c.Time)
	}
}

func TestProgressIsRenumberedAtResume(t *testing.T) {
	l := &metricstest.Log{}
	l.Start(3, 6, nil)
	l.Start(5, 3, l.Train(3))
	var r Run
	for _, e := range l.Events {
		r.apply(e)
	}
	if r.Update != 9 || r.Updates != 15 {
		t.Errorf("got update %d of %d, want 9 of 15", r.Update, r.Updates)
	}
}

func TestBestValidationIsNotAnAbandonedOne(t *testing.T) {
	l := &metricstest.Log{}
	l.Start(3, 6, nil)
	saved := l.Train(1)
	l.Train(3)
	l.Start(2, 6, saved)
	l.Add(metrics.Event{Kind: metrics.KindStep, Step: &metrics.Step{Epoch: 2, Step: 1, Steps: 6, Update: 7}})
	_, server := serve(t, Config{Runs: writeRun(t, l)})
	if s := snapshotOf(t, server, "run"); s.Best.Epoch != 1 || s.Validation.Epoch != 1 {
		t.Errorf("got epoch %d as the best and %d as the newest, want 1", s.Best.Epoch, s.Validation.Epoch)
	}
}
