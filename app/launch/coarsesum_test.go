package launch

import (
	"errors"
	"os"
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

func TestOnlyReleasedRunsKeepTheBiasedSum(t *testing.T) {
	writeRun := func(bits int, isUnbiased bool) string {
		dir := t.TempDir()
		s, err := job.Default(job.Spec{Model: job.ModelSimpleNet})
		s.Data = "images"
		s.Shards = 64
		s.SumBits = bits
		s.UnbiasedSum = isUnbiased
		if err := errors.Join(err, server.WriteJob(dir, s)); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	released := writeRun(8, false)
	wide := writeRun(0, false)
	current := writeRun(8, true)
	handWritten := t.TempDir()
	if err := os.WriteFile(filepath.Join(handWritten, rundir.JobFile), []byte("sum-bits: 8\nshards: 128\nbatch-size: 128\n"), 0o644); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name, repeats            string // repeats is the folder of --job
		flags                    []string
		wantUnbiased, wantWarned bool
	}{
		{"32 bits", "", nil, false, false},
		{"a new job", "", []string{"sum-bits=8", "shards=128"}, true, false},
		{"a job file", handWritten, nil, true, false},
		{"a released run resumes", "", []string{"resume=" + released}, false, true},
		{"with its own flags", "", []string{"resume=" + released, "sum-bits=8"}, false, true},
		{"with other bits", "", []string{"resume=" + released, "sum-bits=16"}, true, false},
		{"a released run is repeated", released, nil, false, true},
		{"a run of 32 bits resumes with 8", "", []string{"resume=" + wide, "sum-bits=8"}, true, false},
		{"a new run resumes", "", []string{"resume=" + current}, true, false},
		{"with 32 bits", "", []string{"resume=" + current, "sum-bits=32"}, false, false},
		{"a new run is repeated", current, nil, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := Request{Local: &Local{}, Data: "images", Flags: parseFlags(t, c.flags...)}
			if c.repeats != "" {
				r.JobFiles = []string{filepath.Join(c.repeats, rundir.JobFile)}
			}
			b := builder{Plan: Plan{Request: r}}
			if err := b.resolveOptions(t.Context()); err != nil {
				t.Fatal(err)
			}

			if b.Spec.UnbiasedSum != c.wantUnbiased {
				t.Errorf("got unbiased-sum %t, want %t", b.Spec.UnbiasedSum, c.wantUnbiased)
			}
			if got := b.Spec.BiasedSumWarning(1000); (got != "") != c.wantWarned {
				t.Errorf("got the warning %q", got)
			}
			if got := b.Spec.BiasedSumWarning(10); got != "" {
				t.Errorf("with ten classes: got the warning %q", got)
			}
		})
	}
}
