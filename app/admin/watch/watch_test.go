package watch

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"mp/coordinator/server"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

func TestPickJobPrefersTheRunningOne(t *testing.T) {
	queued, running := &mppb.Job{Id: "job-0", State: mppb.Job_QUEUED}, &mppb.Job{Id: "job-1", State: mppb.Job_RUNNING}
	if j := pickJob([]*mppb.Job{{State: mppb.Job_DONE}, queued, running}); j != running {
		t.Errorf("got %v, want the running job", j)
	}
	if j := pickJob([]*mppb.Job{{State: mppb.Job_DONE}, queued, {State: mppb.Job_PAUSED}}); j != queued {
		t.Errorf("got %v, want the first waiting job", j)
	}
}

type jsonLines struct{ *json.Encoder }

func (l jsonLines) Emit(e metrics.Event) { _ = l.Encode(e) }

func TestHistoryIsLimitedAndDeduplicated(t *testing.T) {
	var out bytes.Buffer
	w := newWatcher(Options{History: 2})
	w.out = jsonLines{json.NewEncoder(&out)}
	now, stream := time.Unix(100, 0), time.Unix(50, 0)
	var past []metrics.Event
	add := func(worker string, e metrics.Event) {
		now = now.Add(time.Second)
		e.Time = now
		if worker != "" {
			e.Origin = &metrics.Origin{Worker: worker, Stream: stream, Sequence: uint64(len(past) + 1)}
		}
		past = append(past, e)
	}
	add("3", metrics.Event{Kind: metrics.KindStart, Start: &metrics.Start{Directory: "first"}})
	add("3", metrics.Event{Kind: metrics.KindStart, Start: &metrics.Start{Directory: "second"}})
	for i := 1; i <= 5; i++ {
		add("3", metrics.Event{Kind: metrics.KindStep, Step: &metrics.Step{Update: i}})
		add("3", metrics.Event{Kind: metrics.KindEpoch, Epoch: &metrics.Epoch{Update: i}})
		add("3", metrics.Event{Kind: metrics.KindValidation, Validation: &metrics.Validation{Update: i}})
	}
	fromNATS := &metrics.View{Number: 4, Members: make([]metrics.ViewMember, 3), Reason: "from NATS"}
	add(server.EventSource, metrics.Event{Kind: metrics.KindView, View: fromNATS})
	add("", metrics.Event{Kind: metrics.KindView, View: &metrics.View{Number: 4, Reason: "from the coordinator"}})
	repeated := past[len(past)-5] // the last step, sent again to a new leader
	repeated.Origin = &metrics.Origin{Worker: "3", Stream: time.Unix(60, 0), Sequence: 1}
	w.emitHistory(append(past, past[2], repeated)) // past[2] is received from two addresses
	want := `"directory":"second"
"update":4
"update":4
"update":5
"update":5
"members":[{"worker":0,"name":"","shards":null},{`
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	wants := strings.Split(want, "\n")
	if len(lines) != len(wants) {
		t.Fatalf("got\n%s\nwant %d lines", out.String(), len(wants))
	}
	for i, line := range lines {
		if !strings.Contains(line, wants[i]) {
			t.Errorf("line %d: got %s, want %s", i+1, line, wants[i])
		}
	}
}
