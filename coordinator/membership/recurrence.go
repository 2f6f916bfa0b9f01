package membership

import (
	"fmt"
	"time"
)

// Attempts at one step after which the job is blamed instead of its workers, which would be restarted and lost for ever. A worker that
// vanishes may have been killed for an unrelated reason, so that takes more evidence than a reported error.
const (
	maxFailedAttempts   = 3
	maxVanishedAttempts = 5
)

// recurrence counts the consecutive attempts of a job that were lost at one step. An attempt is lost when too few of the workers
// that took part in it are left, so a worker with less memory than the others does not fail the job.
type recurrence struct {
	open   bool   // a worker of the current attempt was lost, but not enough of them
	newest uint64 // highest worker ID in that attempt; a restarted worker has a higher one
	text   string // the last error reported in it; empty: its workers vanished

	attempts int
	update   uint64  // updates done before the step
	last     *Worker // the worker that ended the last attempt
	devices  map[device]bool
	verdict  string // why the job fails; empty: it does not
}

// recur records that a member failed or vanished.
func (jc *controller) recur(j *Job, w *Worker, leave *Leave) {
	r := &jc.recurs
	if leave.Cause != Failed && leave.Cause != Vanished {
		return
	}
	if r.devices == nil {
		r.devices = map[device]bool{}
	}
	r.devices[w.Hello.device()] = true
	begins := !r.open && w.ID > r.newest
	if begins {
		r.open, r.text = true, ""
	}
	if leave.Cause == Failed {
		r.text = leave.Text
	}
	update, survivors := uint64(0), 0
	for _, p := range jc.roll {
		if !jc.member(p) && p.st.Job != j.ID {
			continue
		}
		if begins {
			r.newest = max(r.newest, p.w.ID)
		}
		if p.st.Job == j.ID {
			update = max(update, p.st.Update)
		}
		if p.connected && p.w.ID <= r.newest {
			survivors++
		}
	}
	if !r.open || survivors >= jc.minWorkers(j) {
		return
	}
	if update > r.update || update < r.update && r.text == "" { // where memory is nearly enough, allocations fail at varying steps
		r.attempts, r.update = 0, update
	}
	r.open, r.last = false, w
	switch r.attempts++; {
	case r.text != "" && r.attempts >= maxFailedAttempts:
		r.verdict = fmt.Sprintf("the same step failed %d times: %s", r.attempts, r.text)
	case r.attempts >= maxVanishedAttempts:
		r.verdict = fmt.Sprintf("the workers were killed or crashed %d times in the same step, probably because they ran out of memory; "+
			"lower --batch-size, raise --shards or use --precision bf16, and check the workers' output and the kernel log", r.attempts)
	}
}

// failRecurring ends a job whose step keeps failing, and clears the records of the devices that it ran on for the next job.
func (jc *controller) failRecurring(now time.Duration, j *Job) []Command {
	if jc.recurs.verdict == "" {
		return nil
	}
	for d := range jc.recurs.devices {
		delete(jc.failures, d)
		if h := jc.held[d]; h != nil {
			h.forget = now
		}
	}
	return []Command{{End: &End{Job: j.ID, State: JobFailed, Reason: jc.recurs.verdict}}}
}
