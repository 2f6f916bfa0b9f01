package train

import (
	"context"
	"fmt"
	"maps"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/allreduce"
	"mp/ops"
)

// This file keeps a worker's shards and their sum within four copies of the gradient. How they are stored never
// changes the sum.

// shardStorage is how a worker stores the results of its shards.
type shardStorage int

const (
	// separateVectors gives each shard a vector.
	separateVectors shardStorage = iota
	// firstInSum also does, but the first shard's vector is Buffers.Sum, which is then summed in place.
	firstInSum
	// accumulated gives all shards the same vector, and adds each but the last to an accumulator.
	accumulated
)

// maxShardVectors is the number of vectors beyond which an accumulator, as large as two, saves memory.
const maxShardVectors = 3

// Assignment is a worker's part of each step in a view.
type Assignment struct {
	Shards []int // ascending
	Alone  bool  // the view has no other member
}

// shardMemory is the storage for an Assignment.
type shardMemory struct {
	shards  []int
	format  allreduce.Format
	storage shardStorage

	views       map[int]*Vector  // by shard: the vectors that do not own their tensor
	shared      *Vector          // the owner of that tensor; nil unless accumulated
	accumulator *ops.Accumulator // nil unless accumulated
	stepShards  int              // non-empty shards in the current step
}

// free must run on the device's thread.
func (m *shardMemory) free() {
	if m.shared != nil {
		ops.Free(m.shared.Tensor)
	}
	if m.accumulator != nil {
		ops.Free(m.accumulator.Tensor)
	}
	*m = shardMemory{}
}

// accumulate must follow the backward pass of the step's index-th shard. It is not idempotent, except that index 0 starts over.
func (m *shardMemory) accumulate(s *ops.Scope, index, shard int) {
	if m.storage == accumulated && index < m.stepShards-1 {
		m.accumulator.Add(s, m.shared.Tensor, index, shard)
	}
}

// AssignShards prepares the buffers for steps with the given shards. Of an interrupted step, it keeps the
// results that are still usable.
func (sp *Stepper) AssignShards(a Assignment) error {
	b := sp.Buffers
	sp.runner.attacked.isUsed = sp.state.Job.Spec.AdvAhead && !a.Alone
	storage := a.chooseStorage(sp)
	m := &b.memory
	if slices.Equal(a.Shards, m.shards) && storage == m.storage && b.Format() == m.format {
		return nil
	}
	// A shard cannot be taken out of an accumulator.
	keepsVectors := storage != accumulated && m.storage != accumulated
	b.releaseShardsIf(func(shard int) bool {
		movesToSum := storage == firstInSum && shard == a.Shards[0]
		return !keepsVectors || movesToSum || m.views[shard] != nil || !slices.Contains(a.Shards, shard)
	})
	vectors := map[shardStorage]int{separateVectors: len(a.Shards), firstInSum: len(a.Shards) - 1, accumulated: 1}[storage]
	keep := min(vectors-len(b.shards), len(b.spare))
	if keep < len(b.spare) || m.storage != separateVectors {
		err := b.env.Device.Do(context.Background(), func(*ops.Scope) error {
			sp.graph.free() // It writes to these vectors.
			b.freeSpare(keep)
			m.free()
			return nil
		})
		if err != nil {
			return err
		}
	}
	m.storage = storage
	if err := b.allocateViews(a.Shards); err != nil {
		m.shards = nil // The next call starts over.
		return fmt.Errorf("allocate memory for the gradients of %d shards: %w", len(a.Shards), WithAdvice(err))
	}
	m.shards = a.Shards
	m.format = b.Format()
	return nil
}

func (a Assignment) chooseStorage(sp *Stepper) shardStorage {
	// A sum with other members must leave its terms intact, because the ring may have to repeat it.
	sumsWithoutCopy := !sp.state.env.DeviceBuffers || sp.CanCommitLocal()
	canSumInPlace := a.Alone && sumsWithoutCopy
	switch n := len(a.Shards); {
	case n > maxShardVectors && sp.Buffers.Format().CanAccumulate():
		return accumulated
	case n == maxShardVectors+1 && canSumInPlace:
		return firstInSum
	}
	return separateVectors
}

