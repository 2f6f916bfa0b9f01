package drill

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	"mp/cmd/cli"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// glance is the interval at which the job is polled, and so the precision of what drills measure.
const glance = 20 * time.Millisecond

func (f *TestCluster) watchJob(ctx context.Context, id string) {
	tick := time.NewTicker(glance)
	defer tick.Stop()
	for ctx.Err() == nil {
		err := client.AskLeader(ctx, f.Client, func(ctx context.Context, c mppb.ClusterClient) error {
			d, err := c.Show(ctx, &mppb.JobName{Id: id})
			if err == nil {
				f.saw(d)
			}
			return err
		})
		if err != nil && ctx.Err() == nil {
			return // the cluster no longer knows the job: what waits for it reports that
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

func (f *TestCluster) saw(d *mppb.JobDetail) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if n := len(f.Steps); n == 0 || d.Job.Update != f.Steps[n-1].Update {
		f.Steps = append(f.Steps, commit{time.Now(), d.Job.Update, d.Job.Workers})
	}
	f.job, f.detail = d.Job, d
}

// watchEvents follows the event log, by whichever coordinator leads, without a gap.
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
		case <-time.After(glance):
		case <-ctx.Done():
		}
	}
}

// Now is the job as last seen.
func (f *TestCluster) Now() *mppb.Job {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.job
}

// workersNow is what the leader knows of its workers.
func (f *TestCluster) workersNow() []*mppb.WorkerInfo {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.detail.GetWorkers()
}

// eventsSince are the events from a moment on that a filter lets through.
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

// nextCommit is the time from a moment to the first commit after it; 0 while there is none.
func (f *TestCluster) nextCommit(at time.Time) time.Duration {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for _, s := range f.Steps {
		if s.at.After(at) {
			return s.at.Sub(at)
		}
	}
	return 0
}

// longestPause is the longest time between two commits from a moment on.
func (f *TestCluster) longestPause(from time.Time) time.Duration {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	longest, last := time.Duration(0), from
	for _, s := range f.Steps {
		if s.at.After(from) {
			longest, last = max(longest, s.at.Sub(last)), s.at
		}
	}
	return longest
}

// until polls until ok, or says in its error what it waited for.
func (f *TestCluster) until(ctx context.Context, limit time.Duration, what string, ok func() bool) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	tick := time.NewTicker(glance)
	defer tick.Stop()
	over := !client.Active(f.Now().GetState())
	for !ok() {
		if !over && !client.Active(f.Now().GetState()) { // little will happen after this
			over = true
			timer.Reset(min(limit, 10*time.Second))
		}
		select {
		case <-tick.C:
		case <-timer.C:
			j := f.Now()
			return fmt.Errorf("timed out waiting for %s; the job is %s at update %d of %d: %s", what, strings.ToLower(j.GetState().String()), j.GetUpdate(), j.GetUpdates(), j.GetReason())
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// UntilUpdate waits for an update to be committed.
func (f *TestCluster) UntilUpdate(ctx context.Context, update uint64) error {
	return f.until(ctx, time.Minute, fmt.Sprintf("update %d", update), func() bool { return f.Now().GetUpdate() >= update })
}

// UntilWorkers waits until a view has as many workers that compute.
func (f *TestCluster) UntilWorkers(ctx context.Context, n int) error {
	return f.until(ctx, time.Minute, cli.Count(n, "active worker", "active workers"), func() bool { return f.computing() == n })
}

// computing is the number of workers that have shards, or would: with more workers than cores a slow one may be left without.
func (f *TestCluster) computing() int {
	n := 0
	for _, w := range f.workersNow() {
		if w.View > 0 && (len(w.Shards) > 0 || w.Phase == mppb.Phase_COMPUTING || w.Phase == mppb.Phase_VALIDATING) {
			n++
		}
	}
	return n
}

// untilEnd waits for the job's end.
func (f *TestCluster) untilEnd(ctx context.Context, limit time.Duration) (*mppb.Job, error) {
	err := f.until(ctx, limit, "the job to finish", func() bool { return !client.Active(f.Now().GetState()) })
	j := f.Now()
	if err == nil && j.State != mppb.Job_DONE {
		err = fmt.Errorf("the job is %s: %s", strings.ToLower(j.State.String()), j.Reason)
	}
	return j, err
}

// rest waits for d, or until ctx ends.
func rest(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
