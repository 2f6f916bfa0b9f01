package membership

import "fmt"

// A cluster runs one version, so after an upgrade State still has the workers and the running jobs of the previous one.
// The first leader removes those workers (findRemovals), and requeues the jobs from their checkpoints (nextView).

// Values of Job.RequeueFor, which indicates what a requeued job makes way for, other than the ID of a
// preempting job.
const (
	requeueForUpgrade = "the upgrade of mp"
	requeueForNextJob = "the next job"
)

// CheckVersion returns the refusal of a worker, client or peer, described by who, whose version of mp is not the
// coordinator's, or nil.
func CheckVersion(coordinator, who, version string) *Refusal {
	if !versionsDiffer(coordinator, version) {
		return nil
	}
	return &Refusal{
		Kind:   RefuseConfiguration,
		Text:   fmt.Sprintf("version mismatch: %s runs %s, and the coordinator runs %s", who, truncate(version, maxName), coordinator),
		Advice: "a cluster runs one version of mp: install the same on all machines, as `mp help upgrading` describes",
	}
}

// versionsDiffer reports whether both versions are known, and differ. Only tests and tools omit theirs.
func versionsDiffer(a, b string) bool { return a != "" && b != "" && a != b }

// finishRequeue requeues a job that the previous leader drained but did not resume before it lost
// leadership.
func (l *Leader) finishRequeue(s *State) []Command {
	for _, j := range s.Jobs {
		if j.RequeueFor != "" {
			return []Command{{ControlJob: &ControlJob{Job: j.ID, Action: Resume, By: j.RequeueFor}}}
		}
	}
	return nil
}
