package worker

import (
	"slices"

	"mp/protocol/mppb"
)

// The components that contribute to Status.Prepared, which tells the coordinator whether this
// worker is ready for each need. It reads a job's first entry.
const (
	fromGPUCheck   = iota // the job is declined, because this GPU computes its network wrongly
	fromLibrary           // the dataset of a training job is ready or pending
	fromAttacks           // the same for an `mp attack` job
	fromTestVector        // the job is declined, because this CPU would compute other results
	numPreparedSources
)

// handleNeeds dispatches the jobs that the coordinator may assign to this worker: attacks to the
// attack runner, and training jobs to the library that prefetches datasets. It declines jobs whose
// test vector, the hash of a fixed computation, this CPU is known not to reproduce.
func (w *Worker) handleNeeds(all []*mppb.Need) {
	var attacks, training []*mppb.Need
	var declined []*mppb.Prepared
	for _, n := range all {
		switch localVector := w.TestVectors[n.Arithmetic]; {
		case n.Attack:
			attacks = append(attacks, n)
		case localVector != "" && n.TestVector != "" && localVector != n.TestVector:
			reason := "its CPU does not reproduce the job's test vector as " + n.Arithmetic
			declined = append(declined, &mppb.Prepared{Job: n.Job, Delay: mppb.Prepared_DECLINED, Waiting: reason})
		default:
			training = append(training, n)
		}
	}
	w.forgetDeclinedJobs(all)
	w.preparedSetter(fromTestVector)(declined)
	w.attacks.SetAssignments(attacks)
	w.library.SetNeeds(training)
}

// preparedSetter returns a function that replaces one component's entries in Status.Prepared.
func (w *Worker) preparedSetter(source int) func([]*mppb.Prepared) {
	return func(all []*mppb.Prepared) {
		w.updatePrepared(source, func([]*mppb.Prepared) []*mppb.Prepared { return all })
	}
}

// updatePrepared replaces one component's entries in Status.Prepared by the result of change.
func (w *Worker) updatePrepared(source int, change func([]*mppb.Prepared) []*mppb.Prepared) {
	w.session.updateStatus(func(s *mppb.Status) {
		w.prepared[source] = change(w.prepared[source])
		s.Prepared = slices.Concat(w.prepared[:]...)
	})
}
