package membership

import (
	"encoding/json"
	"testing"
)

// A job starts when its files are there, and holds up no other one until then.
func TestAJobWaitsForItsFiles(t *testing.T) {
	c, _ := newLeaderTest(t)
	c.apply(Command{Steer: &Steer{Job: "job-1", Verb: Cancel}})
	spec := json.RawMessage(`{"shards":2,"batch-size":10,"epochs":2}`)
	file := FileState{Path: "inputs/w.pth", Size: 7, SHA256: "x"}
	c.apply(Command{Submit: &Submit{Spec: spec, Inputs: []FileState{file}}})
	c.apply(Command{Submit: &Submit{Spec: spec}})
	c.settle()
	waits := c.s.Job("job-2")
	if running := c.s.Running(); running == nil || running.ID != "job-3" || waits.State != JobQueued {
		t.Fatalf("%v runs, and job-2 is %s; want job-3 and queued", running, waits.State)
	}
	if want := "waiting for the upload of inputs/w.pth (7 bytes): rerun the same `mp submit` command to resume the upload"; waits.Reason != want {
		t.Errorf("job-2 %s; want: %s", waits.Reason, want)
	}
	c.apply(Command{Steer: &Steer{Job: "job-3", Verb: Cancel}})
	c.index++
	if r := c.s.Apply(c.index, Command{Start: &Start{Job: "job-2", Data: hello("", "").Data}}); r.Err == nil {
		t.Error("job-2 starts without its file")
	}
	c.apply(Command{File: &File{Job: "job-2", Node: "a", File: file}})
	c.settle()
	if waits.State != JobRunning {
		t.Errorf("with its file job-2 is %s: %s", waits.State, waits.Reason)
	}
}
