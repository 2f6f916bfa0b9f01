package localcluster

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"mp/internal/rundir"
	"mp/run/metrics"
)

func TestHeadlineCoversEarlierInvocations(t *testing.T) {
	dir := t.TempDir()
	before := `{"kind":"story","story":{"topic":"job","text":"no word of overfitting"}}` + "\n" +
		`{"kind":"story","story":{"topic":"overfitting","warning":true,"text":"epoch 2 overfitted catastrophically: PGD-10 leaves"}}` +
		"\n" + `{"kind":"story","story":{"topic":"overfitting"`
	a := &ConsoleFilter{Sink: metrics.Tee(nil)}
	headline := func() string {
		var s metrics.Summary
		a.Findings(dir).Fill(&s)
		return s.Headline
	}
	if got := headline(); got != "" {
		t.Errorf("no events: got headline %q, want none", got)
	}
	if err := os.WriteFile(filepath.Join(dir, rundir.EventsFile), []byte(before), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := headline(); got != "epoch 2 overfitted catastrophically" {
		t.Errorf("earlier invocation: got headline %q", got)
	}
	a.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindMessage,
		Message: &metrics.Message{Topic: metrics.TopicOverfitting, Warning: true, Text: "epoch 5 overfitted catastrophically: PGD-10 leaves"}})
	if got := headline(); got != "epoch 5 overfitted catastrophically" {
		t.Errorf("current invocation: got headline %q", got)
	}
}

type viewRecorder struct{ views []metrics.View }

func (r *viewRecorder) Emit(e metrics.Event) {
	if e.View != nil {
		r.views = append(r.views, *e.View)
	}
}

func TestViewsAreFilteredByTypedFields(t *testing.T) {
	var console viewRecorder
	filter := &ConsoleFilter{Sink: &console}
	filter.Emit(metrics.Event{View: &metrics.View{Waiting: "workers", Advice: "a"}})
	filter.Emit(metrics.Event{View: &metrics.View{Waiting: "paused", Advice: "b"}})
	filter.Emit(metrics.Event{View: &metrics.View{Waiting: "idle", Advice: "c"}})
	filter.Emit(metrics.Event{Message: &metrics.Message{Topic: "job", JobState: "done"}})
	filter.Emit(metrics.Event{View: &metrics.View{Waiting: "idle", Advice: "d"}})
	var advice []string
	for _, v := range console.views {
		advice = append(advice, v.Advice)
	}
	if want := []string{"", "b", "c"}; !slices.Equal(advice, want) {
		t.Errorf("got the advice %q, want %q", advice, want)
	}
}