// allocateViews creates what b.memory.storage needs besides separate vectors.
func (b *Buffers) allocateViews(shards []int) (err error) {
	m := &b.memory
	ctx := context.Background()
	m.views = map[int]*Vector{}
	switch m.storage {
	case firstInSum:
		m.views[shards[0]] = &Vector{Tensor: b.Sum.Tensor, Host: b.Sum.Host}
		return b.env.Device.Do(ctx, func(s *ops.Scope) error {
			s.AwaitCopyBack(b.Sum.Tensor)
			s.Call("zero_", b.Sum.Tensor) // A shard does not write the padding, where a failed sum may have left garbage.
			return s.Err()
		})
	case accumulated:
		if m.shared, err = b.takeVector(ctx); err != nil {
			return err
		}
		for _, shard := range shards {
			m.views[shard] = &Vector{Tensor: m.shared.Tensor, Host: m.shared.Host}
		}
		return b.env.Device.DoWithOOMRetry(ctx, func(s *ops.Scope) error {
			a := ops.NewAccumulator(s, b.Layout.Length, b.Format())
			if s.Err() == nil {
				a.Tensor = s.Release(a.Tensor)
				m.accumulator = a
			}
			return s.Err()
		})
	}
	return nil
}

// EndView discards a shard that is stored in the sum, which an interrupted step may have overwritten.
func (b *Buffers) EndView() {
	if m := &b.memory; m.storage == firstInSum {
		b.releaseShardsIf(func(shard int) bool { return m.views[shard] != nil })
		m.shards = nil // AssignShards must clear the sum again.
	}
}

// releaseShardsIf discards the results of the selected shards, and makes their vectors spare.
func (b *Buffers) releaseShardsIf(selected func(shard int) bool) {
	// In reverse order, each shard gets the same vector in the next step, which a CUDA graph requires.
	for _, shard := range slices.Backward(slices.Sorted(maps.Keys(b.shards))) {
		if !selected(shard) {
			continue
		}
		v := b.shards[shard]
		v.computed = false
		if v != b.memory.views[shard] {
			b.spare = append(b.spare, v)
		}
		delete(b.shards, shard)
	}
	// A pending step may still refer to the slice.
	b.computed = slices.DeleteFunc(slices.Clone(b.computed), func(info shardInfo) bool { return selected(info.shard) })
}

// Format returns the fixed-point format of the current step's sum.
func (b *Buffers) Format() allreduce.Format {
	return allreduce.NewFormat(b.totalShards).Narrow(b.totalShards, b.narrowing)
}

// DeviceTerms returns the terms of a sum on the device: the vectors of Terms.Shards, and then any accumulator.
// shards is as for Terms.
func (b *Buffers) DeviceTerms(shards []int) ops.FixedTerms {
	m := &b.memory
	if last := len(shards) - 1; m.storage == accumulated && last > 0 {
		return ops.FixedTerms{Tensors: []torch.Tensor{m.shared.Tensor, m.accumulator.Tensor}, Shards: shards[last:]}
	}
	terms := ops.FixedTerms{Shards: shards}
	for _, shard := range shards {
		terms.Tensors = append(terms.Tensors, b.shards[shard].Tensor)
	}
	return terms
}

// Terms returns this worker's contribution to a sum over the ring. shards must be reserved, and either none or all of its
// non-empty ones, in the order of computing. For vectors in device memory the caller sets Source.
func (b *Buffers) Terms(shards []int) allreduce.Terms {
	terms := allreduce.Terms{Total: b.totalShards, Narrowing: b.narrowing, Shards: shards}
	if last := len(shards) - 1; b.memory.storage == accumulated && last > 0 {
		terms.Shards = shards[last:]
		terms.Accumulator = accumulatedShards{b.memory.accumulator, b.env.Device, shards[:last]}
	}
	if !b.env.DeviceBuffers {
		for _, shard := range terms.Shards {
			terms.Vectors = append(terms.Vectors, b.shards[shard].Host)
		}
	}
	return terms
}

// accumulatedShards implements allreduce.Accumulator.
type accumulatedShards struct {
	*ops.Accumulator
	device *ops.Device
	shards []int // in the order in which they were added
}

func (a accumulatedShards) FindNonFinite() (element, shard int, err error) {
	err = a.device.Do(context.Background(), func(s *ops.Scope) error {
		var index int
		if element, index = a.Accumulator.FindNonFinite(s); element >= 0 {
			shard = a.shards[index]
		}
		return s.Err()
	})
	return element, shard, err
}
