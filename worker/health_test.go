package worker

import (
	"strings"
	"testing"
	"time"

	"mp/protocol/mppb"
)

func TestStallDetector(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var p stallDetector
	for _, c := range []struct {
		after    time.Duration
		activity activity
		phase    mppb.Phase
		alive    bool
	}{
		{0, activity{1, 1}, mppb.Phase_COMPUTING, true},
		{time.Minute, activity{1, 1}, mppb.Phase_COMPUTING, true},
		{2 * time.Minute, activity{1, 1}, mppb.Phase_COMPUTING, false},
		{time.Second, activity{2, 1}, mppb.Phase_COMPUTING, true}, // it was only slow
		{time.Hour, activity{2, 1}, mppb.Phase_READY, true},       // it has no work
		{time.Hour, activity{2, 2}, mppb.Phase_COMPUTING, true},
		{3 * time.Minute, activity{2, 2}, mppb.Phase_COPYING, false},
	} {
		at = at.Add(c.after)
		if err := p.check(c.activity, c.phase, at); (err == nil) != c.alive {
			t.Errorf("%+v: got %v", c, err)
		} else if err != nil && !strings.Contains(err.Error(), "no progress for 3m0s while") {
			t.Errorf("%+v: got %q, want the duration and the phase", c, err)
		}
	}
}

func TestHealthBeforeRun(t *testing.T) {
	n := &Worker{}
	if f := n.Facts(); f.Joined || f.Phase != "loading" || n.Alive() != nil {
		t.Errorf("before Run: got %+v, %v", f, n.Alive())
	}
}
