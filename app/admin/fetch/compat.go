package fetch

import (
	"mp/coordinator/membership"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// logsSubmission reports whether the event log in dir records the submission of j. This identifies
// directories that earlier versions fetched, which do not record the job's unique ID.
func logsSubmission(dir string, j *mppb.Job) (found bool) {
	_ = (&metrics.Tail{Dir: dir}).Read(func(e metrics.Event) error { // an unreadable log counts as no match
		isJobMessage := e.Message != nil && e.Message.Topic == membership.TopicJob
		if isJobMessage && e.Time.UnixNano() == j.Submitted {
			found = true
		}
		return nil
	})
	return found
}
