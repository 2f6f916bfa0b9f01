package metrics

import (
	"slices"
	"testing"
)

func TestCoverageNamesGaps(t *testing.T) {
	start := func(job string, from int) Event {
		s := &Start{Job: []byte(job), Update: 25 * from, Updates: 200}
		if from > 0 {
			s.From = &State{Epoch: from, Update: 25 * from}
		}
		return Event{Start: s}
	}
	const fresh, resumed = `{"epochs":8,"print-freq":10}`, `{"epochs":8,"print-freq":10,"resume":"other"}`
	epochs := func(numbers ...int) (events []Event) {
		for _, epoch := range numbers {
			for _, step := range []int{10, 20, 25} {
				events = append(events, Event{Step: &Step{Epoch: epoch, Step: step, Steps: 25}})
			}
			events = append(events, Event{Validation: &Validation{Epoch: epoch}})
		}
		return events
	}
	// With batches of 2,048 images, a linear probe replaces at most 16 steps.
	const probed, partlyProbed = `{"print-freq":10,"linear-probe":true,"batch-size":8}`, `{"print-freq":10,"linear-probe":true,"batch-size":2048}`
	probe := Event{Validation: &Validation{Epoch: 1, Update: 25}}
	for name, c := range map[string]struct {
		start               Event
		events              []Event
		done                int
		missing, incomplete string
	}{
		"complete":                {start(fresh, 0), epochs(1, 2, 3), 3, "", ""},
		"in an epoch":             {start(fresh, 0), epochs(1, 2)[:6], 0, "", ""},
		"rolled back":             {start(fresh, 0), epochs(1, 2, 2, 3), 3, "", ""},
		"resumes another run":     {start(resumed, 5), epochs(6, 7), 7, "", ""},
		"resumes in an epoch":     {start(resumed, 5), epochs(6, 7)[2:], 7, "", ""},
		"beginning lost":          {start(fresh, 5), epochs(6, 7), 7, "epochs 1 to 5", ""},
		"middle lost":             {start(fresh, 0), epochs(1, 3, 6), 0, "epochs 2, 4 to 5", ""},
		"end lost":                {start(fresh, 0), epochs(1, 2), 3, "epoch 3", ""},
		"all lost":                {Event{}, nil, 2, "epochs 1 to 2", ""},
		"linear probe":            {start(probed, 0), append(epochs(2), probe), 2, "", ""},
		"step after probe lost":   {start(probed, 0), append(epochs(2)[1:], probe), 2, "", "epoch 2"},
		"probe in an epoch":       {start(partlyProbed, 0), epochs(1, 2)[1:], 2, "", ""},
		"rest of that epoch lost": {start(partlyProbed, 0), append(epochs(2), probe), 2, "", "epoch 1"},
		"first step lost":         {start(fresh, 0), epochs(1, 2)[1:], 2, "", "epoch 1"},
		"last step lost":          {start(fresh, 0), slices.Delete(epochs(1, 2), 6, 7), 2, "", "epoch 2"},
		"step of this epoch lost": {start(fresh, 0), slices.Delete(epochs(1, 2)[:7], 5, 6), 1, "", "epoch 2"},
	} {
		var coverage Coverage
		for _, e := range append(c.events, c.start) {
			coverage.Add(e)
		}
		if missing, incomplete := coverage.Missing(max(c.done, coverage.Done())),
			coverage.Incomplete(); missing != c.missing || incomplete != c.incomplete {
			t.Errorf("%s: got %q missing and %q incomplete, want %q and %q", name, missing, incomplete, c.missing, c.incomplete)
		}
	}
}
