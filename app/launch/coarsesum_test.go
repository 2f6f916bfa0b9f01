package launch

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"

	"mp/coordinator/server"
	"mp/internal/rundir"
	"mp/run/job"
)

func TestOnlyNewJobsWithManyShardsGetTheCoarseSum(t *testing.T) {
	writeRun := func(shards int, coarse bool) string {
		dir := t.TempDir()
		s, err := job.Default(job.Spec{Model: job.ModelSimpleNet})
		s.Data, s.Shards, s.CoarseSum = "images", shards, coarse
		if err := errors.Join(err, server.WriteJob(dir, s)); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	released, few, current := writeRun(8, false), writeRun(4, false), writeRun(8, true)
	for _, c := range []struct {
		name, repeats string // repeats is the run of --job
		flags         []string
		want          bool
	}{
		{"four shards", "", []string{"shards=4"}, false},
		{"five shards", "", []string{"shards=5"}, true},
		{"resharding", "", []string{"shards=2", "reshard-after=1m"}, true},
		{"a released run resumes", "", []string{"resume=" + released}, false},
		{"a released run is repeated", released, nil, false},
		{"a new run resumes", "", []string{"resume=" + current}, true},
		{"a new run is repeated", current, nil, true},
		{"a run resumes with more shards", "", []string{"resume=" + few, "shards=16"}, true},
		{"a run is repeated with more shards", few, []string{"shards=16"}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, r := range []Request{{Local: &Local{}}, {Cluster: &Cluster{}}} {
				r.Data, r.Flags = "images", parseFlags(t, c.flags...)
				if c.repeats != "" {
					r.JobFiles = []string{filepath.Join(c.repeats, rundir.JobFile)}
				}
				b := builder{Plan: Plan{Request: r}}
				if err := errors.Join(b.resolveOptions(t.Context()), b.chooseSumFormat(t.Context())); err != nil {
					t.Fatal(err)
				}
				if got := b.Spec.CoarseSum || slices.Contains(b.Open, server.OpenCoarseSum); got != c.want {
					t.Errorf("in a cluster: %t; got a coarse sum: %t, want %t", r.Cluster != nil, got, c.want)
				}
			}
		})
	}
}
