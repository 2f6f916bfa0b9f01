package server

import (
	"path/filepath"
	"testing"

	"mp/coordinator"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

func TestSinkDropsEventsWithOtherJobUID(t *testing.T) {
	runs := t.TempDir()
	r := newRunSinks(Config{Coordinator: coordinator.Config{RunsDir: runs}})
	r.LookupJob = func(string) (*mppb.Job, error) {
		return &mppb.Job{Uid: "new", Directory: "here", Spec: []byte("{}")}, nil
	}
	sink, err := r.sink("job-1")
	if err != nil {
		t.Fatal(err)
	}
	for _, uid := range []string{"new", "old"} {
		sink.Emit(metrics.Event{Kind: metrics.KindStart, JobUID: uid, Start: &metrics.Start{Device: uid}})
	}
	if err := sink.(jobSink).Close(); err != nil {
		t.Fatal(err)
	}
	if got := metrics.LastStart(filepath.Join(runs, "here")); got == nil || got.Device != "new" {
		t.Errorf("the last start event is %+v, want that of the new job", got)
	}
}
