package membership

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"
)

// controller decides the views of one job and records its progress.
type controller struct {
	*liveness
	job string

	// Of the job's current view.
	v        View
	cut      bool          // a member was lost
	reported bool          // every member is connected and has reported to this leader
	viewAt   time.Duration // when this leader first saw it
	asked    time.Duration // the Times.Beat that was sent to its members
	formed   uint64        // the newest update that anybody had when it was made
	ranks    []*peer       // of its members, in their order; nil: it is not in any more
	trouble  *trouble
	accused  map[uint64][]uint64 // suspect -> the workers that reported it

	faultAt  time.Duration // when the fault was noticed after which there was no update yet; 0: none, or another leader knows
	again    int           // views in a row made because of faults without an update in between
	looked   uint64        // update at which speeds were looked at last
	dealt    time.Duration // when a better deal was last looked for
	followed following     // how well it served
	review   review
	standbys map[uint64]standby // by worker
	recurs   recurrence
	short    time.Duration // since when it has fewer workers than its minimum; 0: it has enough
	lacking  string        // unprepared, as the newest view without members reports it
	settling time.Duration // since when there are enough workers for the first view; 0: there are not
	noState  time.Duration // when the last worker with the job's state was lost; 0: a worker has it
	recorded time.Duration // when progress was last proposed
	finished time.Duration // when rank 0 reported the job as finished; 0: it has not
	progress uint64        // sum of its members' Status.Progress
	savingAt time.Duration // when saving started or last made progress
	known    []LedgerEntry // of epochs that the state does not have yet
	proven   uint32        // epochs that it has

	// Set by the scheduler.
	binding   Binding // of its candidates
	pending   int     // workers that are granted but not candidates yet
	yieldsTo  string  // a job that takes some of its workers; empty: none does
	startable bool    // another job could use its workers
	losing    bool    // only departing workers have its newest state
	guarded   bool    // they must stay until it is saved
	abandoned bool    // saving it for another job has stalled

	candidates []candidate // see collect
}

// remember keeps what is known of the newest epochs: a worker stops speaking of one before anybody may have recorded it.
func (jc *controller) remember(e LedgerEntry) {
	if e.Epoch < jc.proven {
		return
	}
	for i := range jc.known {
		if o := &jc.known[i]; o.Epoch == e.Epoch && o.From == e.From {
			if e.To > o.To {
				*o = e
			}
			return
		}
	}
	if len(jc.known) < 2*maxPages {
		jc.known = append(jc.known, e)
	}
}

// follow notices a change of the job's view, or with roster, of the cluster's workers.
func (jc *controller) follow(now time.Duration, s *State, j *Job, roster bool) {
	c := s.current(func(v *View) bool { return v.Job == j.ID })
	if c == nil {
		if c = (&Current{}); s.Level < ConcurrentLevel { // its first view replaces the only one
			c.View.Number = s.View.Number
		}
	}
	before := jc.v.Number
	jc.v, jc.cut, jc.proven = c.View, c.First != nil, j.JobLedger.Proven
	if roster || before != jc.v.Number {
		jc.release()
		for i := range jc.v.Members {
			p := jc.peers[jc.v.Members[i].Worker]
			if jc.ranks = append(jc.ranks, p); p != nil {
				p.view, p.has = jc, &jc.v.Members[i]
			}
		}
	}
	jc.reported = !slices.ContainsFunc(jc.ranks, func(p *peer) bool { return p == nil || !p.connected || !p.spoke })
	if before == jc.v.Number {
		return
	}
	jc.viewAt, jc.trouble, jc.formed, jc.asked = now, nil, j.Update, jc.c.Times.Beat(len(s.Workers))
	clear(jc.accused)
	if before != jc.followed.view {
		jc.followed = following{}
	}
	for _, p := range jc.ranks {
		if p == nil {
			continue
		}
		if p.slow, p.stuckTold, p.moved = 0, false, now; p.st.Job == j.ID {
			jc.formed = max(jc.formed, p.st.Update)
		} else {
			p.idleSince, p.idleTimes = 0, 0
		}
	}
}

// release forgets the members of the view.
func (jc *controller) release() {
	for _, p := range jc.ranks {
		if p != nil && p.view == jc {
			p.view = nil
		}
	}
	jc.ranks = jc.ranks[:0]
}

// member reports whether the peer is in the job's view.
func (jc *controller) member(p *peer) bool { return p.view == jc }

