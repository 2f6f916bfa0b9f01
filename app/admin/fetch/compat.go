package fetch

import (
	"context"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// jobDetail returns the job of a file list. Older coordinators do not include it.
func (d download) jobDetail(ctx context.Context, list *mppb.FileList) (detail *mppb.JobDetail, err error) {
	if list.Job != nil {
		return list.Job, nil
	}
	err = d.Cluster.Ask(ctx, func(ctx context.Context, c mppb.ClusterClient) error {
		detail, err = c.Show(ctx, &mppb.JobName{Id: d.Job})
		return err
	})
	return detail, err
}

// logsSubmission reports whether the event log in dir records the submission of j. This identifies
// directories that earlier versions fetched, which do not record the job's unique ID.
func logsSubmission(dir string, j *mppb.Job) (found bool) {
	_ = (&metrics.Tail{Dir: dir}).Read(func(e metrics.Event) error { // an unreadable log counts as no match
		isJobMessage := e.Message != nil && e.Message.Topic == membership.TopicJob
		found = found || isJobMessage && e.Time.UnixNano() == j.Submitted
		return nil
	})
	return found
}
