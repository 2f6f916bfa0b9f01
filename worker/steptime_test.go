package worker

import (
	"math"
	"sync"
	"testing"
	"time"

	"mp/allreduce/inproc"
	"mp/run/metrics"
)

func TestWaitCodesAreAccurateAndOrdered(t *testing.T) {
	if _, ok := (waitCode{}).duration(); ok {
		t.Error("the zero code has a duration")
	}
	shorter := encodeWait(0)
	for d := 10 * time.Microsecond; d < 7*time.Minute; d += d / 7 {
		c := encodeWait(d)
		if got, ok := c.duration(); !ok || (got-d).Abs() > d/100+time.Microsecond {
			t.Errorf("%v became %v, %t", d, got, ok)
		}
		for i := range c {
			if c[i] > shorter[i] {
				t.Fatalf("the code of %v is %v, above the shorter one's %v", d, c, shorter)
			}
		}
		shorter = c
	}
	if _, ok := encodeWait(time.Hour).duration(); !ok {
		t.Error("an hour has no code")
	}
}

// Two members take turns being 300 ms late on a link that takes 4 s. The third is downloading the
// state and has no timings.
func TestStepTimeSeparatesStragglersFromCommunication(t *testing.T) {
	const ms = time.Millisecond
	var timers [3]stepTimer
	var all sync.WaitGroup
	for rank, member := range inproc.New(3) {
		all.Go(func() {
			g := &meteredGroup{Group: member, onProgress: func() {}}
			for step := range 8 {
				data := []byte{byte(rank), 7}
				if err := g.Max(t.Context(), data); err != nil || data[0] != 2 || data[1] != 7 {
					t.Errorf("the maximum is %v, %v", data, err)
				}
				if rank < 2 {
					timers[rank].exposed = 4000*ms + time.Duration((step+rank)%2)*300*ms
					timers[rank].endStep(g, 4800*ms, 50*ms)
				}
			}
		})
	}
	all.Wait()
	want := metrics.StepTime{Step: 4.8, Data: 0.05, Compute: 0.6, Communication: 4, Stragglers: 0.15}
	for rank := range 2 {
		got, sum := timers[rank].breakdown(), 0.0
		for name, seconds := range got.Parts() {
			if sum += seconds; math.Abs(seconds-want.Parts()[name]) > 0.02 {
				t.Errorf("rank %d: %s is %.3f s, want %.3f", rank, name, seconds, want.Parts()[name])
			}
		}
		if math.Abs(sum-want.Step) > 1e-9 || math.Abs(got.Step-want.Step) > 1e-9 {
			t.Errorf("rank %d: the parts add up to %v and the step is %v, want %v", rank, sum, got.Step, want.Step)
		}
	}
	if s := timers[2].breakdown(); s != nil {
		t.Errorf("got %+v without a step", s)
	}
}

func TestSingleWorkerHasNoCommunicationTime(t *testing.T) {
	timer := stepTimer{exposed: time.Second / 4}
	timer.endStep(&meteredGroup{Group: inproc.New(1)[0]}, time.Second, time.Second/2)
	if got, want := *timer.breakdown(), (metrics.StepTime{Step: 1, Data: 0.5, Compute: 0.5}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
