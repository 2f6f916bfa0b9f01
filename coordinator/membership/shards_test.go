package membership

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"
)

// An automatic number of shards is chosen once, for the workers that are present when the job
// starts.
func TestAutoShardsAreResolvedAtStart(t *testing.T) {
	for name, c := range map[string]struct {
		submit Submit
		want   uint32
	}{
		"automatic":                        {Submit{AutoShards: true}, 4},
		"automatic, with a higher minimum": {Submit{AutoShards: true, MinWorkers: 7}, 7},
		"explicit":                         {Submit{}, 2},
		"explicit, with a higher minimum":  {Submit{MinWorkers: 7}, 2},
		"automatic, equal to the default":  {Submit{AutoShards: true, Spec: json.RawMessage(`{"shards":4,"batch-size":16,"epochs":2}`)}, 4},
	} {
		t.Run(name, func(t *testing.T) {
			l, _ := newLeaderTest(t)
			l.apply(Command{ControlJob: &ControlJob{Job: "job-1", Action: Cancel}})
			if c.submit.Spec == nil {
				c.submit.Spec = json.RawMessage(`{"name":"a","shards":2,"batch-size":16,"epochs":2}`)
			}
			l.apply(Command{SetLevel: &SetLevel{Level: Level}})
			id := l.apply(Command{Submit: &c.submit}).Job
			l.converge()
			if j := l.state.Job(id); c.submit.AutoShards && j.State != JobQueued {
				t.Errorf("got %s, want it queued while more workers may join", j.State)
			}
			workers := []uint64{10, 11}
			for len(workers) < int(c.submit.MinWorkers) {
				h := l.state.Worker(10).Hello
				h.Device = fmt.Sprint("late:", len(workers))
				workers = append(workers, l.apply(Command{Join: &Join{Hello: h}}).Worker)
				l.leader.Connected(l.now, workers[len(workers)-1])
			}
			for range 51 {
				l.now += 100 * time.Millisecond
				for _, id := range workers {
					l.leader.HandleHeartbeat(l.now, id, Status{Phase: Ready})
				}
				l.converge()
			}
			j := l.state.Job(id)
			var spec struct {
				Name   string
				Shards uint32
				Batch  uint32 `json:"batch-size"`
			}
			if err := json.Unmarshal(j.Spec, &spec); err != nil {
				t.Fatal(err)
			}
			if j.State != JobRunning || j.Plan.Shards != c.want || spec.Shards != c.want || spec.Batch != 16 || j.AutoShards {
				t.Errorf("got %s with %d shards, specification %s, want %d", j.State, j.Plan.Shards, j.Spec, c.want)
			}
		})
	}
}

func TestMissedShardChange(t *testing.T) {
	spec := json.RawMessage(`{"shard-changes":"7@10,8@20"}`)
	for _, c := range []struct {
		known  string
		update uint64
		want   bool
	}{{"none", 9, false}, {"none", 10, true}, {"7@10", 19, false}, {"7@10", 25, true}, {"7@10,8@20", 25, false}} {
		if got := MissedShardChange(spec, fmt.Appendf(nil, `{"shard-changes":%q}`, c.known), c.update); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
