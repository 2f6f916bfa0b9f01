package membership

import (
	"fmt"
	"time"
)

// The numbers of lost attempts at one step after which the job fails; otherwise its workers would
// restart and crash forever. A worker that vanishes may have been killed for an unrelated reason,
// so that needs more attempts than a reported error.
const (
	maxFailedAttempts   = 3
	maxVanishedAttempts = 5
)

// lostAttempts counts the consecutive attempts of a job that were lost at one step. An attempt is
// lost when too few of the workers that took part in it are left, so a worker with less memory than
// the others does not fail the job.
type lostAttempts struct {
	partlyLost  bool   // a worker of the current attempt was lost, but not enough of them
	maxWorkerID uint64 // highest worker ID in that attempt; a restarted worker has a higher one
	lastError   string // the last error reported in it; empty: its workers vanished

	attempts   int
	update     uint64  // updates done before the step
	lastWorker *Worker // the worker that ended the last attempt
	devices    map[deviceKey]bool
	failure    string // why the job must fail; empty: it continues
}

// countLostAttempt records that a member failed (it reported an error) or vanished (its connection
// broke), and sets lostAttempts.failure once too many attempts were lost.
func (jc *controller) countLostAttempt(j *Job, w *Worker, leave *Leave) {
	r := &jc.lostAttempts
	if leave.Cause != Failed && leave.Cause != Vanished {
		return
	}

	if r.devices == nil {
		r.devices = map[deviceKey]bool{}
	}
	r.devices[w.Hello.deviceKey()] = true
	isNewAttempt := !r.partlyLost && w.ID > r.maxWorkerID
	if isNewAttempt {
		r.partlyLost = true
		r.lastError = ""
	}
	if leave.Cause == Failed {
		r.lastError = leave.Text
	}

	update := uint64(0)
	survivors := 0
	for _, p := range jc.peerList {
		if !jc.isMember(p) && p.status.Job != j.ID {
			continue
		}
		if isNewAttempt {
			r.maxWorkerID = max(r.maxWorkerID, p.worker.ID)
		}
		if p.status.Job == j.ID {
			update = max(update, p.status.Update)
		}
		if p.connected && p.worker.ID <= r.maxWorkerID {
			survivors++
		}
	}
	if !r.partlyLost || survivors >= jc.minWorkers(j) {
		return
	}

	// When memory is nearly sufficient, allocations fail at varying steps, so an error at an earlier step also counts.
	vanishedEarlier := update < r.update && r.lastError == ""
	if update > r.update || vanishedEarlier {
		r.attempts = 0
		r.update = update
	}
	r.partlyLost = false
	r.lastWorker = w
	r.attempts++

	switch {
	case jc.hasUntriedMachine(j, w.Hello.Machine):
	case r.lastError != "" && r.attempts >= maxFailedAttempts:
		r.failure = fmt.Sprintf("the same step failed %d times: %s", r.attempts, r.lastError)
	case r.attempts >= maxVanishedAttempts:
		r.failure = fmt.Sprintf("the workers were killed or crashed %d times in the same step, probably because they ran out of memory; "+
			"lower --batch-size, raise --shards or use --precision bf16, and check the workers' output and the kernel log", r.attempts)
	}
}

// hasUntriedMachine reports whether all attempts were lost on one machine, which may be to blame,
// while another could run the job.
func (jc *controller) hasUntriedMachine(j *Job, failing string) bool {
	for d := range jc.lostAttempts.devices {
		if d.machine != failing {
			return false
		}
	}
	others := 0
	for _, p := range jc.peerList {
		data := p.datasetFor(j)
		suitsJob := data != nil && isSameDataset(&j.Data, data) && p.deviceFit(j, j.Binding) != fitNone
		others += boolToInt(suitsJob && p.isAvailable() && p.worker.Hello.Machine != failing)
	}
	return others >= jc.minWorkers(j)
}

// failIfRecurring returns the command that ends a job whose step keeps failing, or nil. It clears
// the failure and quarantine history of the job's devices, which are not to blame.
func (jc *controller) failIfRecurring(now time.Duration, j *Job) []Command {
	if jc.lostAttempts.failure == "" {
		return nil
	}
	for d := range jc.lostAttempts.devices {
		delete(jc.deviceFailures, d)
		if timer := jc.quarantineTimers[d]; timer != nil {
			// The next decision deletes the device's quarantine history.
			timer.forgetAt = now
		}
	}
	return []Command{{End: &End{Job: j.ID, State: JobFailed, Reason: jc.lostAttempts.failure}}}
}
