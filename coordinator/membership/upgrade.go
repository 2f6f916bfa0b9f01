package membership

import (
	"fmt"
	"slices"

	"mp/internal/legacytext"
)

// This file upgrades a cluster that has running jobs. Workers of different versions must not train
// one job together, so a leader that finds workers of another version checkpoints and requeues
// their jobs. It then drains the workers, whose supervisors restart them with the installed
// version, and the jobs resume on the new workers. Only commands that earlier versions know are
// used, because coordinators are upgraded one at a time.

// Values of Job.RequeueFor, which indicates what a requeued job makes way for, other than the ID of a
// preempting job.
const (
	requeueForUpgrade = "the upgrade of mp"
	requeueForNextJob = "the next job"
)

// requeueReason returns the message for a job that is being requeued. Below typedLevel, the level
// that added Job.RequeueFor, the next leader recognizes such a job by this text, so it has the
// wording of earlier versions.
func (s *State) requeueReason(purpose, detail string) string {
	if s.Level < typedLevel {
		return legacytext.RequeueReason(purpose, detail)
	}
	return fmt.Sprintf("saved for %s; %s", purpose, detail)
}

// findOutdatedJob returns an active job whose workers have another version, or nil.
func (l *Leader) findOutdatedJob(s *State) *Job {
	if i := slices.IndexFunc(s.Jobs, func(j *Job) bool { return j.isActive() && l.isOtherVersion(j.Version) }); i >= 0 {
		return s.Jobs[i]
	}
	return nil
}

// finishRequeue requeues a job that the previous leader drained but did not resume before it lost
// leadership.
func (l *Leader) finishRequeue(s *State) []Command {
	for _, j := range s.Jobs {
		if purpose := s.requeueFor(j); purpose != "" {
			return []Command{{ControlJob: &ControlJob{Job: j.ID, Action: Resume, By: purpose}}}
		}
	}
	return nil
}

// admitByVersion applies the admission rules of an upgrade to the worker that sent h. Workers of this
// version wait until those of another have left. One of another version may only reconnect, or join
// while its job is still being saved. If decided is false, the normal rules apply. A refusal tells the
// worker to retry (RefuseRetryLater), or to exit, either as drained (RefuseDrained) or as incompatible
// (RefuseConfiguration).
func (l *Leader) admitByVersion(s *State, h Hello) (a Admission, decided bool) {
	// w is the worker that has h's device now, and h.Previous the sender's ID in an earlier session,
	// or 0.
	w := s.deviceOwner(h)
	reconnects := false
	if w != nil && w.isSameProcess(h) {
		bothLegacy := h.isLegacy() && w.Hello.isLegacy()
		reconnects = h.Previous == w.ID || bothLegacy
	}
	outdated := l.findOutdatedJob(s)
	if !l.isOtherVersion(h.Version) {
		hasOutdatedWorkers := slices.ContainsFunc(s.Workers, func(w *Worker) bool { return l.isOtherVersion(w.Hello.Version) })
		isUpgraded := outdated == nil && !hasOutdatedWorkers
		if reconnects || isUpgraded {
			return Admission{}, false
		}
		return Admission{Refusal: &Refusal{Kind: RefuseRetryLater, Text: "waiting for workers of the previous version to save the job and exit"}}, true
	}
	if reconnects {
		return Admission{Resume: w.ID}, true
	}
	if outdated != nil && h.Version == outdated.Version { // it may have the newest state
		return Admission{}, false
	}
	text := fmt.Sprintf("version mismatch: %s on host %s runs %s, the coordinator runs %s", h.Device, h.Host, h.Version, l.config.Version)
	switch {
	case l.config.Embedded: // it is never upgraded, so the worker would wait forever
		advice := "mp was replaced while this run was active; resume the run with --resume"
		return l.reject(h, &Refusal{Kind: RefuseConfiguration, Text: text, Advice: advice}), true
	case !s.hadVersion(h.Version): // the coordinators may be upgraded next
		return l.reject(h, &Refusal{Kind: RefuseRetryLater, Text: text, Advice: "upgrade the coordinators, or run their version on this machine"}), true
	case h.Previous != 0: // it belonged to the cluster until now
		return l.reject(h, &Refusal{Kind: RefuseDrained, Text: text, Advice: "its job was saved"}), true
	}
	advice := "the cluster was upgraded; install the coordinators' version on this machine and restart the worker"
	return l.reject(h, &Refusal{Kind: RefuseConfiguration, Text: text, Advice: advice}), true
}

// hadVersion reports whether workers of the given version have run a job of this cluster.
func (s *State) hadVersion(version string) bool {
	return slices.ContainsFunc(s.Jobs, func(j *Job) bool { return j.Version == version || slices.Contains(j.FormerVersions, version) })
}
