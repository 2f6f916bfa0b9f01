package localcluster

import (
	"os"
	"slices"
	"testing"
	"testing/fstest"

	"mp/internal/process"
	"mp/test/testutil"
)

// If all workers are killed at once, one is kept.
func TestLastWorkerIsNotDropped(t *testing.T) {
	c := workerPool{alive: 3, dropped: map[*process.Supervisor]bool{}}
	a, b, last := new(process.Supervisor), new(process.Supervisor), new(process.Supervisor)
	if !c.tryDrop(a) || !c.tryDrop(b) || c.tryDrop(last) {
		t.Errorf("got %d live workers, want 1", c.alive)
	}
	c.recordExit(a, nil, true, nil)
	if gone, _ := c.allExited(); gone {
		t.Error("the last worker counts as exited")
	}
}

func TestMovingCorruptStateKeepsUserFiles(t *testing.T) {
	dir := t.TempDir()
	before := fstest.MapFS{"cluster/raft/new": {}, "cluster/nats/new": {}, "cluster.damaged/raft/old": {}, "cluster.damaged/notes.txt": {}}
	if err := os.CopyFS(dir, before); err != nil {
		t.Fatal(err)
	}
	trainer := Trainer{Config: Config{Directory: dir}}
	if err := trainer.moveCorruptState(); err != nil {
		t.Fatal(err)
	}
	want := []string{"cluster.damaged/nats/new", "cluster.damaged/notes.txt", "cluster.damaged/raft/new"}
	if got := testutil.Files(t, dir); !slices.Equal(got, want) {
		t.Errorf("got files %q, want %q", got, want)
	}
}
