package tensorboard

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mp/internal/glob"
	"mp/run/metrics/metricstest"
)

// A restart record, or a step that goes backward, would make TensorBoard discard the earlier epochs.
func TestLargerBatchKeepsEarlierEpochs(t *testing.T) {
	dir, events := t.TempDir(), metricstest.LargerBatch().Events
	restartAt := len(events) - 3 // another process records the last epoch, so the offset must come from the history
	writeEvents(t, dir, events[:restartAt])
	s, err := New(Config{Dir: dir, Name: "c-1"}, slices.Values(events[:restartAt]))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range events[restartAt:] {
		s.Emit(e)
	}
	files, err := glob.In(filepath.Join(dir, valRun), "*")
	if err = errors.Join(err, s.Close()); err != nil || len(files) != 1 {
		t.Fatalf("got the files %v, %v", files, err)
	}
	f, err := os.Open(files[0])
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var steps []int
	_, err = readRecords(f, func(record []byte) error {
		m, err := decodeEvent(record)
		if m.step > 0 {
			steps = append(steps, m.step)
		}
		return err
	})
	if want := []int{6, 12, 18, 21, 24}; err != nil || !slices.Equal(steps, want) {
		t.Errorf("got validations at the steps %v (%v), want %v", steps, err, want)
	}
}
