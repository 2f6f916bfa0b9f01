package drill

import (
	"slices"
	"testing"
	"time"

	"mp/app/faultcluster"
	"mp/coordinator/membership"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

func TestRecordsAreComparedWithoutTimings(t *testing.T) {
	step := func(update int, loss, speed float64) metrics.Event {
		return metrics.Event{Step: &metrics.Step{Update: update, Loss: metrics.Value(loss), ImagesPerSecond: speed}}
	}
	of := func(events ...metrics.Event) runLog {
		r := runLog{}
		for _, e := range events {
			r.add(e)
		}
		return r
	}
	done := metrics.Event{Message: &metrics.Message{Topic: "job", Text: "job-1 is done"}}
	want := of(step(5, 2, 100), done)
	for _, c := range []struct {
		got  runLog
		want []string
	}{
		{of(step(5, 2, 7), step(5, 2, 9), done), nil},
		{of(step(5, 2, 7)), []string{"job done is missing"}},
		{of(step(5, 3, 7), done), []string{"step 5 is [3,0,0,0,0] instead of [2,0,0,0,0]"}},
		{of(step(5, 3, 7), step(5, 2, 7), done), []string{"step 5 is [3,0,0,0,0] and [2,0,0,0,0] instead of [2,0,0,0,0]"}},
	} {
		if got := c.got.differences(want); !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

func TestOnlyEventsJustBeforeAKillMayBeMissing(t *testing.T) {
	var commits []faultcluster.Commit
	undisturbed, got := runLog{}, runLog{}
	for update := 1; update <= 7; update++ { // one per second
		commits = append(commits, faultcluster.Commit{At: time.Unix(int64(update), 0), Update: uint64(update)})
		undisturbed.add(metrics.Event{Step: &metrics.Step{Update: update}})
	}
	undisturbed.add(metrics.Event{Validation: &metrics.Validation{Epoch: 1, Update: 4}})
	got.add(metrics.Event{Step: &metrics.Step{Update: 4, Loss: 1}})
	mayBeUnsent := updatesBeforeKills(commits, []*mppb.Event{
		{Time: 1.5e9, Topic: membership.TopicSlow, Warning: true},
		{Time: 4.5e9, Topic: membership.TopicLeave, Warning: true},
		{Time: 6.5e9, Topic: membership.TopicLeave}, // a drained worker sends everything
	})
	want := []string{
		"step 1 is missing", "step 2 is missing", "step 4 is [1,0,0,0,0] instead of [0,0,0,0,0]",
		"step 6 is missing", "step 7 is missing", "validation 1 is missing",
	}
	if wrong := got.differences(undisturbed.withoutUnsent(got, mayBeUnsent)); !slices.Equal(wrong, want) {
		t.Errorf("got %q, want %q", wrong, want)
	}
}
