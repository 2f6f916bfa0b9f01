package server

import (
	"bytes"
	"image"
	"image/png"
	"os"
	"path/filepath"
	"testing"
	"time"

	"mp/coordinator"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/test/testutil"
)

// onePixelPNG returns a 1x1 PNG image.
func onePixelPNG(t *testing.T) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := png.Encode(&b, image.NewGray(image.Rect(0, 0, 1, 1))); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// An event is acknowledged once it is written, but the other coordinators read it only later.
func TestDeletedLogKeepsItsLastEvents(t *testing.T) {
	for name, closesFirst := range map[string]bool{"reopened after the close": true, "reopened while in use": false} {
		t.Run(name, func(t *testing.T) {
			runs := t.TempDir()
			r := newRunSinks(Config{Coordinator: coordinator.Config{RunsDir: runs}, Replicate: true})
			r.LookupJob = func(string) (*mppb.Job, error) { return &mppb.Job{Directory: "here", Spec: []byte("{}")}, nil }
			first, err := r.open("job-1")
			if err != nil {
				t.Fatal(err)
			}
			first.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindStep, Step: &metrics.Step{Update: 7}})
			if err := os.RemoveAll(filepath.Join(runs, "here")); err != nil {
				t.Fatal(err)
			}
			if closesFirst {
				first.Close()
			} else {
				defer first.Close()
			}

			second, err := r.open("job-1")
			if err != nil {
				t.Fatal(err)
			}
			defer second.Close()
			if got := testutil.Events(t, filepath.Join(runs, "here", rundir.MetricsFile)); len(got) != 1 || got[0].Step.Update != 7 {
				t.Errorf("got %+v, want step 7", got)
			}
		})
	}
}

// The recorder acknowledges an event after Emit, so it must be in the run's files by then, or Err
// must report the failure.
func TestSinkWritesSynchronously(t *testing.T) {
	runs := t.TempDir()
	r := newRunSinks(Config{Coordinator: coordinator.Config{ID: "coordinator-1", RunsDir: runs}})
	r.LookupJob = func(string) (*mppb.Job, error) { return &mppb.Job{Directory: "here", Spec: []byte("{}")}, nil }
	sink, err := r.sink("job-1")
	if err != nil {
		t.Fatal(err)
	}
	sink.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindStep, Step: &metrics.Step{Update: 7}})
	sink.Emit(metrics.Event{
		Time: time.Now(), Kind: metrics.KindSampleImage,
		SampleImage: &metrics.SampleImage{Tag: metrics.TagImages, Update: 7, File: metrics.SampleImagePath(7, metrics.TagImages), PNG: onePixelPNG(t)},
	})
	for _, pattern := range []string{"pictures/00000007-image-org-image.png", "tb/train/events.out.tfevents.*.coordinator-1"} {
		if found, err := filepath.Glob(filepath.Join(runs, "here", pattern)); err != nil || len(found) != 1 {
			t.Errorf("%s: found %q, %v", pattern, found, err)
		}
	}
	if got := testutil.Events(t, filepath.Join(runs, "here", rundir.MetricsFile)); len(got) != 1 || got[0].Step.Update != 7 {
		t.Errorf("got %+v, want step 7", got)
	}
	if err := sink.(jobSink).Close(); err != nil {
		t.Fatal(err)
	}
	sink.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindStep, Step: &metrics.Step{Update: 8}})
	if sink.(jobSink).Err() == nil {
		t.Error("got no error after a failed write")
	}
}
