package server

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"mp/run/checkpoint"
	"mp/run/metrics"
)

func TestLostLogIsMergedOnlyFromItsOwnCopy(t *testing.T) {
	copies := t.TempDir()
	dir := filepath.Join(copies, "run")
	errOwner := checkpoint.SetOwner(dir, checkpoint.RunInfo{UID: "owner"})
	files, err := metrics.NewJSONL(dir)
	if err := errors.Join(errOwner, err); err != nil {
		t.Fatal(err)
	}
	files.Emit(metrics.Event{Kind: metrics.KindValidation, Time: time.Now(), Validation: &metrics.Validation{Epoch: 1}})
	if err := files.Close(); err != nil {
		t.Fatal(err)
	}
	c := newCopier(nil, Config{Copies: CopyConfig{to: checkpoint.NewFolder(copies)}})
	for uid, want := range map[string]int{"owner": 1, "another job": 0} {
		log := &runLog{run: "run", uid: uid, tail: metrics.Tail{Dir: t.TempDir()}, seen: map[uint64]bool{}}
		c.mergeCopiedLogs(t.Context(), log)
		if got := len(log.seen); got != want {
			t.Errorf("%s: got %d events, want %d", uid, got, want)
		}
	}
}
