package train

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/attack/training"
	"mp/ops"
)

// The sample state of an update is what it leaves for later updates on the same samples: the bit-packed signs of the
// perturbation in free adversarial training, or the float32 rows that a training method stores. Workers exchange it
// exactly, as 32-bit words.

// HasSampleState reports whether the update at p has a sample state.
func (j *Job) HasSampleState(p Position) bool { return !j.IsLastReplay(p) || j.method.RowWidth() > 0 }

// SampleStateRange returns the range [first, end) of a shard's words among the total words of the batch at p.
func (j *Job) SampleStateRange(p Position, shard int) (first, end, total int) {
	size := j.Sizes.At(p.Step / j.StepsPerEpoch())
	for i := range j.ShardsAt(p) {
		n := j.sampleStateWords(j.ShardSize(p, i), size)
		if i == shard {
			first = total
			end = total + n
		}
		total += n
	}
	return first, end, total
}

// sampleStateWords returns the size of the sample state of a shard of images.
func (j *Job) sampleStateWords(images, size int) int {
	if j.method != nil {
		return images * j.method.RowWidth()
	}
	return training.PackedWords(images * j.Input.Channels * size * size)
}

// readSampleState copies a shard's sample state to the host, which synchronizes. It returns nil if the update has none.
func (r *shardRunner) readSampleState(s *ops.Scope, bytes torch.Tensor) []int32 {
	if !ops.Defined(bytes) || !r.state.Job.HasSampleState(r.state.Position) {
		return nil
	}
	return ops.Values[int32](s, s.ViewAs(bytes, ops.Int32))
}

// setSampleState applies the sample state of the update at p, which may be nil.
func (st *State) setSampleState(p Position, words []int32) {
	if st.method == nil || words == nil {
		st.signs = words
		return
	}
	steps := st.Job.StepsPerEpoch()
	st.method.StoreRows(st.Job.Sampler.Batch(p.Step/steps, p.Step%steps), asFloat32s(ops.BytesOf(words)))
}
