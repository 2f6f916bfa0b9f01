package train

import (
	"context"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
	"mp/run/metrics/score"
)

// This file has the ways in which the sum of all shards' vectors (their gradients, running statistics and metrics)
// reaches Buffers.Sum on the device.

// sumOnDevice enqueues the fixed-point sum of shards, for a step in which one device has all
// shards. A non-finite value sets a flag in b.report that suppresses the update.
func (b *Buffers) sumOnDevice(s *ops.Scope, shards []shardInfo) {
	s.FixedSum(b.Sum.Tensor, b.DeviceTerms(indicesOf(shards)), b.Layout.summedLen(), b.Format(), b.report)
}

// SumWithNCCL all-reduces shards, as for Terms, into Sum.Tensor, and copies only the metrics to Sum.Host. It may run
// in another goroutine if the replica is not used meanwhile. finite reports whether the sum and the loss are free of
// NaN and infinity.
func (b *Buffers) SumWithNCCL(shards []int, readyEvents *ops.ReadyEvents, allReduce func(ops.CollectiveSum) (bool, error)) (finite bool, err error) {
	tally := b.Sum.Host[b.Layout.Tally:]
	finite, err = allReduce(ops.CollectiveSum{
		Terms: b.DeviceTerms(shards), Events: readyEvents, Format: b.Format(), Sum: b.Sum.Tensor, Tail: tally,
	})
	b.upload = &SumUpload{err: err} // Nothing remains to be copied.
	return finite && score.ReadLimbs(tally).NonFinite == 0, err
}

// setSum makes Sum.Tensor equal to sum. It skips the copy if the sum is already there.
func (b *Buffers) setSum(s *ops.Scope, sum []float32) {
	inSumHost := &sum[0] == &b.Sum.Host[0]
	upload := b.upload
	b.upload = nil
	switch {
	case inSumHost && upload.isComplete():
		s.AwaitCopyBack(b.Sum.Tensor)
	case b.env.DeviceBuffers && inSumHost && !s.Device().IsCPU():
		s.CopyPinned(b.Sum.Tensor, sum)
	case b.env.DeviceBuffers:
		s.CopyInto(b.Sum.Tensor, ops.From(s, sum, int64(len(sum))))
	case !inSumHost:
		copy(b.Sum.Host, sum)
	}
}

// summedGrads returns the gradients in Sum.Tensor.
func (b *Buffers) summedGrads(s *ops.Scope) torch.Tensor {
	return s.Narrow(b.Sum.Tensor, 0, 0, int64(b.Layout.Grads))
}

// ReadSum returns the contents of Sum.Tensor. The result may alias Sum.Host.
func (b *Buffers) ReadSum(ctx context.Context) (sum []float32, err error) {
	if !b.env.DeviceBuffers {
		return b.Sum.Host, nil
	}
	err = b.env.Device.Do(ctx, func(s *ops.Scope) error {
		sum = ops.Values[float32](s, b.Sum.Tensor)
		return s.Err()
	})
	return sum, err
}

// SumUpload copies the ring's result from Sum.Host to the device in chunks, overlapping the all-reduce and the backward
// pass. The ring delivers ranges out of order, so each chunk is copied once all its elements have arrived.
type SumUpload struct {
	device      *ops.Device
	sum         *Vector
	readyEvents *ops.ReadyEvents
	chunkSize   int   // in elements
	received    []int // number of elements, by chunk
	remaining   int   // chunks whose copy is not enqueued yet
	err         error
}

// minUploadChunk is 1 MiB, in elements.
const minUploadChunk = 1 << 18

// BeginUpload prepares the upload of the next sum. chunkSize must be a multiple of allreduce.Block.
// readyEvents signal when the device has stopped reading the previous sum.
func (b *Buffers) BeginUpload(readyEvents *ops.ReadyEvents, chunkSize int) *SumUpload {
	chunkSize = max(chunkSize, minUploadChunk)
	chunks := (b.Layout.Length + chunkSize - 1) / chunkSize
	b.upload = &SumUpload{device: b.env.Device, sum: b.Sum, readyEvents: readyEvents, chunkSize: chunkSize, received: make([]int, chunks), remaining: chunks}
	return b.upload
}

// AddRange records that Sum.Host[lo:hi] is final, and enqueues the copy of each chunk that this completes.
func (u *SumUpload) AddRange(lo, hi int) {
	for lo < hi && u.err == nil {
		chunk := lo / u.chunkSize
		from := chunk * u.chunkSize
		to := min((chunk+1)*u.chunkSize, len(u.sum.Host))
		n := min(hi, to) - lo
		lo += n
		u.received[chunk] += n
		if u.received[chunk] < to-from {
			continue
		}
		u.remaining--
		u.err = u.device.DoOnSideStreams(func(s *ops.Scope) {
			s.StartCopyBack(u.sum.Tensor, from, u.sum.Host[from:to], u.readyEvents)
		})
	}
}

// isComplete reports whether all copies are enqueued. If not, Stepper.Commit copies the entire sum.
func (u *SumUpload) isComplete() bool { return u != nil && u.remaining == 0 && u.err == nil }
