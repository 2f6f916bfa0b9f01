package train

import (
	"context"
	"fmt"
	"slices"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"

	"mp/allreduce"
	"mp/data/loader"
	"mp/ops"
	"mp/run/metrics/score"
)

// Layout describes a Vector, in elements: [ gradients | running statistics | padding | method's sums | metrics ].
// The padding gives the rest fixed-point blocks of their own, so that the sum of the metrics is exact.
type Layout struct {
	Grads     int // number of gradients, in the order of the model's parameters
	Stats     int // number of running statistics, in the order of the model's buffers
	MethodLen int // number of sums for the scalars and tables of a training method, in whole blocks
	Tally     int // offset of the metrics
	Length    int
}

func newLayout(st *State) Layout {
	l := Layout{Grads: int(st.Model.Params.Len()), Stats: int(st.Model.Buffers.Len()), MethodLen: st.method.SumsLen()}
	l.Tally = (l.Grads+l.Stats+allreduce.Block-1)/allreduce.Block*allreduce.Block + l.MethodLen
	l.Length = l.Tally + score.NumLimbs
	return l
}

// summedLen returns the number of leading elements that an update reads from the sum.
func (l Layout) summedLen() int {
	if l.MethodLen > 0 {
		return l.Tally
	}
	return l.Grads + l.Stats
}

// methodSums returns the training method's part of a vector.
func (l Layout) methodSums(s *ops.Scope, vector torch.Tensor) torch.Tensor {
	return s.Narrow(vector, 0, int64(l.Tally-l.MethodLen), int64(l.MethodLen))
}

// Vector is a float32 buffer that holds the gradients, running statistics and metrics of one shard,
// or their sum over all shards.
type Vector struct {
	Tensor torch.Tensor
	// Host aliases Tensor. If the vectors are in GPU memory (Env.DeviceBuffers), it is unused for a
	// shard, and a separate pinned buffer for the sum.
	Host []float32
	// SampleState is the shard's part of the update's sample state, if it has one; see Job.HasSampleState.
	SampleState []int32

	computed bool // the shard has been computed in the current step, or enqueued on a GPU
}

// shardInfo is what the host knows about a shard without synchronizing with the device.
type shardInfo struct {
	shard, images int
	hash          uint64 // for the ledger: the sum of the samples' fingerprints, which are hashes of their draws
}

func shardInfoOf(b *loader.Batch) shardInfo {
	return shardInfo{b.Shard, len(b.IDs), SumFingerprints(b.Draws)}
}

func indicesOf(shards []shardInfo) (indices []int) {
	for _, info := range shards {
		indices = append(indices, info.shard)
	}
	return indices
}

// Indices into the step report, a float64 tensor in which the device records the outcome of a step.
const (
	reportStopped = iota // set by a non-finite value; suppresses this update and all later ones
	reportNorm           // gradient norm before clipping
	reportShards         // start of the metrics, ops.MetricsSize values per shard
)

// reportOffset returns the index in the step report of the metrics of the i-th computed shard.
func reportOffset(i int) int { return reportShards + ops.MetricsSize*i }

// Buffers owns the outputs of a step: the shards' vectors, their sum, and the step report. Vectors are recycled, so
// steps allocate none in the steady state.
type Buffers struct {
	Layout Layout
	Sum    *Vector

	env         *Env
	totalShards int                 // of the job
	narrowing   allreduce.Narrowing // of the gradients; the rest of a vector keeps 32 bits

	shards   map[int]*Vector // reserved for the current step, by shard
	computed []shardInfo     // the current step's computed shards, in the order of the report
	spare    []*Vector
	memory   shardMemory
	report   torch.Tensor // where the device records a step's outcome

	fixedPoint []int32    // pinned memory for the fixed-point form of a vector; allocated on first use
	unpin      []func()   // frees the pinned allocations
	upload     *SumUpload // the current sum's transfer to the device; may be nil
}

// allocate sets the layout and creates the report.
func (b *Buffers) allocate(s *ops.Scope, st *State) {
	b.Layout = newLayout(st)
	b.narrowing = st.Job.Spec.SumNarrowing(b.Layout.Grads)
	b.report = s.Release(s.Zeros(ops.Float64, int64(reportOffset(b.totalShards))))
}