// record proposes progress: what every member has done that has the state, so that no single one's death takes it back.
func (jc *controller) record(now time.Duration, j *Job) []Command {
	update, validated := uint64(math.MaxUint64), uint32(math.MaxUint32)
	var slowest *peer
	for i := range jc.v.Members {
		p := jc.ranks[i]
		if p == nil || p.gone != "" {
			continue // it counts no more
		}
		if !p.connected || !p.spoke || p.st.Job != j.ID || !p.st.CaughtUp {
			if len(jc.v.Members[i].Shards) > 0 {
				return nil
			}
			continue
		}
		if p.st.Update < update {
			update, slowest = p.st.Update, p
		}
		validated = min(validated, p.st.Validated)
	}
	if slowest == nil || update < j.Update || update > j.Updates() || update == j.Update && (validated <= j.EpochsDone || validated > j.Plan.Epochs) && !jc.fills(&j.JobLedger, update) {
		return nil
	}
	recovered := jc.faultAt != 0 && update > jc.formed
	if due := jc.recorded + jc.c.Times.Progress; now < due && !recovered && update != j.Updates() && validated <= j.EpochsDone {
		jc.by(due)
		return nil
	}
	p := &Progress{Job: j.ID, View: jc.v.Number, Update: update, Validated: min(validated, j.Plan.Epochs)}
	if slowest.st.StepSeconds > 0 {
		p.ImagesPerSecond = float64(j.Plan.Batch) / slowest.st.StepSeconds
	}
	jc.known = slices.DeleteFunc(jc.known, func(e LedgerEntry) bool { return e.Epoch < j.JobLedger.Proven })
	for _, e := range jc.known {
		if e.To <= update && !slices.ContainsFunc(slowest.st.Ledger, func(o LedgerEntry) bool { return o.Epoch == e.Epoch && o.From == e.From }) {
			p.Ledger = append(p.Ledger, e)
		}
	}
	for _, e := range slowest.st.Ledger {
		if e.To <= update && e.Epoch >= j.JobLedger.Proven {
			p.Ledger = append(p.Ledger, e)
		}
	}
	slices.SortFunc(p.Ledger, func(x, y LedgerEntry) int { return cmp.Or(cmp.Compare(x.Epoch, y.Epoch), cmp.Compare(x.From, y.From)) })
	p.Ledger = p.Ledger[:min(len(p.Ledger), maxPages)]
	if j.JobLedger.check(j, p.Ledger) != nil {
		p.Ledger = nil // a worker that reports nonsense leaves a hole in the proof, and does not stop the others
	}
	if update > jc.formed {
		jc.again = 0
	}
	if recovered {
		p.RecoverSeconds = (now - jc.faultAt).Seconds()
		jc.faultAt = 0
	}
	jc.recorded = now
	return append([]Command{{Progress: p}}, jc.slowest(j, update)...)
}

// fills reports whether there are entries for completed updates that a job's ledger lacks.
func (jc *controller) fills(b *JobLedger, update uint64) bool {
	for _, e := range jc.known {
		if e.To <= update && b.lacks(e) {
			return true
		}
	}
	return false
}

// conclude ends the job if it has failed or is done.
func (jc *controller) conclude(now time.Duration, s *State, j *Job) []Command {
	if end := jc.failRecurring(now, j); end != nil {
		return end
	}
	for i, w := range s.Workers {
		p := jc.roll[i]
		if p.connected && p.st.Job == j.ID && p.st.Failure != "" {
			return []Command{{End: &End{Job: j.ID, State: JobFailed, Worker: w.ID, Reason: w.name() + ": " + p.st.Failure}}}
		}
	}
	if why := jc.diverged(j); why != "" {
		return []Command{{End: &End{Job: j.ID, State: JobFailed, Reason: why, Advice: "submit it without --mixed-devices, and check the memory of these GPUs"}}}
	}
	var p *peer
	first := uint64(0)
	if jc.computes() {
		first = jc.v.Members[0].Worker
		p = jc.ranks[0]
	}
	if p == nil || !p.connected || p.st.Job != j.ID || p.st.View != jc.v.Number || !p.st.Finished {
		jc.finished = 0
		return nil
	}
	if jc.finished == 0 {
		jc.finished = now
	}
	epochs, early := j.Plan.Epochs, "" // done when the job is
	if o := p.st.Outcome; o != nil && o.Epochs > 0 && o.Epochs < epochs {
		epochs, early = o.Epochs, fmt.Sprintf("; stopped after epoch %d of %d", o.Epochs, epochs)
	}
	unchecked := j.MixedDevices && slices.ContainsFunc(jc.ranks, func(o *peer) bool { return o != nil && o.st.CaughtUp && o.st.Replica.Update < p.st.Replica.Update })
	if wait := jc.finished + 5*jc.c.Times.FailAfter; now < wait && (unchecked || j.Update < j.steps()*uint64(epochs) || j.JobLedger.Proven < epochs) {
		jc.by(min(wait, now+jc.c.Times.Heartbeat))
		return nil // the others' last words are on their way
	}
	reason := "all epochs completed"
	if o := p.st.Outcome; o != nil {
		reason = fmt.Sprintf("best top-1 %.2f %%, top-5 %.2f %% in epoch %d", finite(o.BestTop1), finite(o.BestTop5), o.BestEpoch) + early
	}
	return []Command{{End: &End{Job: j.ID, State: JobDone, Worker: first, Outcome: clean(p.st.Outcome), Reason: reason}}}
}

// clean returns the outcome without non-finite values, which JSON cannot encode.
func clean(o *Outcome) *Outcome {
	if o == nil {
		return nil
	}
	c := *o
	c.BestTop1, c.BestTop5 = finite(c.BestTop1), finite(c.BestTop5)
	return &c
}

// diverged describes two members whose replicas differ at the same update, or returns "".
func (jc *controller) diverged(j *Job) string {
	if !j.MixedDevices {
		return ""
	}
	first := map[uint64]*peer{}
	for _, p := range jc.ranks {
		if p == nil || p.st.View != jc.v.Number || !p.holds(j) {
			continue
		}
		r := p.st.Replica
		if r.SHA256 == "" || r.Update < jc.formed || r.Update > p.st.Update { // it may be from before a rollback
			continue
		}
		if o := first[r.Update]; o != nil && o.st.Replica != r {
			return fmt.Sprintf("the replicas of %s and %s differ after update %d", o.w.name(), p.w.name(), r.Update)
		}
		first[r.Update] = p
	}
	return ""
}
