package worker

import (
	"context"
	"slices"
	"sync"
	"time"

	"mp/allreduce"
)

// meteredGroup wraps an allreduce.Group to time its operations. It also reports progress after each
// bucket, which distinguishes a waiting worker from a hung one.
type meteredGroup struct {
	allreduce.Group
	onProgress func()

	mu          sync.Mutex
	active      int           // number of running operations
	activeSince time.Time     // when active became positive
	busy        time.Duration // time with any running operation since the last step

	lastSkew    time.Duration // this member's cumulative Group.Skew at the last step; arrivalSkew averages its increments
	arrivalSkew movingMean    // time per step that the group waits for this member

	lastDelay    time.Duration // the group's cumulative NetworkDelay at the last step
	inboundDelay movingMean    // delay per step of the data from the previous rank

	followsPause bool // the current step is the first after endPause

	// The previous step's all-reduce time that overlapped no computation: this member's, and the
	// group's minimum. A waitCode encodes a duration so that a shorter one has a larger code.
	ownWait, minWait waitCode
}

// maxWithWaitCode is over.Max. It appends ownWait to the data, and so also computes minWait,
// because the largest code is that of the shortest time.
func (g *meteredGroup) maxWithWaitCode(ctx context.Context, over allreduce.Voter, data []byte) error {
	both := slices.Concat(data, g.ownWait[:])
	err := over.Max(ctx, both)
	copy(data, both)
	copy(g.minWait[:], both[len(data):])
	return err
}

func (g *meteredGroup) Max(ctx context.Context, data []byte) error {
	defer g.beginOp()()
	return g.maxWithWaitCode(ctx, g.Group, data)
}

func (g *meteredGroup) Sum(ctx context.Context, data []int32) error {
	defer g.beginOp()()
	return g.Group.Sum(ctx, data)
}

// vote is a Max over the members' statuses of an NCCL sum. It counts as progress but not as busy
// time, because it mostly waits for the backward pass.
func (g *meteredGroup) vote(ctx context.Context, voter allreduce.Voter, votes []byte) error {
	defer g.onProgress()
	return g.maxWithWaitCode(ctx, voter, votes)
}

// addBusy adds time that a GPU spent on a sum.
func (g *meteredGroup) addBusy(d time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.busy += d
}

// beginOp marks the start of an operation. The returned function marks its end and reports
// progress.
func (g *meteredGroup) beginOp() (end func()) {
	g.addActive(1)
	return func() {
		g.addActive(-1)
		g.onProgress()
	}
}

// addActive records that an operation starts (1) or finishes (-1). Overlapping operations count
// once toward the busy time.
func (g *meteredGroup) addActive(delta int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	before := g.active
	g.active += delta
	switch {
	case before == 0:
		g.activeSince = time.Now()
	case g.active == 0:
		g.busy += time.Since(g.activeSince)
	}
}

// endPause discards the timings of work between two steps, such as a validation. It also excludes the next step from
// the means, because a member that rendered pictures or loaded its state starts that step late without being slow.
func (g *meteredGroup) endPause() {
	g.takeTimings()
	g.followsPause = true
}

// endStep updates the means, and returns and resets the step's busy time.
func (g *meteredGroup) endStep() time.Duration {
	skew, delay, busy := g.takeTimings()
	if !g.followsPause {
		g.arrivalSkew.add(skew)
		g.inboundDelay.add(delay)
	}
	g.followsPause = false
	return busy
}

// takeTimings returns this member's skew, inbound delay and busy time since the previous call.
func (g *meteredGroup) takeTimings() (skew, delay, busy time.Duration) {
	if totals := g.Skew(); g.Rank() < len(totals) {
		skew = totals[g.Rank()] - g.lastSkew
		g.lastSkew += skew
	}
	if t, ok := g.Group.(allreduce.DelayReporter); ok {
		delay = t.NetworkDelay() - g.lastDelay
		g.lastDelay += delay
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	busy = g.busy
	g.busy = 0
	return skew, delay, busy
}

// meterKernels wraps the fixed-point conversions so that they count as busy time.
func (g *meteredGroup) meterKernels(k allreduce.Kernels) allreduce.Kernels {
	plain := k.WithDefaults()
	k.Exponents = func(exponents []byte, x []float32) {
		g.addActive(1)
		plain.Exponents(exponents, x)
		g.addActive(-1)
	}
	k.Quantize = func(q []int32, x []float32, exponents []byte, bits, offset int, add bool) {
		g.addActive(1)
		plain.Quantize(q, x, exponents, bits, offset, add)
		g.addActive(-1)
	}
	k.Dequantize = func(x []float32, q []int32, exponents []byte, bits int) {
		g.addActive(1)
		plain.Dequantize(x, q, exponents, bits)
		g.addActive(-1)
	}
	return k
}

// withStreaming returns g as an allreduce.Streamer, a group that sums chunks as they are produced,
// if the wrapped group is one. Otherwise it returns g unchanged.
func (g *meteredGroup) withStreaming() allreduce.Group {
	if s, ok := g.Group.(allreduce.Streamer); ok {
		return meteredStreamer{g, s}
	}
	return g
}

// meteredStreamer is a meteredGroup whose wrapped group is an allreduce.Streamer.
type meteredStreamer struct {
	*meteredGroup
	streamer allreduce.Streamer
}

// Exchange counts as busy time here, because it is part of a sum.
func (g meteredStreamer) Exchange(ctx context.Context, message []byte) ([][]byte, error) {
	defer g.beginOp()()
	return g.Group.Exchange(ctx, message)
}

// SumStream counts as busy time, except in Load, which may wait for gradients. It reports progress
// for each chunk.
func (g meteredStreamer) SumStream(ctx context.Context, n int, s allreduce.Stream) error {
	defer g.beginOp()()
	load := s.Load
	store := s.Store
	s.Load = func(q []int32, offset int) error {
		g.addActive(-1)
		defer g.addActive(1)
		g.onProgress()
		return load(q, offset)
	}
	s.Store = func(q []int32, offset int) {
		store(q, offset)
		g.onProgress()
	}
	return g.streamer.SumStream(ctx, n, s)
}
