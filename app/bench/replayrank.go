package bench

import (
	"context"
	"io"
	"math"
	"math/bits"
	"time"

	"golang.org/x/sys/unix"

	"mp/allreduce"
	"mp/ops"
)

// replayRank is one lane's member on one machine.
type replayRank struct {
	*replaySpec
	firstShard  int
	totalShards int
	shards      [][]float32 // of this machine
	hierarchy   *allreduce.Hierarchy
	voter       allreduce.Voter
	machines    map[string]*replayMachine // by system
}

// serveReplay runs one of mp's ranks. It answers each line of tasks, the key of a system, with a replayedStep.
func serveReplay(ctx context.Context, h Host, spec ringSpec, tasks io.Reader) error {
	r := replayRank{
		replaySpec:  spec.Step,
		firstShard:  spec.Rank * GPUsPerMachine,
		totalShards: spec.Size * GPUsPerMachine,
		machines:    map[string]*replayMachine{},
	}
	for i := range GPUsPerMachine {
		shard, err := readShard(r.Gradients, r.firstShard+i)
		if err != nil {
			return err
		}
		r.shards = append(r.shards, shard)
	}

	ring, leave, err := joinRing(ctx, spec)
	if err != nil {
		return err
	}
	defer leave()
	group := ring.(allreduce.Splitter)
	r.hierarchy = allreduce.NewHierarchy(allreduce.RanksByMachine(make([]string, spec.Size)), spec.Rank, r.laneLength())
	if err := r.hierarchy.Connect(ctx, group); err != nil {
		return err
	}
	if r.voter, err = group.FormVoter(ctx); err != nil {
		return err
	}

	return answerTasks(h, tasks, func(key string) (replayedStep, error) {
		systems, err := selectReplaySystems([]string{key})
		if err != nil {
			return replayedStep{}, err
		}
		return r.runStep(ctx, systems[0])
	})
}

// runStep sleeps through the phases of a step, and meanwhile sums the gradients and votes as a worker does.
func (r *replayRank) runStep(ctx context.Context, system replaySystem) (replayedStep, error) {
	m, isWarm := r.machines[system.key]
	if !isWarm {
		m = r.newMachine(system.sumBits)
		r.machines[system.key] = m
	}

	start := time.Now()
	phases := r.Phases
	computed := start.Add(r.stretch(phases.Attack + phases.Forward + phases.Backward))
	m.backwardStart = start.Add(r.stretch(phases.Forward))
	if !system.advAhead {
		m.backwardStart = m.backwardStart.Add(r.stretch(phases.Attack))
	}
	if err := r.hierarchy.Sum(ctx, m, m.format); err != nil {
		return replayedStep{}, err
	}
	sleepUntil(m.busyUntil)

	localHops := bits.Len(GPUsPerMachine - 1) // The first partners are on this machine.
	sleepUntil(time.Now().Add(r.stretch(float64(localHops) * HopSeconds)))
	if err := r.voter.Max(ctx, []byte{0}); err != nil {
		return replayedStep{}, err
	}
	sleepUntil(computed)
	sleepUntil(time.Now().Add(r.stretch(phases.Update)))

	step := replayedStep{Seconds: time.Since(start).Seconds() / r.Slowdown}
	if !isWarm {
		step.Norm = m.measureNorm()
	}
	return step, nil
}

// replayMachine is an allreduce.Machine that sleeps for the work of the GPUs. The first step quantizes the shards, and later ones reuse that.
type replayMachine struct {
	*replayRank
	format allreduce.Format

	ownExponents, exponents []byte
	ownSum, sum             []int32 // the machine's, and the buffer that becomes the sum over all machines
	isQuantized             []bool  // by bucket

	backwardStart time.Time
	busyUntil     time.Time // the end of the enqueued transfers
}

func (r *replayRank) newMachine(sumBits int) *replayMachine {
	format := allreduce.NewFormat(r.totalShards)
	if sumBits != 32 {
		format = format.Narrow(r.totalShards, allreduce.Narrowing{Len: r.LaneGradients, Bits: sumBits})
	}
	blocks := r.hierarchy.Buckets * r.hierarchy.BucketBlocks
	m := &replayMachine{
		replayRank:   r,
		format:       format,
		ownExponents: make([]byte, blocks),
		exponents:    make([]byte, blocks),
		ownSum:       make([]int32, blocks*allreduce.Block),
		sum:          make([]int32, blocks*allreduce.Block),
		isQuantized:  make([]bool, r.hierarchy.Buckets),
	}

	for _, shard := range r.shards {
		ops.FixedExponents(m.ownExponents[:len(shard)/allreduce.Block], shard)
	}
	for block := range blocks {
		format.At(block * allreduce.Block).RoundUp(m.ownExponents[block:][:1])
	}
	return m
}

// restorePart copies a bucket's part of own to the same range of buffer, and returns that range.
func restorePart[T any](buffer, own []T, bucket, size int) []T {
	part := buffer[bucket*size:][:size]
	copy(part, own[bucket*size:])
	return part
}

func (m *replayMachine) ScatterExponents(bucket int) ([]byte, error) {
	sleepUntil(m.backwardStart.Add(m.stretch(m.Buckets[bucket].Ready * m.Phases.Backward)))
	return restorePart(m.exponents, m.ownExponents, bucket, m.hierarchy.BucketBlocks), nil
}

func (m *replayMachine) ScatterIntegers(bucket int) ([]int32, error) {
	m.enqueueTransfer()
	defer sleepUntil(m.busyUntil)
	if !m.isQuantized[bucket] {
		m.quantize(m.Buckets[bucket])
		m.isQuantized[bucket] = true
	}
	return restorePart(m.sum, m.ownSum, bucket, m.hierarchy.BucketBlocks*allreduce.Block), nil
}

func (m *replayMachine) Gather(int) error {
	m.enqueueTransfer()
	return nil
}

// enqueueTransfer accounts for a bucket's collective over NVLink, and the copy of a part over PCIe.
func (m *replayMachine) enqueueTransfer() {
	if now := time.Now(); m.busyUntil.Before(now) {
		m.busyUntil = now
	}
	partBytes := float64(4 * m.hierarchy.BucketBlocks * allreduce.Block)
	m.busyUntil = m.busyUntil.Add(m.stretch(partBytes*(GPUsPerMachine-1)/NVLinkSpeed + partBytes/PCIeSpeed))
}

func (m *replayMachine) quantize(b replayBucket) {
	for lo := b.Lo; lo < b.Hi; lo += allreduce.Block {
		hi := lo + allreduce.Block
		q := m.format.At(lo)
		for i, shard := range m.shards {
			ops.FixedQuantize(m.ownSum[lo:hi], shard[lo:hi], m.exponents[lo/allreduce.Block:][:1], q.Bits, q.Offset(m.firstShard+i), true)
		}
	}
}

// measureNorm returns the norm of the gradients after a sum.
func (m *replayMachine) measureNorm() float64 {
	blocks := m.LaneGradients / allreduce.Block
	gradients := make([]float32, m.LaneGradients)
	ops.FixedDequantize(gradients, m.sum[:len(gradients)], m.exponents[:blocks], m.format.At(0).Bits)
	squares := 0.0
	for _, g := range gradients {
		squares += float64(g) * float64(g)
	}
	return math.Sqrt(squares)
}

// sleepUntil avoids Go's timers, which are up to a millisecond late.
func sleepUntil(t time.Time) {
	for d := time.Until(t); d > 0; d = time.Until(t) {
		remaining := unix.NsecToTimespec(int64(d))
		_ = unix.Nanosleep(&remaining, nil) // a signal only ends it early
	}
}
