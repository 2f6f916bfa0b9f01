package launch

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"mp/coordinator/server"
	"mp/internal/rundir"
	"mp/run/job"
)

func TestStoredRunsAreNotScaledAgain(t *testing.T) {
	dir := t.TempDir()
	stored, err := Resolve(t.Context(), Host{}, Request{Data: "images", Flags: parseFlags(t, "scale-batch=4")})
	if err := errors.Join(err, server.WriteJob(dir, stored)); err != nil {
		t.Fatal(err)
	}
	if stored.Recipe != job.RecipeFast {
		t.Errorf("got recipe %s, want fast", stored.Recipe)
	}
	for flag, want := range map[string]error{"name=a": nil, "scale-batch=4": nil, "scale-batch=2": job.ErrConfig, "scale-batch=1": job.ErrConfig} {
		for name, r := range map[string]Request{
			"resumed":  {Local: &Local{}, Flags: parseFlags(t, flag, "resume="+dir)},
			"repeated": {Cluster: &Cluster{}, Flags: parseFlags(t, flag), JobFiles: []string{filepath.Join(dir, rundir.JobFile)}},
		} {
			t.Run(name+" with "+flag, func(t *testing.T) {
				b := builder{Plan: Plan{Request: r}}
				if err := b.resolveOptions(t.Context()); !errors.Is(err, want) {
					t.Fatalf("got %v, want %v", err, want)
				}
				if changes := stored.Changes(b.Spec); want == nil && changes != nil {
					t.Errorf("got the changes %v, want none", changes)
				}
			})
		}
	}
}

func TestScaleBatchWarnings(t *testing.T) {
	for flags, want := range map[string]string{
		"scale-batch=4 shards=4":                "",
		"scale-batch=4 shards=4 batch-size=512": "",
		"scale-batch=4 model=simplevit":         "",
		"scale-batch=4 shards=2":                "use --shards 4 or more",
		"scale-batch=8 shards=8":                "above 4 may cost accuracy",
		"scale-batch=4 batch-size=64 lr=0.3":    "stay as set: --batch-size 64, --lr 0.3",
	} {
		t.Run(flags, func(t *testing.T) {
			var warnings strings.Builder
			r := Request{Data: "images", Local: &Local{}, Flags: parseFlags(t, strings.Fields(flags)...)}
			b := builder{Plan: Plan{Request: r}, host: Host{Warnings: &warnings}}
			if err := b.resolveOptions(t.Context()); err != nil {
				t.Fatal(err)
			}
			b.warnOfScaledBatch()

			got := warnings.String()
			if want == "" && got != "" {
				t.Errorf("got %q, want no warning", got)
			}
			if !strings.Contains(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestShortScaledRunGetsAWarning(t *testing.T) {
	const cifarImages = 50_000
	s := job.Spec{ScaleBatch: 4, BatchSize: 2048, Epochs: 8}
	if got, want := describeFewUpdates(s, cifarImages), "leaves only 200 updates"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
	s.Epochs = 40
	if got := describeFewUpdates(s, cifarImages); got != "" {
		t.Errorf("got %q for 1,000 updates, want no warning", got)
	}
}
