package worker

import (
	"errors"
	"slices"

	"mp/model/gpucheck"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// newGPUChecker returns the checker for a job's networks. It is nil for a standalone worker, which only tests or measures.
func (e *engine) newGPUChecker() *gpucheck.Checker {
	if e.standalone {
		return nil
	}
	return &gpucheck.Checker{Version: e.version, OnProgress: e.control.reportProgress}
}

// declineIfGPUIsWrong leaves the job to other workers if err is a failed GPU check, and reports whether it did so.
func (e *engine) declineIfGPUIsWrong(a assignment, err error) bool {
	if e.declineJob == nil || !errors.Is(err, gpucheck.ErrWrongResults) {
		return false
	}
	text := a.view.Members[a.rank].Name + " is set aside for this job: " + err.Error()
	e.log.Warn("this worker declines the job", "job", e.job, "reason", err)
	e.emitMessage(metrics.Message{Topic: "devices", Text: text, Warning: true})
	e.closeJob()
	e.declineJob(a.view.Job, err.Error())
	return true
}

// declineJob reports that this worker cannot train a job, for as long as the coordinator offers it.
func (w *Worker) declineJob(job, reason string) {
	w.updatePrepared(fromGPUCheck, func(declined []*mppb.Prepared) []*mppb.Prepared {
		declined = slices.DeleteFunc(declined, func(p *mppb.Prepared) bool { return p.Job == job })
		return append(declined, &mppb.Prepared{Job: job, Delay: mppb.Prepared_DECLINED, Waiting: reason})
	})
}

// forgetDeclinedJobs drops the failed GPU checks of the jobs that are no longer needed.
func (w *Worker) forgetDeclinedJobs(needs []*mppb.Need) {
	w.updatePrepared(fromGPUCheck, func(declined []*mppb.Prepared) []*mppb.Prepared {
		return slices.DeleteFunc(declined, func(p *mppb.Prepared) bool {
			return !slices.ContainsFunc(needs, func(n *mppb.Need) bool { return n.Job == p.Job })
		})
	})
}
