package membership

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

// DatasetFailed reports whether a job is waiting because a worker failed to get its dataset.
func (s *State) DatasetFailed(j *Job) bool {
	if v := s.ViewOf(j.ID); v != nil && j.State == JobRunning {
		return v.DatasetFailed
	}
	return j.Wait == WaitDataset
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
