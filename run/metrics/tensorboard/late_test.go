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
			for update := 1; update <= 7; update++ {
				s.addStep(update, 1)
			}
			for i := 4; otherStream && i < 7; i++ {
				s.events[i].Origin = &metrics.Origin{Stream: startTime().Add(time.Hour), Sequence: uint64(i)}
			}

			dir := t.TempDir()
			writeEvents(t, dir, slices.Concat(s.events[:1], s.events[4:6]))
			writeEvents(t, dir, slices.Concat(s.events[:4], s.events[6:]))
			writeEvents(t, dir, s.events)

			l := eventLog{dir: filepath.Join(dir, trainRun), writer: "c-1"}
			records, err := l.readVisibleRecords()
			if err != nil {
				t.Fatal(err)
			}
			var got []int
			for _, r := range records {
				got = append(got, r.step)
			}
			if want := []int{1, 2, 3, 4, 5, 6, 7}; !slices.Equal(got, want) {
				t.Errorf("got the steps %v, want %v", got, want)
			}
		})
	}
}
