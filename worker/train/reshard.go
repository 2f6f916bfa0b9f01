package train

import (
	"context"

	"mp/internal/sharding"
	"mp/ops"
)

// ShardsAt returns the number of shards of the step or validation that follows p.
func (j *Job) ShardsAt(p Position) int { return j.shardChanges.At(p.Step, j.Spec.Shards) }

// SetShardChanges replaces the job's changes to its number of shards. They must differ only in future steps.
func (j *Job) SetShardChanges(c sharding.Changes) {
	j.shardChanges = c
	j.Spec.ShardChanges = c.String()
}

// Reshard prepares the replica for the number of shards that follows p, and reports whether that has changed. A
// ShardLoader must then be replaced.
func (r *Replica) Reshard(p Position) (changed bool, err error) {
	sp := r.Stepper
	b := r.Stepper.Buffers
	shards := r.Job.ShardsAt(p)
	if shards == b.totalShards {
		return false, nil
	}
	if err := sp.Synchronize(0); err != nil {
		return false, err
	}
	b.releaseShards()
	return true, r.Env.Device.Do(context.Background(), func(s *ops.Scope) error {
		sp.graph.free()
		report := s.Zeros(ops.Float64, int64(reportOffset(shards)))
		if s.Err() == nil {
			ops.Free(b.report)
			b.report = s.Release(report)
			b.totalShards = shards
		}
		return s.Err()
	})
}
