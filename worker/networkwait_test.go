package worker

import (
	"slices"
	"testing"
	"time"

	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/test/testjob"
	"mp/worker/train"
)

type messageTexts []string

func (m *messageTexts) Emit(e metrics.Event) { *m = append(*m, e.Message.Text) }

func TestNetworkWaitIsReportedOnce(t *testing.T) {
	remote := &mppb.Member{Machine: "b", Shards: []uint32{1}}
	for name, c := range map[string]struct {
		peer    *mppb.Member
		minWait time.Duration // in a step of a second, of which this member waits 600 ms
		steps   int
		want    []string
	}{
		"slow network":   {remote, 500 * time.Millisecond, 100, []string{"2 workers wait for the network for 50 % of each step"}},
		"briefly slow":   {remote, 500 * time.Millisecond, slowNetworkSteps - 1, nil},
		"straggler":      {remote, 50 * time.Millisecond, 100, nil},
		"one machine":    {&mppb.Member{Machine: "a", Shards: []uint32{1}}, 500 * time.Millisecond, 100, nil},
		"state transfer": {&mppb.Member{Machine: "b"}, 500 * time.Millisecond, 100, nil},
	} {
		t.Run(name, func(t *testing.T) {
			var got messageTexts
			replica := &train.Replica{Job: &train.Job{Spec: testjob.Cheap(t)}, State: &train.State{}}
			v := &viewRun{engine: &engine{replica: replica, isWriter: true, events: &got}}
			v.view = &mppb.View{Members: []*mppb.Member{{Machine: "a", Shards: []uint32{0}}, c.peer}}
			v.timer.total.add(time.Second)
			v.timer.wait.add(600 * time.Millisecond)
			v.timer.minWait.add(c.minWait)
			for range c.steps {
				v.reportNetworkWait()
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got the messages %q, want %q", got, c.want)
			}
		})
	}
}
