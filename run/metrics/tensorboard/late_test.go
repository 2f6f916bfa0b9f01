package tensorboard

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"mp/run/metrics"
)

// After a restore, a worker sends its newest events before the run's copy supplies the older ones.
func TestLateEventsCompleteTheCurves(t *testing.T) {
	for name, otherStream := range map[string]bool{"same stream": false, "new stream": true} {
		t.Run(name, func(t *testing.T) {
			s := &eventStream{}
			view := s.add(metrics.Event{Kind: metrics.KindView, View: &metrics.View{Members: make([]metrics.ViewMember, 1)}})
			s.events = nil
			for update := 1; update <= 7; update++ {
				s.addStep(update, 1)
			}
			for i := 4; otherStream && i < 7; i++ {
				s.events[i].Origin = &metrics.Origin{Stream: startTime().Add(time.Hour), Sequence: uint64(i)}
			}

			view.Origin.Sequence = 0 // it precedes the steps
			dir := t.TempDir()
			writeEvents(t, dir, slices.Concat(s.events[:1], s.events[4:6]))
			for _, batch := range [][]metrics.Event{slices.Concat([]metrics.Event{view}, s.events[:4], s.events[6:]), s.events} {
				writeEvents(t, dir, batch)
				if got, want := readSteps(t, dir), []int{1, 2, 3, 4, 5, 6, 7}; !slices.Equal(got, want) {
					t.Errorf("got the steps %v, want %v", got, want)
				}
			}
		})
	}
}

func TestMissingFilesAreRebuiltFromTheLogs(t *testing.T) {
	s := &eventStream{}
	s.addStep(1, 1)
	s.addStep(2, 1)
	dir := t.TempDir()
	for range 2 {
		sink, err := New(Config{Dir: dir, Name: "c-1"}, slices.Values(s.events))
		if err != nil {
			t.Fatal(err)
		}
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := readSteps(t, dir), []int{1, 2}; !slices.Equal(got, want) {
		t.Errorf("got the steps %v, want %v", got, want)
	}
}

// readSteps returns the updates of the training steps that TensorBoard would show.
func readSteps(t *testing.T, dir string) (steps []int) {
	l := eventLog{dir: filepath.Join(dir, trainRun), writer: "c-1"}
	records, err := l.readVisibleRecords()
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range records {
		if r.series == "step" {
			steps = append(steps, r.step)
		}
	}
	return steps
}
