package worker

import (
	"fmt"
	"slices"
	"time"

	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
)

// A job reports its wait for the network once that has taken this fraction of so many consecutive steps.
const (
	slowNetworkFraction = 0.15
	slowNetworkSteps    = 20
)

// reportNetworkWait follows each step. The writer logs the wait and its remedies once for each number of workers.
func (v *viewRun) reportNetworkWait() {
	t := v.timer.breakdown()
	if t.Communication < slowNetworkFraction*t.Step || !v.canJudgeNetwork() {
		v.timer.slowSteps = 0
		return
	}
	v.timer.slowSteps++
	kind := fmt.Sprint("network of ", len(v.view.Members))
	if v.timer.slowSteps < slowNetworkSteps || slices.Contains(v.loggedWarnings, kind) {
		return
	}
	v.loggedWarnings = append(v.loggedWarnings, kind)

	spec, cost := v.describeSum()
	cost.Compute = t.Step - t.Communication
	v.emitMessage(metrics.Message{
		Topic:  "network",
		Text:   fmt.Sprintf("%d workers wait for the network for %.0f %% of each step", len(v.view.Members), 100*t.Communication/t.Step),
		Advice: spec.AdviseOnNetwork(cost, t.Communication),
	})
}

// paceUpload reports a step's use of the link to the pacer. busy is the time in which the sum was active.
func (v *viewRun) paceUpload(step, busy time.Duration) {
	if !v.canJudgeNetwork() {
		return
	}
	spec, cost := v.describeSum()
	sumBytes := 4 * float64(v.buffers().Layout.Length) * spec.EstimateTraffic(cost) // A machine sends once to twice as much.
	v.saver.pacer.endStep(linkUse{sumBytes: sumBytes, busy: busy, step: step})
}

// describeSum returns the job with its current shards, and this worker's part in the sum.
func (v *viewRun) describeSum() (job.Spec, job.StepCost) {
	spec := *v.spec()
	spec.Shards = v.totalShards()
	return spec, job.StepCost{
		Shards: max(1, len(v.self().Shards)),
		NCCL:   v.nccl.isActive() && v.nccl.hierarchy == nil,
	}
}

// canJudgeNetwork reports whether this is the writer of a view with several machines, and its steps are typical of the job.
func (v *viewRun) canJudgeNetwork() bool {
	isRemote := func(m *mppb.Member) bool { return m.Machine != v.self().Machine }
	if !v.isWriter || !slices.ContainsFunc(v.view.Members, isRemote) {
		return false
	}
	for rank, m := range v.view.Members {
		if mayBeCopying := len(m.Shards) == 0 && !slices.Contains(v.plan.holders, rank); mayBeCopying {
			return false
		}
	}
	startsNCCL := v.nccl != nil && v.nccl.phase < ncclActive
	return !startsNCCL && v.position().Epoch >= v.spec().AdvStart
}
