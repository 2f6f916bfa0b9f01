package worker

import (
	"math"
	"time"

	"mp/metrics"
	"mp/protocol/mppb"
)

// stepTimer splits the steps of one view. The member that finishes its gradients last waits only for communication, so what another
// member waits beyond that is spent on stragglers.
type stepTimer struct {
	exposed time.Duration // in the current step: all-reduce that overlapped no computation

	total, data, wait mean
	shortest          mean // wait of any member; it arrives one step later
}

// stepped records a step that took total, of which it waited for images for data.
func (t *stepTimer) stepped(g *meteredGroup, total, data time.Duration) {
	wait := min(t.exposed, total)
	if t.exposed = 0; g.Size() == 1 { // adding up its own shards is computation
		wait = 0
	}
	t.total.add(total)
	t.wait.add(wait)
	t.data.add(min(data, total-wait)) // both can overlap on a GPU
	if d, ok := g.shortest.duration(); ok {
		t.shortest.add(d)
	}
	g.own = codeOf(wait)
}

// split returns nil before the first step.
func (t *stepTimer) split() *metrics.StepTime {
	if t.total.n == 0 {
		return nil
	}
	s := &metrics.StepTime{Step: t.total.seconds, Data: t.data.seconds, Communication: t.wait.seconds}
	if t.shortest.n > 0 {
		s.Communication = min(s.Communication, t.shortest.seconds)
	}
	s.Stragglers, s.Compute = t.wait.seconds-s.Communication, max(0, s.Step-s.Data-t.wait.seconds)
	return s
}

func (t *stepTimer) status() *mppb.StepTime {
	s := t.split()
	if s == nil {
		return nil
	}
	return &mppb.StepTime{Data: s.Data, Compute: s.Compute, Communication: s.Communication, Stragglers: s.Stragglers}
}

// waitCode encodes a duration of up to 7 minutes, to 1 %, such that the bytewise maximum of codes is the code of the shortest. It is appended
// to the Max operations that a step makes anyway, so the split costs no message. The zero value encodes no duration.
type waitCode [8]byte

const (
	codeLevels    = 255 * len(waitCode{})
	codeUnit      = float64(50 * time.Microsecond)
	codePerOctave = 88
)

func codeOf(d time.Duration) (c waitCode) {
	rest := max(1, codeLevels-int(math.Round(codePerOctave*math.Log2(1+float64(d)/codeUnit))))
	for i := range c {
		c[i] = byte(min(rest, 255))
		rest -= int(c[i])
	}
	return c
}

func (c waitCode) duration() (d time.Duration, ok bool) {
	level := codeLevels
	for _, b := range c {
		level -= int(b)
	}
	return time.Duration(codeUnit * (math.Exp2(float64(level)/codePerOctave) - 1)), level < codeLevels
}
