package worker

import (
	"errors"

	"mp/internal/fastpath"
	"mp/ops"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// reportFallbacks logs each fast path that this worker has given up, once. NCCL is left out, because all
// members give it up together: see reportRingFallback.
func (e *engine) reportFallbacks() {
	for _, p := range []fastpath.Path{fastpath.Graphs, fastpath.Resident, fastpath.Kernels, fastpath.Workspace} {
		topic := metrics.TopicFallback
		if p == fastpath.Workspace { // Kernels changes the bits too, but the start event's arithmetic records that.
			topic = metrics.TopicRounding
		}
		if text := e.device.FastPaths().TakeReport(p); text != "" {
			e.emitMessage(metrics.Message{Topic: topic, Text: text, Warning: true})
		}
	}
}

// restartWithLessMemory closes the job and reports a fault if err has made a fast path yield its
// memory. It reports whether it did so. The next view rebuilds the replica, as after a lost worker.
func (e *engine) restartWithLessMemory(a assignment, err error) bool {
	if _, yielded := errors.AsType[ops.YieldError](err); !yielded || e.standalone {
		return false
	}
	e.reportFallbacks()
	e.closeJob()
	e.sendFault(&mppb.Fault{View: a.view.Number, Kind: "memory", Text: "it ran out of GPU memory, and is freeing what it kept for speed"})
	return true
}
