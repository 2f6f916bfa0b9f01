package metrics

import (
	"fmt"
	"testing"
	"time"
)

func TestCoverageFollowsValidateEvery(t *testing.T) {
	var h History
	train := func(every, from, to int, validated map[int]bool) {
		job := fmt.Appendf(nil, `{"epochs":20,"print-freq":1,"validate-every":%d}`, every)
		h.Add(Event{Start: &Start{Update: from, Updates: 20, Job: job}})
		for epoch := from + 1; epoch <= to; epoch++ {
			if epoch != 2 {
				h.Add(Event{Step: &Step{Epoch: epoch, Step: 1, Steps: 1, Update: epoch}})
				h.Add(Event{Epoch: &Epoch{Epoch: epoch, Update: epoch}})
			}
			if validated[epoch] {
				h.Add(Event{Validation: &Validation{Epoch: epoch, Update: epoch}})
			}
		}
	}
	train(3, 0, 7, map[int]bool{3: true})
	if got := h.EpochsDone(); got != 7 {
		t.Errorf("%d epochs are done, want 7", got)
	}
	train(0, 7, 9, map[int]bool{9: true})
	if got := h.Coverage.Missing(9); got != "epochs 6, 8" {
		t.Errorf("missing: %q, want epochs 6, 8", got)
	}
	if got := h.Coverage.Incomplete(); got != "epoch 2" {
		t.Errorf("incomplete: %q, want epoch 2", got)
	}
}

func TestReportSchedule(t *testing.T) {
	long := ReportScale{Steps: 1_000_000, Workers: 64}
	for name, c := range map[string]struct {
		scale           ReportScale
		view            uint64
		after           time.Duration
		sent, transient bool
	}{
		"a short run stores every report": {ReportScale{Steps: 20_000, Workers: 8}, 1, 0, true, false},
		"a long run skips reports":        {long, 1, time.Second, false, false},
		"live displays stay current":      {long, 1, time.Minute, true, true},
		"a view's first report is stored": {long, 2, 0, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			var s ReportSchedule
			start, w := time.Unix(1000, 0), &Worker{View: c.view, Update: 20}
			s.Select(&Worker{View: 1, Update: 10}, c.scale, start)
			if sent := s.Select(w, c.scale, start.Add(c.after)); sent != c.sent || w.Transient != c.transient {
				t.Errorf("sent %t and transient %t, want %t and %t", sent, w.Transient, c.sent, c.transient)
			}
		})
	}
}
