package rpc

import (
	"sync"
	"time"
)

// delayTracker measures how long frames from the left neighbour take beyond the minimum latency,
// which reveals a slow or congested link. It needs no synchronized clocks: the minimum of receive
// time minus send time is the clock offset plus the base latency, and any excess is delay.
type delayTracker struct {
	mu          sync.Mutex    // guards the fields below
	minTransit  time.Duration // minimum of receive time minus send time
	lastArrival time.Time     // arrival of the latest frame; zero before the first
	total       time.Duration // sum over collectives of their maximum delay
}

// maxClockDrift is the assumed bound on the relative drift of two clocks. The minimum is relaxed at
// this rate.
const maxClockDrift = 200e-6

// observe records a frame and returns its delay. transit is its receive time minus its send time,
// read from different clocks.
func (t *delayTracker) observe(transit time.Duration, arrival time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.lastArrival.IsZero() {
		t.minTransit += time.Duration(maxClockDrift * float64(arrival.Sub(t.lastArrival)))
	}
	if t.lastArrival.IsZero() || transit < t.minTransit {
		t.minTransit = transit
	}
	t.lastArrival = arrival
	return transit - t.minTransit
}

// add accumulates the maximum delay of a collective.
func (t *delayTracker) add(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.total += d
}

func (t *delayTracker) read() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.total
}

// NetworkDelay implements allreduce.DelayReporter. It includes the most delayed of the subrings that
// receive from the same machine, because they carry the traffic of that link instead.
func (g *group) NetworkDelay() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	var longest time.Duration
	for _, sub := range g.subrings {
		if sub.Members[sub.left.rank].Machine == g.Members[g.left.rank].Machine {
			longest = max(longest, sub.delay.read())
		}
	}
	return g.delay.read() + longest
}
