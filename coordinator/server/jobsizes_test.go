package server

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/input"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
)

func TestJobFileRecordsResolvedImageSizes(t *testing.T) {
	submitted, err := job.Default(job.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	spec, _ := json.Marshal(submitted)
	resolved, _ := json.Marshal(submitted.ForData(input.DatasetInfo{ImageSize: 32, Uniform: true}))
	dir, j := t.TempDir(), &mppb.Job{Spec: spec, Started: 1, Decided: "4 shards"}
	open := func() *jobFile {
		f := &jobFile{dir: dir, lookupJob: func() (*mppb.Job, error) { return j, nil }, final: true}
		if err := f.write(j); err != nil {
			t.Fatal(err)
		}
		return f
	}
	open().Emit(metrics.Event{Kind: metrics.KindStart, Start: &metrics.Start{Job: resolved}})
	for _, when := range []string{"after the start", "after a restart"} {
		text, err := os.ReadFile(filepath.Join(dir, rundir.JobFile))
		if err != nil || !strings.Contains(string(text), "\nimage-size: \"32\"\n") ||
			!strings.Contains(string(text), "\nval-size: \"32\"\n") {
			t.Errorf("%s: got (%v)\n%s\nwant sizes of 32", when, err, text)
		}
		open()
	}
}
