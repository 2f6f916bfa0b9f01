package delivery

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"mp/coordinator/membership"
	"mp/internal/transfer"
)

// task has the timing of the attempts for one job. A new leader starts without it.
type task struct {
	job          string
	listed       time.Time // when the state last called for the task
	attempted    time.Time // end of the last attempt
	failingSince time.Time // zero unless the last attempt failed
	reported     time.Time // when the failure was last recorded; zero if it was not
	idleTimeout  time.Duration
}

// isDue reports whether the pause after a failure is over. It is a tenth of the outage so far.
func (t *task) isDue() bool {
	if t.failingSince.IsZero() {
		return true
	}
	backoff := min(max(t.attempted.Sub(t.failingSince)/10, pollInterval/2), maxBackoff)
	return time.Since(t.attempted) >= backoff
}

// listJobs returns the jobs that have a pending delivery, or whose runs change without one. It may repeat a job.
func (q *Queue) listJobs(s *membership.State) (jobs []string) {
	if q.cfg.IsEmbedded {
		if len(s.Jobs) == 0 {
			return nil
		}
		return []string{s.Jobs[len(s.Jobs)-1].ID}
	}

	for _, d := range s.Deliveries {
		if d.Target == q.cfg.Target {
			jobs = append(jobs, d.JobID())
		}
	}
	for _, j := range s.Jobs {
		if j.HasTrained() && !j.State.Ended() && !q.cfg.IsPassive {
			jobs = append(jobs, j.ID)
		}
	}
	return jobs
}

// listTasks updates the tasks from the replicated state, and returns them, least recently attempted first.
func (q *Queue) listTasks() []*task {
	current := map[string]*task{}
	if q.updateResponsibility() && q.cfg.Sender != nil {
		q.cfg.Node.ReadState(func(s *membership.State) {
			for _, job := range q.listJobs(s) {
				current[job] = cmp.Or(q.tasks[job], &task{job: job, idleTimeout: idleTimeout})
				current[job].listed = time.Now()
			}
			mayLinger := !q.cfg.IsPassive && !q.cfg.IsEmbedded
			for job, t := range q.tasks {
				if mayLinger && time.Since(t.listed) < lingerTime && s.Job(job) != nil {
					current[job] = t
				}
			}
		})
	}

	for job := range q.tasks {
		if current[job] == nil {
			q.cfg.Sender.Forget(job)
			q.setFailing(job, false)
		}
	}
	q.tasks = current
	return slices.SortedFunc(maps.Values(current), func(a, b *task) int {
		return cmp.Or(a.attempted.Compare(b.attempted), cmp.Compare(a.job, b.job))
	})
}

// attempt tries a delivery once, and records the outcome. It completes the description a.
func (q *Queue) attempt(ctx context.Context, t *task, a Attempt) error {
	outcome := &membership.Deliver{Job: t.job, Target: q.cfg.Target}
	recordedFailure := ""
	q.cfg.Node.ReadState(func(s *membership.State) {
		outcome.Index = s.Index
		for _, d := range s.DeliveriesOf(t.job) {
			if d.Target == q.cfg.Target {
				a.IsPending = true
				recordedFailure = d.Failure
			}
		}
	})
	a.Job = t.job
	a.IsRetry = !t.failingSince.IsZero()
	wasReported := recordedFailure != "" || !t.reported.IsZero()

	err := q.send(ctx, t, a)
	t.attempted = time.Now()
	if err == nil {
		t.failingSince = time.Time{}
		t.reported = time.Time{}
		q.setFailing(t.job, false)
		if wasReported && !q.cfg.IsPassive {
			q.addNote(ctx, membership.Note{Job: t.job, Text: "copying to " + q.cfg.Destination() + " has resumed"})
		}
		if a.IsPending {
			q.propose(ctx, membership.Command{Deliver: outcome})
		}
		return nil
	}

	t.failingSince = cmp.Or(t.failingSince, t.attempted)
	mayBeFetching := q.cfg.IsPassive && time.Since(t.failingSince) < passivePatience
	if ctx.Err() != nil || mayBeFetching {
		return err
	}
	q.setFailing(t.job, true)
	if !wasReported && !q.cfg.IsPassive {
		text := fmt.Sprintf("cannot copy %s to %s; retrying: %v", q.cfg.Content, q.cfg.Destination(), err)
		q.addNote(ctx, membership.Note{Job: t.job, Warning: true, Text: text})
	}

	outcome.Failure = err.Error()
	isOutdated := outcome.Failure != recordedFailure && time.Since(t.reported) > maxBackoff // the text may differ each time
	if recordedFailure == "" || isOutdated {
		t.reported = time.Now()
		if !q.cfg.IsEmbedded {
			q.propose(ctx, membership.Command{Deliver: outcome})
		}
	}
	return err
}

// send calls the Sender, and interrupts it if it makes no progress.
func (q *Queue) send(ctx context.Context, t *task, a Attempt) error {
	limited, cancel := transfer.WithIdleTimeout(ctx, t.idleTimeout)
	defer cancel()
	err := q.cfg.Sender.Send(transfer.WithProgress(limited, q.noteProgress), a)
	hasTimedOut := limited.Err() != nil && ctx.Err() == nil
	if err == nil || !hasTimedOut {
		return err
	}
	t.idleTimeout = min(2*t.idleTimeout, maxIdleTimeout)
	return context.Cause(limited)
}

func (q *Queue) setFailing(job string, isFailing bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !isFailing {
		delete(q.failing, job)
		return
	}
	q.failing[job] = true
	q.failures++
}