// allocateSum creates Sum, with a pinned host copy if the vectors are in device memory.
func (b *Buffers) allocateSum(ctx context.Context) (err error) {
	if b.Sum, err = b.takeVector(ctx); err == nil && b.env.DeviceBuffers {
		b.Sum.Host, err = allocatePinned[float32](b)
	}
	return err
}

// allocatePinned returns page-locked host memory for one vector. It is valid until freePinned.
func allocatePinned[T int32 | float32](b *Buffers) ([]T, error) {
	memory, free, err := ops.AllocPinned[T](b.env.Device, b.Layout.Length)
	if err != nil {
		return nil, fmt.Errorf("allocate pinned memory for sums of %d elements: %w", b.Layout.Length, WithAdvice(err))
	}
	b.unpin = append(b.unpin, free)
	return memory, nil
}

func (b *Buffers) freePinned() {
	for _, free := range slices.Backward(b.unpin) {
		free()
	}
	b.unpin = nil
}

// free releases all tensors. It must run on the device's thread.
func (b *Buffers) free() {
	b.releaseShards()
	if b.Sum != nil {
		b.spare = append(b.spare, b.Sum)
	}
	b.freeSpare(0)
	b.memory.free()
	ops.Free(b.report)
	b.Sum = nil
	b.report = torch.Tensor{}
}

// freeSpare frees all but keep of the spare vectors. It must run on the device's thread.
func (b *Buffers) freeSpare(keep int) {
	for _, v := range b.spare[keep:] {
		ops.Free(v.Tensor)
	}
	clear(b.spare[keep:])
	b.spare = b.spare[:keep]
}

// takeVector returns a spare vector, which has stale contents, or a new one.
func (b *Buffers) takeVector(ctx context.Context) (*Vector, error) {
	if n := len(b.spare); n > 0 {
		v := b.spare[n-1]
		b.spare = b.spare[:n-1]
		return v, nil
	}
	v := &Vector{}
	err := b.env.Device.Do(ctx, func(s *ops.Scope) error {
		tensor := s.Zeros(ops.Float32, int64(b.Layout.Length))
		if err := s.Err(); err != nil {
			return err
		}
		if !b.env.DeviceBuffers {
			bytes, err := ops.Bytes(tensor)
			if err != nil {
				return err
			}
			v.Host = asFloat32s(bytes)
		}
		v.Tensor = s.Release(tensor)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("allocate a vector of %d elements: %w", b.Layout.Length, WithAdvice(err))
	}
	return v, nil
}

// Reserve returns the vector of a shard in the current step, and assigns one on the first call.
func (b *Buffers) Reserve(ctx context.Context, shard int) (*Vector, error) {
	if v, ok := b.shards[shard]; ok {
		return v, nil
	}
	if v := b.memory.views[shard]; v != nil {
		b.shards[shard] = v
		return v, nil
	}
	v, err := b.takeVector(ctx)
	if err == nil {
		b.shards[shard] = v
	}
	return v, err
}

// Vector returns the vector that is reserved for a shard, or nil.
func (b *Buffers) Vector(shard int) *Vector { return b.shards[shard] }

// IsComputed reports whether a shard of the current step has been computed, or enqueued on a GPU.
func (b *Buffers) IsComputed(shard int) bool {
	v, ok := b.shards[shard]
	return ok && v.computed
}

// markComputed records that shards have been computed, in the order of the report.
func (b *Buffers) markComputed(shards ...shardInfo) {
	for _, info := range shards {
		b.shards[info.shard].computed = true
	}
	b.computed = append(b.computed, shards...)
}

// releaseShards makes the current step's vectors spare.
func (b *Buffers) releaseShards() { b.releaseShardsIf(func(int) bool { return true }) }

func (b *Buffers) vectorsOf(shards []shardInfo) (vectors []*Vector) {
	for _, info := range shards {
		vectors = append(vectors, b.shards[info.shard])
	}
	return vectors
}

// FixedPointBuffer returns pinned memory for the fixed-point form of a vector.
func (b *Buffers) FixedPointBuffer() (buffer []int32, err error) {
	if b.fixedPoint == nil {
		b.fixedPoint, err = allocatePinned[int32](b)
	}
	return b.fixedPoint, err
}

func asFloat32s(b []byte) []float32 {
	return unsafe.Slice((*float32)(unsafe.Pointer(unsafe.SliceData(b))), len(b)/4)
}
