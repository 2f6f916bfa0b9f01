package membership

import "mp/internal/legacytext"

// typedLevel is the level from which jobs, views and events have typed fields in addition to their
// text. Below it, State has only the text, which package legacytext decodes.
const typedLevel = 7

// WaitReason is what a queued job, or a view without members, is waiting for. Decisions depend on
// it, never on the text that accompanies it.
type WaitReason string

// The wait reasons. The empty one means that nothing is known to be missing.
const (
	WaitWorkers WaitReason = "workers" // there are too few suitable workers

	// Of queued jobs only.
	WaitUpload    WaitReason = "upload"    // input files are missing
	WaitDataset   WaitReason = "dataset"   // a suitable worker failed to get the dataset
	WaitBusy      WaitReason = "busy"      // other jobs use the suitable workers
	WaitGathering WaitReason = "gathering" // more workers may be about to join

	// Of views only.
	WaitState  WaitReason = "state"  // a worker with the training state may reconnect
	WaitPaused WaitReason = "paused" // the job is paused
	WaitIdle   WaitReason = "idle"   // there is no job
)

// WaitOf returns what a queued training job is waiting for.
func (s *State) WaitOf(j *Job) WaitReason {
	if s.Level < typedLevel && j.State == JobQueued && j.Attack == nil {
		return WaitReason(legacytext.WaitReason(j.Reason))
	}
	return j.Wait
}

// requeueFor returns why the leader drained a job that must be requeued automatically, such as a
// preempting job's ID, or "".
func (s *State) requeueFor(j *Job) string {
	// A Parked job is paused and has released its workers.
	if s.Level < typedLevel && j.State == JobPaused && j.Parked {
		return legacytext.RequeueFor(j.Reason)
	}
	return j.RequeueFor
}

// datasetFailed reports whether a view has no members because a worker failed to get the job's dataset.
func (s *State) datasetFailed(v *View) bool {
	if s.Level < typedLevel {
		return len(v.Members) == 0 && legacytext.DatasetFailed(v.Reason)
	}
	return v.DatasetFailed
}

// DatasetFailed reports whether a job is waiting because a worker failed to get its dataset.
func (s *State) DatasetFailed(j *Job) bool {
	if v := s.ViewOf(j.ID); v != nil && j.State == JobRunning {
		return s.datasetFailed(v)
	}
	return s.WaitOf(j) == WaitDataset
}

// setReason replaces the reason of a job's state. wait is empty unless the job is queued and cannot start.
func (a *applier) setReason(j *Job, wait WaitReason, text string) {
	j.Reason = text
	j.Wait = ""
	j.RequeueFor = ""
	if a.Level >= typedLevel {
		j.Wait = wait
	}
}

// raiseLevel raises State.Level. On reaching typedLevel it decodes the stored reasons, whose text is not read again.
func (s *State) raiseLevel(level uint32) {
	if s.Level < typedLevel && level >= typedLevel {
		for _, j := range s.Jobs {
			j.Wait = s.WaitOf(j)
			j.RequeueFor = s.requeueFor(j)
		}
		for v := range s.Views() {
			v.DatasetFailed = s.datasetFailed(v)
		}
	}
	if s.Level < DeliveryLevel && level >= DeliveryLevel { // they may differ between coordinators; SetTarget rebuilds them
		s.Deliveries = nil
		s.Destinations = nil
	}
	s.Level = max(s.Level, level)
}
