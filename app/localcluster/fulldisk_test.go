package localcluster

import (
	"syscall"
	"testing"

	"mp/coordinator/membership"
	"mp/run/metrics"
)

type warningCounter int

func (c *warningCounter) Emit(e metrics.Event) {
	if e.Message.Warning {
		*c++
	}
}

func TestFullDiskIsReportedOnce(t *testing.T) {
	var warnings warningCounter
	f := &fullDiskFilter{next: &warnings, dir: "runs/a"}
	full := metrics.Message{Topic: membership.TopicCheckpoint, Warning: true, Text: "write a: " + syscall.ENOSPC.Error()}
	broken := metrics.Message{Topic: membership.TopicCheckpoint, Warning: true, Text: "write a: " + syscall.EIO.Error()}
	saved := metrics.Message{Topic: membership.TopicCheckpoint}
	for i, step := range []struct {
		message metrics.Message
		want    warningCounter
	}{{full, 1}, {full, 1}, {saved, 1}, {full, 1}, {saved, 1}, {saved, 1}, {full, 2}, {broken, 3}} {
		f.Emit(metrics.Event{Message: &step.message})
		if warnings != step.want {
			t.Fatalf("after message %d: got %d warnings, want %d", i, warnings, step.want)
		}
	}
}
