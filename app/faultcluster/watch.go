package faultcluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	"mp/internal/ctxtime"
	"mp/internal/quantity"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// PollInterval is how often the job is polled, and so the resolution of all measured times.
const PollInterval = 20 * time.Millisecond

// watchJob polls the job's status until ctx is canceled.
func (f *Cluster) watchJob(ctx context.Context, id string) {
	tick := time.NewTicker(PollInterval)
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
			return // the job no longer exists; WaitFor reports the timeout
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// recordStatus stores a polled status, and records a commit if the update has changed.
func (f *Cluster) recordStatus(d *mppb.JobDetail) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if n := len(f.Commits); n == 0 || d.Job.Update != f.Commits[n-1].Update {
		f.Commits = append(f.Commits, Commit{time.Now(), d.Job.Update, d.Job.Workers})
	}
	f.Job = d.Job
	f.detail = d
}

// watchEvents appends the coordinator's events to f.Events until ctx is canceled. After a leader
// change it resumes at the next sequence number.
func (f *Cluster) watchEvents(ctx context.Context) {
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
		_ = ctxtime.Sleep(ctx, PollInterval)
	}
}

// JobStatus returns the job's last polled status.
func (f *Cluster) JobStatus() *mppb.Job {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.Job
}

// WorkerInfos returns the workers in the last polled status.
func (f *Cluster) WorkerInfos() []*mppb.WorkerInfo {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.detail.GetWorkers()
}

// EventsSince returns the events at or after at for which keep returns true.
func (f *Cluster) EventsSince(at time.Time, keep func(*mppb.Event) bool) []*mppb.Event {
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

// TimeToNextCommit returns the time from at to the first later commit, or 0 if there is none yet.
func (f *Cluster) TimeToNextCommit(at time.Time) time.Duration {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for _, s := range f.Commits {
		if s.At.After(at) {
			return s.At.Sub(at)
		}
	}
	return 0
}

// LongestPause returns the longest gap between commits after from.
func (f *Cluster) LongestPause(from time.Time) time.Duration {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	longest := time.Duration(0)
	last := from
	for _, s := range f.Commits {
		if s.At.After(from) {
			longest = max(longest, s.At.Sub(last))
			last = s.At
		}
	}
	return longest
}

// WaitFor polls until ok returns true. It fails after limit, or 10 s after the job finishes. what
// describes the condition in the timeout error.
func (f *Cluster) WaitFor(ctx context.Context, limit time.Duration, what string, ok func() bool) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	tick := time.NewTicker(PollInterval)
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
func (f *Cluster) WaitForUpdate(ctx context.Context, update uint64) error {
	return f.WaitFor(ctx, time.Minute, fmt.Sprintf("update %d", update), func() bool { return f.JobStatus().GetUpdate() >= update })
}

// WaitForWorkers waits until exactly n workers are active.
func (f *Cluster) WaitForWorkers(ctx context.Context, n int) error {
	return f.WaitFor(ctx, time.Minute, quantity.Count(n, "active worker"), func() bool { return f.ActiveWorkers() == n })
}

// ActiveWorkers counts the members that are training. With more workers than cores, a slow one may
// be active without shards.
func (f *Cluster) ActiveWorkers() int {
	n := 0
	for _, w := range f.WorkerInfos() {
		training := len(w.Shards) > 0 || w.Phase == mppb.Phase_COMPUTING || w.Phase == mppb.Phase_VALIDATING
		if w.View > 0 && training {
			n++
		}
	}
	return n
}

// WaitUntilFinished waits for the job to finish, and returns an error unless it succeeded. It gives up after limit
// without a new update, so that a slow machine fails no drill.
func (f *Cluster) WaitUntilFinished(ctx context.Context, limit time.Duration) (*mppb.Job, error) {
	for client.IsActive(f.JobStatus().GetState()) {
		reached := f.JobStatus().GetUpdate()
		err := f.WaitFor(ctx, limit, "the job to finish", func() bool {
			j := f.JobStatus()
			return !client.IsActive(j.GetState()) || j.GetUpdate() > reached
		})
		if err != nil {
			return f.JobStatus(), err
		}
	}

	j := f.JobStatus()
	if j.State != mppb.Job_DONE {
		return j, fmt.Errorf("the job is %s: %s", j.State.Name(), j.Reason)
	}
	return j, nil
}

// EventCount returns the number of events received so far.
func (f *Cluster) EventCount() int {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return len(f.Events)
}

// EventsAfterIndex returns the events after the first n.
func (f *Cluster) EventsAfterIndex(n int) []*mppb.Event {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.Events[n:]
}

// LedgerWithEpochs returns the ledger if it has at least n complete epochs, or else nil.
func (f *Cluster) LedgerWithEpochs(n int) []*mppb.Ledger {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	complete := 0
	for _, l := range f.detail.GetLedger() {
		if l.Whole { // the epoch has ended
			complete++
		}
	}
	if complete < n {
		return nil
	}
	return f.detail.GetLedger()
}

// LastCommit returns the time of the last commit, or since if that is later.
func (f *Cluster) LastCommit(since time.Time) time.Time {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if n := len(f.Commits); n > 0 && f.Commits[n-1].At.After(since) {
		return f.Commits[n-1].At
	}
	return since
}

// QueryJob returns the job with the given ID, or nil if the request fails.
func (f *Cluster) QueryJob(ctx context.Context, id string) *mppb.Job {
	d, _ := client.ShowJob(ctx, f.Client, id)
	return d.GetJob()
}

// WaitForJob waits for a job to succeed. Unlike WaitFor, it keeps waiting after the drill's own job
// has finished.
func (f *Cluster) WaitForJob(ctx context.Context, id string) error {
	for {
		switch j := f.QueryJob(ctx, id); {
		case j.GetState() == mppb.Job_DONE:
			return nil
		case !client.IsActive(j.GetState()):
			return fmt.Errorf("%s did not finish: %s", id, j.GetReason())
		}
		if err := ctxtime.Sleep(ctx, 10*PollInterval); err != nil {
			return fmt.Errorf("wait for %s: %w", id, err)
		}
	}
}
