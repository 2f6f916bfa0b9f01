package verify

import (
	"testing"

	"mp/run/job"
	"mp/run/metrics"
)

func TestShardChangeSupersedesOnlyRepeatedSteps(t *testing.T) {
	for name, c := range map[string]struct{ loggedAt, wantEnd int }{"after a rollback": {12, 10}, "repeated by a later writer": {20, 20}} {
		t.Run(name, func(t *testing.T) {
			s := &segment{logged: map[position]recordedState{}}
			for _, update := range []int{10, 20} {
				s.add(metrics.Event{State: &metrics.State{Update: update}})
				s.add(metrics.Event{Step: &metrics.Step{Update: update, Epoch: 1}})
			}
			s.add(metrics.Event{Message: &metrics.Message{ShardChanges: "3@15", Update: c.loggedAt}})
			got, kept := [4]int{s.end.update, len(s.states), len(s.logged), len(s.events)}, c.wantEnd/10
			if want := [4]int{c.wantEnd, kept, kept, kept}; got != want {
				t.Errorf("got end, states, logged states and events %v, want %v", got, want)
			}
		})
	}
}

func TestJobFileMustHaveTheTrainedShardChanges(t *testing.T) {
	trained := &segment{job: job.Spec{Epochs: 1, ShardChanges: "3@15"}, end: position{update: 20, epoch: 1}}
	for changes, want := range map[string]int{"3@15": 0, "3@16": 1, "none": 1} {
		r := recording{job: job.Spec{Epochs: 1, ShardChanges: changes}, segments: []*segment{trained}}
		if got := r.checkShardChanges(); len(got) != want {
			t.Errorf("%s: got the problems %q, want %d", changes, got, want)
		}
	}
}
