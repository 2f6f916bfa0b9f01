package worker

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mp/internal/rundir"
	"mp/test/testjob"
)

func TestTimedCheckpointsDoNotChangeResult(t *testing.T) {
	t.Parallel()
	p, s := testjob.Images(t), testjob.Cheap(t)
	w := standaloneResult(t, s, p)
	s.CheckpointInterval, s.KeepCheckpoints = "1ns", 100
	dir := t.TempDir()
	if got, err := runJob(t, s, dir, p, 0); err != nil || got.SHA256 != w.SHA256 {
		t.Fatalf("with checkpoints by time: %v, weights %.8s; want %.8s", err, got.SHA256, w.SHA256)
	}
	all, _ := filepath.Glob(filepath.Join(dir, rundir.CheckpointsFolder, "update-*"))
	steps := (p[0].Len() + s.BatchSize - 1) / s.BatchSize
	i := slices.IndexFunc(all, func(path string) bool {
		update, _ := strconv.Atoi(strings.TrimPrefix(filepath.Base(path), "update-"))
		return update%steps != 0
	})
	if i < 0 {
		t.Fatalf("none of %v is from the middle of an epoch", all)
	}
	if got, err := runJob(t, withResume(s, all[i]), t.TempDir(), p, 0); err != nil || got.SHA256 != w.SHA256 {
		t.Errorf("resumed from %s: %v, weights %.8s; want %.8s", all[i], err, got.SHA256, w.SHA256)
	}
}
