package verify

import (
	"slices"
	"strings"
	"testing"

	"mp/run/metrics"
)

func TestRerunsOfALongRunCoverEveryStateAndFitAJob(t *testing.T) {
	const states, interval = 50_000, 500
	for name, steps := range map[string]int{"many epochs": 5003, "one epoch": 1e9} {
		t.Run(name, func(t *testing.T) {
			s := &segment{steps: steps, logged: map[position]recordedState{}}
			unlisted := map[string]bool{}
			for update := interval; update <= states*interval; update += interval {
				state := metrics.State{Update: update, Epoch: (update - 1) / steps}
				s.addState(recordedState{State: state})
				unlisted[state.Position()] = true
			}

			var previous *span
			for _, x := range (&recording{segments: []*segment{s}}).allSpans() {
				positions := x.rerunPositions()
				if len(positions) > 16<<10 {
					t.Fatalf("the positions take %d bytes of a job's 64 KiB", len(positions))
				}
				if x.prev != previous {
					t.Fatalf("the span from %s does not continue the previous one", x.from)
				}
				for p := range strings.FieldsSeq(positions) {
					delete(unlisted, p)
				}
				previous = x
			}
			if len(unlisted) > 0 {
				t.Errorf("no rerun computes %d of the states", len(unlisted))
			}
		})
	}
}

func TestOnlyAChangeOfViewExcusesMetricsThatARerunLacks(t *testing.T) {
	step := func(update int) metrics.Event { return metrics.Event{Step: &metrics.Step{Epoch: 1, Update: update}} }
	view := func(number uint64, waiting string) metrics.Event {
		return metrics.Event{View: &metrics.View{Number: number, Waiting: waiting}}
	}
	logOf := func(events ...metrics.Event) *segment {
		s := &segment{steps: 10}
		for _, e := range events {
			s.add(e)
		}
		return s
	}
	recorded := logOf(step(1), step(2), step(3))

	for name, c := range map[string]struct {
		rerun       *segment
		differences int
		unlogged    []string
	}{
		"one view":               {rerun: logOf(view(1, ""), step(1), step(3), view(2, "idle")), differences: 1},
		"a change":               {rerun: logOf(view(1, ""), step(1), view(2, ""), step(3)), unlogged: []string{"update 2"}},
		"more gaps than changes": {rerun: logOf(view(1, ""), view(2, ""), step(3)), differences: 1, unlogged: []string{"update 1"}},
	} {
		t.Run(name, func(t *testing.T) {
			differences, unlogged := compareRerun(&span{segment: recorded, to: recorded.end}, c.rerun)
			if len(differences) != c.differences {
				t.Errorf("got the differences %q, want %d", differences, c.differences)
			}
			if !slices.Equal(unlogged, c.unlogged) {
				t.Errorf("got %q as unchecked, want %q", unlogged, c.unlogged)
			}
		})
	}
}
