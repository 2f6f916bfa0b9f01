package drill

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	"mp/internal/protocol/client"
	"mp/internal/protocol/mppb"
	"mp/internal/quantity"
)

// A TestCluster is a cluster of processes on this machine with one submitted job. Its Commits list
// each observed change of the job's committed update, with the time of the observation.

// pollInterval is how often the job is polled, and so the resolution of all measured times.
const pollInterval = 20 * time.Millisecond

// watchJob polls the job's status until ctx is canceled.
func (f *TestCluster) watchJob(ctx context.Context, id string) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		err := client.CallLeader(ctx, f.Client, func(ctx context.Context, c mppb.ClusterClient) error {
			d, err := c.Show(ctx, &mppb.JobName{Id: id})
			if err == nil {
				f.recordStatus(d)
			}
			return err
		})
		if err != nil && ctx.Err() == nil {
			return // the job no longer exists; waitFor reports the timeout
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// recordStatus stores a polled status, and records a commit if the update has changed.
func (f *TestCluster) recordStatus(d *mppb.JobDetail) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if n := len(f.Commits); n == 0 || d.Job.Update != f.Commits[n-1].Update {
		f.Commits = append(f.Commits, commit{time.Now(), d.Job.Update, d.Job.Workers})
	}
	f.job, f.detail = d.Job, d
}

// watchEvents appends the coordinator's events to f.Events until ctx is canceled. After a leader
// change it resumes at the next sequence number.
func (f *TestCluster) watchEvents(ctx context.Context) {
	from := uint64(1)
	for ctx.Err() == nil {
		_ = f.Client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
			stream, err := mppb.NewClusterClient(conn).Events(ctx, &mppb.EventsRequest{From: from, Follow: true})
			for err == nil {
				var e *mppb.Event
				if e, err = stream.Recv(); err != nil {
					break
				}
				from = e.Sequence + 1
				f.Mu.Lock()
				f.Events = append(f.Events, e)
				f.Mu.Unlock()
			}
			return err
		})
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
		}
	}
}

// JobStatus returns the job's last polled status.
func (f *TestCluster) JobStatus() *mppb.Job {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.job
}

// workerInfos returns the workers in the last polled status.
func (f *TestCluster) workerInfos() []*mppb.WorkerInfo {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.detail.GetWorkers()
}

// eventsSince returns the events at or after at for which keep returns true.
func (f *TestCluster) eventsSince(at time.Time, keep func(*mppb.Event) bool) []*mppb.Event {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	var found []*mppb.Event
	for _, e := range f.Events {
		if e.Time >= at.UnixNano() && keep(e) {
			found = append(found, e)
		}
	}
	return found
}

// timeToNextCommit returns the time from at to the first later commit, or 0 if there is none yet.
func (f *TestCluster) timeToNextCommit(at time.Time) time.Duration {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for _, s := range f.Commits {
		if s.at.After(at) {
			return s.at.Sub(at)
		}
	}
	return 0
}

// longestPause returns the longest gap between commits after from.
func (f *TestCluster) longestPause(from time.Time) time.Duration {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	longest, last := time.Duration(0), from
	for _, s := range f.Commits {
		if s.at.After(from) {
			longest, last = max(longest, s.at.Sub(last)), s.at
		}
	}
	return longest
}

// waitFor polls until ok returns true. It fails after limit, or 10 s after the job finishes. what
// describes the condition in the timeout error.
func (f *TestCluster) waitFor(ctx context.Context, limit time.Duration, what string, ok func() bool) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	finished := !client.IsActive(f.JobStatus().GetState())
	for !ok() {
		if !finished && !client.IsActive(f.JobStatus().GetState()) { // the job has just finished, so wait only briefly
			finished = true
			timer.Reset(min(limit, 10*time.Second))
		}
		select {
		case <-tick.C:
		case <-timer.C:
			j := f.JobStatus()
			return fmt.Errorf("timed out waiting for %s; the job is %s at update %d of %d: %s",
				what, strings.ToLower(j.GetState().String()), j.GetUpdate(), j.GetUpdates(), j.GetReason())
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// WaitForUpdate waits for an update to be committed.
func (f *TestCluster) WaitForUpdate(ctx context.Context, update uint64) error {
	return f.waitFor(ctx, time.Minute, fmt.Sprintf("update %d", update), func() bool { return f.JobStatus().GetUpdate() >= update })
}

// WaitForWorkers waits until exactly n workers are active.
func (f *TestCluster) WaitForWorkers(ctx context.Context, n int) error {
	return f.waitFor(ctx, time.Minute, quantity.Count(n, "active worker", "active workers"), func() bool { return f.activeWorkers() == n })
}

// activeWorkers counts the members that are training. With more workers than cores, a slow one may
// be active without shards.
func (f *TestCluster) activeWorkers() int {
	n := 0
	for _, w := range f.workerInfos() {
		training := len(w.Shards) > 0 || w.Phase == mppb.Phase_COMPUTING || w.Phase == mppb.Phase_VALIDATING
		if w.View > 0 && training {
			n++
		}
	}
	return n
}

// waitUntilFinished waits for the job to finish, and returns an error unless it succeeded.
func (f *TestCluster) waitUntilFinished(ctx context.Context, limit time.Duration) (*mppb.Job, error) {
	err := f.waitFor(ctx, limit, "the job to finish", func() bool { return !client.IsActive(f.JobStatus().GetState()) })
	j := f.JobStatus()
	if err == nil && j.State != mppb.Job_DONE {
		err = fmt.Errorf("the job is %s: %s", strings.ToLower(j.State.String()), j.Reason)
	}
	return j, err
}

// sleep waits for d, or until ctx is canceled.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
