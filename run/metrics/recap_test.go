package metrics

import (
	"encoding/json"
	"fmt"
	"math"
	"testing"
)

func TestARecapAddsOnlyWhatTheLogsLack(t *testing.T) {
	first, second := Validation{Epoch: 1, Update: 4, Loss: Value(math.NaN())}, Validation{Epoch: 2, Update: 8, Top1: 50}
	timed, otherBranch := first, second
	timed.Seconds, otherBranch.Top1 = 3, 25
	start, resumed := &Start{}, &Start{Job: json.RawMessage(`{"resume":"other"}`), From: &State{Epoch: 1}}
	for name, c := range map[string]struct {
		log  []Event
		want string
	}{
		"nothing is lost":      {[]Event{{Start: start}, {Validation: &timed}, {Validation: &second}}, "[]"},
		"the last epoch":       {[]Event{{Start: start}, {Validation: &timed}}, "[2]"},
		"everything":           {nil, "[start 1 2]"},
		"an epoch repeated":    {[]Event{{Start: start}, {Validation: &timed}, {Validation: &otherBranch}}, "[2]"},
		"another run's epochs": {[]Event{{Start: resumed}}, "[2]"},
	} {
		var coverage Coverage
		for _, e := range c.log {
			coverage.Add(e)
		}
		recap := Event{Kind: KindRecap, Recap: &Recap{Start: start, Validations: []Validation{first, second}}}
		var got []any
		for _, e := range append(coverage.Recover(recap), coverage.Recover(recap)...) {
			if e.Start != nil {
				got = append(got, e.Kind)
			} else {
				got = append(got, e.Validation.Epoch)
			}
		}
		if fmt.Sprint(got) != c.want || coverage.Missing(2) != "" {
			t.Errorf("%s: recovered %v, want %s; missing: %q", name, got, c.want, coverage.Missing(2))
		}
	}
}
