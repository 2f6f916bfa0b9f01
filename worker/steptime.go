package worker

import (
	"math"
	"time"

	"mp/protocol/mppb"
	"mp/run/metrics"
)

// stepTimer breaks down the step time in one view. The member that finishes its gradients last
// waits only for communication, so any longer wait of another member is attributed to stragglers.
type stepTimer struct {
	exposed time.Duration // all-reduce time in the current step that overlapped no computation

	// per step: total time, wait for the data loader, and wait for the all-reduce
	total, data, wait movingMean
	minWait           movingMean // the group's minimum of wait; it arrives one step late
	slowSteps         int        // see reportNetworkWait
}

// endStep records a step with the given total duration and data loading wait. It reads the group's
// minimum wait from g, and gives g this member's wait to send during the next step.
func (t *stepTimer) endStep(g *meteredGroup, total, data time.Duration) {
	wait := min(t.exposed, total)
	t.exposed = 0
	if g.Size() == 1 { // Summing a worker's own shards is computation.
		wait = 0
	}
	t.total.add(total)
	t.wait.add(wait)
	t.data.add(min(data, total-wait)) // The two waits can overlap on a GPU.
	if d, ok := g.minWait.duration(); ok {
		t.minWait.add(d)
	}
	g.ownWait = encodeWait(wait)
}

// breakdown returns the mean step time by cause, or nil before the first step.
func (t *stepTimer) breakdown() *metrics.StepTime {
	if t.total.n == 0 {
		return nil
	}
	s := &metrics.StepTime{Step: t.total.seconds, Data: t.data.seconds, Communication: t.wait.seconds}
	if t.minWait.n > 0 {
		s.Communication = min(s.Communication, t.minWait.seconds)
	}
	s.Stragglers = t.wait.seconds - s.Communication
	s.Compute = max(0, s.Step-s.Data-t.wait.seconds)
	return s
}

// status returns the breakdown for the coordinator.
func (t *stepTimer) status() *mppb.StepTime {
	s := t.breakdown()
	if s == nil {
		return nil
	}
	return &mppb.StepTime{Data: s.Data, Compute: s.Compute, Communication: s.Communication, Stragglers: s.Stragglers}
}

// waitCode encodes a duration of up to 7 minutes with 1 % precision, such that the bytewise maximum
// of codes is the code of the shortest duration. It is appended to the Max operations that a step
// performs anyway, so it needs no extra message. The zero value encodes no duration.
type waitCode [8]byte

const (
	maxCodeValue  = 255 * len(waitCode{})
	codeUnit      = float64(50 * time.Microsecond)
	codePerOctave = 88
)

// encodeWait encodes d on a logarithmic scale. The bytes, filled from the first, sum to more for a
// shorter d.
func encodeWait(d time.Duration) (c waitCode) {
	rest := max(1, maxCodeValue-int(math.Round(codePerOctave*math.Log2(1+float64(d)/codeUnit))))
	for i := range c {
		c[i] = byte(min(rest, 255))
		rest -= int(c[i])
	}
	return c
}

// duration decodes c. ok is false for the zero value.
func (c waitCode) duration() (d time.Duration, ok bool) {
	value := maxCodeValue
	for _, b := range c {
		value -= int(b)
	}
	return time.Duration(codeUnit * (math.Exp2(float64(value)/codePerOctave) - 1)), value < maxCodeValue
}
