package membership

import "fmt"

// ResetAfterRestore turns a state from a backup into the initial state of a new cluster; from names the
// backup in messages. It is deterministic.
//
// All workers are removed, and those still alive must join again. The log index, event sequence and
// view number advance by gap, so that numbers which the lost cluster issued after the backup are
// not reused. Job IDs skip ahead too, because a worker may still have the state of a job that was
// submitted after the backup.
func (s *State) ResetAfterRestore(gap uint64, from string) {
	a := &applier{State: s}
	if n := len(s.Events); n > 0 {
		a.time = s.Events[n-1].Time
	}
	s.Index += gap
	s.Sequence += gap
	s.JobCount = (s.JobCount/1000 + 1) * 1000
	s.View = View{Number: s.View.Number + gap, Reason: "the cluster was restored from " + from}
	s.Failure = nil
	s.Others = nil
	s.Workers = nil
	s.CredentialKey = nil
	s.raiseLevel(Level) // this version restores every coordinator
	s.Removals = nil    // a new data directory has no record of which were executed, and a run may have been restored since
	a.emit(Event{
		Topic: TopicLeader, View: s.View.Number, Warning: true,
		Text:   fmt.Sprintf("the cluster was restored from %s: jobs resume, and the next ID is job-%d", from, s.JobCount+1),
		Advice: "resubmit any jobs that are missing, and repeat later revocations of tokens if --runs was lost too",
	})
}
