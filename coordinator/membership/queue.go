package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"mp/internal/quantity"
	"mp/internal/shell"
)

// ScanPause returns the least time between two passes over a number of jobs. A pass after each change of the state would
// make the cost of a grid quadratic. A short queue needs no pause.
func ScanPause(jobs int) time.Duration { return time.Duration(jobs/50) * 4 * time.Millisecond }

// maxExplainedJobs is the number of jobs at the head of the queue that record why they wait. A worker's arrival changes
// every reason, and no decision is made until all are in the log.
const maxExplainedJobs = 32

// shortageText returns the wait reason of a job that has too few workers.
func shortageText(workers, required int) string {
	return fmt.Sprintf("%s of %d required: waiting for %d more", quantity.Count(workers, "worker"), required, required-workers)
}

// scanQueue returns the commands that start the first queued job that has been granted enough
// workers, and record why others cannot start. It also marks the active jobs whose workers another
// job could use. The slices have one element per job: requests has the job with its dataset and
// possible bindings, demands its minimum and maximum number of workers and how well each worker
// suits it, and grants the workers and the binding that it was allocated.
func (l *Leader) scanQueue(now time.Duration, s *State, requests []request, demands []demand, grants []grant) (out []Command) {
	// First requeue any job that the previous leader drained but did not resume.
	if c := l.finishRequeue(s); c != nil {
		return c
	}

	clear(l.unschedulable)
	var starved []string // jobs that could run with other jobs' workers
	skipped := false     // an earlier job is unschedulable
	gathering := false   // an earlier job waits for more workers to join
	blocked := false     // no further job may start
	waiting := 0
	for i, r := range requests {
		j := r.job
		d := &demands[i]
		g := grants[i]
		o := &d.choices[g.choice]
		capable := o.countCapable()
		mustWait := blocked && !d.running
		lacksWorkers := len(g.workers) < d.min || mustWait
		if capable >= d.min && lacksWorkers {
			starved = append(starved, j.ID)
		}
		if d.running {
			continue
		}

		wait := WaitWorkers
		reason := ""
		switch {
		case capable == 0:
			wait, reason = l.explainMismatch(j, r.bindings[g.choice])
		case capable < d.min:
			reason = shortageText(capable, d.min) + " (--min-workers)"
		case lacksWorkers:
			if j.Wait != "" && len(l.controllers) > 0 {
				wait = WaitBusy
				reason = "waiting for workers that other jobs use"
			}
		case slices.ContainsFunc(g.workers, func(w int) bool { return o.fits[w] == fitPending }): // a reply to its need is outstanding
			blocked = true
			l.queueDirty = true
		default:
			canUseMore := j.MaxWorkers == 0 || capable < d.max
			if j.hasAutoOptions() && canUseMore {
				reason = l.waitForMoreWorkers(now, j, capable, "before choosing the automatic options")
			} else if skipped { // a cluster that is still starting keeps the order of its jobs
				reason = l.waitForMoreWorkers(now, j, capable, "before passing earlier jobs")
			}
			if reason == "" {
				return append(out, Command{Start: l.buildStart(r, o, g)})
			}
			wait = WaitGathering
			blocked = true
			gathering = true
			l.queueDirty = true
		}

		if capable < d.min {
			l.unschedulable[j.ID] = true
			skipped = true
		}
		waiting++
		if waiting <= maxExplainedJobs && reason != "" && j.Reason != truncate(reason, maxText) {
			out = append(out, Command{Note: &Note{Topic: TopicJob, Job: j.ID, Text: reason, Waits: true, Wait: wait}})
		}
	}

	if !gathering {
		l.gatheringSince = 0
	}
	for id, jc := range l.controllers {
		jc.blocksOtherJob = slices.ContainsFunc(starved, func(other string) bool { return other != id })
	}
	return out
}

// Waiting explains why a queued or running job has no workers. It is empty for any other job.
func (s *State) Waiting(j *Job) string {
	switch v := s.ViewOf(j.ID); {
	case j.Attack != nil && j.State == JobQueued:
		return j.Reason
	case j.Attack != nil:
		return ""
	case j.isHeldForCopy():
		return "waiting for its copy in --checkpoints, which may be newer than the restored state; `" +
			shell.Command("mp jobs resume {}", j.ID) + "` continues without it"
	case j.State == JobRunning && v == nil:
		return "waiting for its workers to open the dataset, restart or leave other jobs"
	case j.State == JobRunning && v.Waiting == WaitWorkers && j.Binding != Binding{}:
		return v.Reason + s.pausedRemedy(j) + "; it needs workers with " + j.Binding.describe() + otherDeviceRemedy
	case j.State == JobRunning && v.Waiting == WaitWorkers:
		return v.Reason + s.pausedRemedy(j)
	case j.State == JobRunning && len(v.Members) == 0:
		return v.Reason
	case j.State != JobQueued:
		return ""
	case j.Wait != "" && j.Wait != WaitBusy:
		return j.Reason
	}

	var ahead []string
	for v := range s.Views() {
		if other := s.Job(v.Job); other != nil && other.isActive() && other.Priority >= j.Priority {
			ahead = append(ahead, other.ID)
		}
	}
	if len(ahead) == 0 {
		return "waiting to be scheduled"
	}
	slices.SortFunc(ahead, func(x, y string) int { return cmp.Compare(jobNumber(x), jobNumber(y)) })
	if len(ahead) > 6 {
		ahead = []string{quantity.Count(len(ahead), "job")}
	}
	return "waiting for the workers of " + formatList(ahead) + s.pausedRemedy(j)
}

// pausedRemedy names a paused job that keeps workers which j could use, since waiting for it would
// never end. It is empty if there is none.
func (s *State) pausedRemedy(j *Job) string {
	for v := range s.Views() {
		other := s.Job(v.Job)
		keepsWorkers := other != nil && other.State == JobPaused && other.isActive()
		if keepsWorkers && other.Priority >= j.Priority && other.Binding.matches(j.Binding) {
			return fmt.Sprintf("; %s keeps its workers while it is paused: resume it, or free them with `%s`", other.ID, shell.Command("mp jobs drain {}", other.ID))
		}
	}
	return ""
}
