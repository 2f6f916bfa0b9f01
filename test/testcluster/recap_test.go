package testcluster

import (
	"reflect"
	"sync"
	"testing"

	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
	"mp/worker"
)

// eventLog collects the events of workers. It is safe for concurrent use.
type eventLog struct {
	mu     sync.Mutex
	events []metrics.Event
}

func (l *eventLog) Emit(e metrics.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.events = append(l.events, e)
}

func (l *eventLog) attach(c *worker.Config) {
	others := c.Sinks
	c.Sinks = func(url, job string, worker uint64) (metrics.Sink, error) {
		sink, err := others(url, job, worker)
		return metrics.Tee{l, sink}, err
	}
}

// recorded returns the first start event and the validations without timings, as a recorder would
// store them.
func (l *eventLog) recorded() (start *metrics.Start, validations map[int]metrics.Validation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var coverage metrics.Coverage
	validations = map[int]metrics.Validation{}
	for _, sent := range l.events {
		kept := []metrics.Event{sent}
		if coverage.Add(sent); sent.Recap != nil {
			kept = coverage.Recover(sent)
		}
		for _, e := range kept {
			if e.Start != nil && start == nil {
				start = e.Start
			} else if e.Validation != nil {
				v := *e.Validation
				v.Seconds, v.ImagesPerSecond = 0, 0
				validations[v.Epoch] = v
			}
		}
	}
	return start, validations
}

// The reporting worker is killed in the third epoch, and none of its events arrive. Its successor
// gets the state from the ring or from a checkpoint, and reports them again.
func TestSuccessorResendsLostEvents(t *testing.T) {
	t.Parallel()
	for name, workers := range map[string]uint32{"survivor": 2, "checkpoint": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := Spec(t, job.ModelSimpleNet, 4)
			s.ImageSize, s.ValSize, s.Shards, s.Pictures = "32", "32", 2, false
			k := New(t, Config{})
			unsent, sent := &eventLog{}, &eventLog{}
			reporter := k.StartWorker("1", unsent.attach)
			k.WaitForWorkers(1)
			other := k.StartWorker("2", sent.attach)
			k.WaitForWorkers(2)
			release := k.Throttle(9)
			defer release()
			id := k.submitWith(s, &mppb.SubmitRequest{MaxWorkers: workers})
			k.WaitForJob(id, "two epochs and a checkpoint", func(d *mppb.JobDetail) bool { return d.Job.EpochsDone >= 2 && len(d.Checkpoints) > 0 })
			// A job for one worker may be assigned to either.
			if start, _ := sent.recorded(); start != nil {
				reporter, unsent, sent = other, sent, unsent
			}
			reporter.Kill()
			release()
			k.Finish(id)
			wantStart, want := unsent.recorded()
			start, got := sent.recorded()
			if wantStart == nil || len(want) < 2 {
				t.Fatalf("the worker that was killed did not report:\n%s", k.EventLog(id))
			}
			if !reflect.DeepEqual(start, wantStart) || len(got) != s.Epochs {
				t.Errorf("the log has %d validations and the start %+v, want %d and %+v", len(got), start, s.Epochs, wantStart)
			}
			for epoch, v := range want {
				if !reflect.DeepEqual(got[epoch], v) {
					t.Errorf("epoch %d: got %+v, want %+v", epoch, got[epoch], v)
				}
			}
		})
	}
}
