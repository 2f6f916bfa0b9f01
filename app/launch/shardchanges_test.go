package launch

import (
	"os"
	"path/filepath"
	"testing"

	"mp/run/job"
)

func TestRecordedShardChanges(t *testing.T) {
	file := filepath.Join(t.TempDir(), "job.yaml")
	if err := os.WriteFile(file, []byte("shards: 8"), 0o644); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		recorded, flag string
		resumes        bool
		shards         int
		want           string // reshard-after and shard-changes
	}{
		"new run":                    {"", "reshard-after", false, 8, "2m none"},
		"rerun":                      {"7@9", "", false, 8, " 7@9"},
		"rerun without a change":     {"none", "", false, 8, " none"},
		"job file as a template":     {"7@9", "reshard-after", false, 8, "2m none"},
		"rerun with the same shards": {"7@9", "shards", false, 8, " 7@9"},
		"rerun with other shards":    {"7@9", "shards", false, 4, "2m none"},
		"resume":                     {"7@9", "shards", true, 8, "2m 7@9"},
		"resume with other shards":   {"7@9", "shards", true, 4, "2m none"},
	} {
		t.Run(name, func(t *testing.T) {
			var b builder
			b.Spec, b.Request.Flags.Set = job.Spec{Shards: 8, ReshardAfter: "2m", ShardChanges: c.recorded}, map[string]bool{c.flag: true}
			if c.resumes {
				b.previous = &previousRun{dir: t.TempDir(), spec: b.Spec}
			}
			b.Spec.Shards, b.Request.JobFiles = c.shards, []string{file}
			b.resolveShardChanges()
			if got := b.Spec.ReshardAfter + " " + b.Spec.ShardChanges; got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
