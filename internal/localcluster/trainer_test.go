package localcluster

import (
	"testing"

	"mp/internal/process"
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
