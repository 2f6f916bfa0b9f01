package worker

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"mp/internal/sharding"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
)

// This file decides which shards a member computes. Their number follows from the job and the step, never from the view.

// totalShards returns the number of shards of the group's next step or validation.
func (v *viewRun) totalShards() int { return v.replica.Job.ShardsAt(v.groupPosition()) }

// assignedShards returns this worker's training shards, ascending.
func (v *viewRun) assignedShards() []int { return v.selectShards((*mppb.Member).GetShards) }

// evalShards returns this worker's shards of a validation or the linear probe, ascending.
func (v *viewRun) evalShards() []int { return v.selectShards((*mppb.Member).GetValShards) }

// selectShards returns the shards that the view assigns to this worker. For a few steps around a change, the view is for
// another number of shards; the members that have any then divide them evenly.
func (v *viewRun) selectShards(shardsOf func(*mppb.Member) []uint32) (shards []int) {
	assigned := 0
	owners := 0
	index := 0
	for rank, m := range v.view.Members {
		if rank == v.rank {
			index = owners
		}
		assigned += len(shardsOf(m))
		owners += min(len(shardsOf(m)), 1)
	}
	own := shardsOf(v.self())
	total := v.totalShards()
	if assigned != total && len(own) > 0 && v.spec().ShardChanges != "" {
		for s := total * index / owners; s < total*(index+1)/owners; s++ {
			shards = append(shards, s)
		}
		return shards
	}
	for _, s := range own {
		if int(s) < total {
			shards = append(shards, int(s))
		}
	}
	slices.Sort(shards)
	return shards
}

// applyShardChange prepares for the number of shards at the group's position.
func (v *viewRun) applyShardChange() error {
	changed, err := v.replica.Reshard(v.groupPosition())
	if changed {
		v.loader.Close()
		v.loader = nil
		v.meter.shard = movingMean{}
	}
	return err
}

// adoptShardChanges gives the replica the changes of v's job, if they are its only difference. A replica that has passed
// a change without knowing of it is not in the job's state. It keeps its job, so that hasJob is false and it is replaced.
func (e *engine) adoptShardChanges(v *mppb.View) {
	built := e.jobView
	if e.replica == nil || bytes.Equal(built.GetSpec(), v.Spec) || !isSameRun(built, v) {
		return
	}
	var old, next job.Spec
	if json.Unmarshal(built.Spec, &old) != nil || json.Unmarshal(v.Spec, &next) != nil {
		return
	}
	changes, err := sharding.ParseChanges(next.ShardChanges)
	reached := e.position().Step
	if e.transfer != nil {
		reached = e.transfer.queuedPos.Step
	}
	inFuture := changes.FirstDifference(old.RecordedShardChanges()) > reached
	old.ShardChanges = next.ShardChanges
	if err == nil && old == next && inFuture {
		e.replica.Job.SetShardChanges(changes)
		e.jobView = v
	}
}

// emitShardChanges logs the job's changes, from which mp verify reruns it. Every new writer repeats them, in case its
// predecessor's event was lost.
func (v *viewRun) emitShardChanges() {
	spec := v.spec()
	if !v.isWriter || spec.ShardChanges == v.loggedShardChanges || len(spec.RecordedShardChanges()) == 0 {
		return
	}
	v.loggedShardChanges = spec.ShardChanges
	step := spec.RecordedShardChanges().LastStep()
	v.emitMessage(metrics.Message{
		Topic: "shards", Detail: true, Text: fmt.Sprintf("the number of shards is %d after update %d", spec.ShardsAt(step), step),
		ShardChanges: spec.ShardChanges, Update: v.position().Step,
	})
}
