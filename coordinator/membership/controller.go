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
	view    uint64
	viewAt  time.Duration // when this leader first saw it
	asked   time.Duration // Times.Beat, as members are told with it
	formed  uint64        // the newest update that anybody had when it was made
	ranks   []*peer       // of its members, in their order; nil: it is not in any more
	trouble *trouble
	accused map[uint64][]uint64 // suspect -> who says so

	faultAt  time.Duration // when the fault was noticed after which there was no update yet; 0: none, or another leader knows
	again    int           // views in a row made because of faults without an update in between
	looked   uint64        // update at which speeds were looked at last
	dealt    time.Duration // when a better deal was last looked for
	followed following     // how well it served
	review   review
	recurs   recurrence
	short    time.Duration // since when it has fewer workers than its minimum; 0: it has enough
	settling time.Duration // since when there are enough workers for the first view; 0: there are not
	noState  time.Duration // since when nobody has the job's state; 0: somebody has
	recorded time.Duration // when progress was last proposed
	finished time.Duration // since when rank 0 says that the job is finished; 0: it does not
	known    []LedgerEntry // of epochs that the state does not have yet
	proven   uint32        // epochs that it has

	startable  bool        // another job could use its workers
	candidates []candidate // see collect
}

// trouble is the first fault that was reported of the view in force.
type trouble struct {
	at   time.Duration
	by   uint64
	what Fault

	counted bool // among the suspect's
}

// blame takes in a fault; true if it is news.
func (jc *controller) blame(now time.Duration, by uint64, f Fault) bool {
	for _, b := range jc.accused[f.Suspect] {
		if b == by {
			return false
		}
	}
	jc.accused[f.Suspect] = append(jc.accused[f.Suspect], by)
	if jc.trouble != nil {
		return false
	}
	jc.trouble = &trouble{at: now, by: by, what: f}
	return true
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

// member says whether the peer is in the view in force.
func (jc *controller) member(p *peer) bool { return p.in == jc.view && jc.view != 0 }

// record proposes progress: what every member has done that has the state, so that no single one's death takes it back.
func (jc *controller) record(now time.Duration, s *State) []Command {
	j := s.Running()
	if j == nil || s.View.Job != j.ID || len(s.View.Members) == 0 {
		return nil
	}
	update, validated := uint64(math.MaxUint64), uint32(math.MaxUint32)
	var slowest *peer
	for i := range s.View.Members {
		p := jc.ranks[i]
		if p == nil || p.gone != "" {
			continue // it counts no more
		}
		if !p.connected || !p.spoke || p.st.Job != j.ID || !p.st.CaughtUp {
			if len(s.View.Members[i].Shards) > 0 {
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
	p := &Progress{Job: j.ID, View: s.View.Number, Update: update, Validated: min(validated, j.Plan.Epochs)}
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
	return append([]Command{{Progress: p}}, jc.slowest(s, j, update)...)
}

// fills says whether something is known of the updates done that a job's ledger lacks.
func (jc *controller) fills(b *JobLedger, update uint64) bool {
	for _, e := range jc.known {
		if e.To <= update && b.lacks(e) {
			return true
		}
	}
	return false
}

// unsaved reports whether only departing workers have the state, and it is not saved yet.
func (jc *controller) unsaved(s *State) bool {
	j := s.Running()
	if j == nil {
		return false
	}
	for _, p := range jc.roll {
		if p.st.Leaving {
			jc.collect(s, j, nil)
			return jc.holders().unsaved(j)
		}
	}
	return false
}

// allThere says whether every member of the view in force has just been heard.
func (jc *controller) allThere(now time.Duration) bool {
	for _, p := range jc.ranks {
		if p == nil || !p.connected || now-p.heard > 3*jc.beat {
			return false
		}
	}
	return true
}

// patience is how long a member's progress may stand still before that is told; twice that, and it is removed if others wait.
// 0: it may for ever, as it waits itself.
func (jc *controller) patience(p *peer) time.Duration {
	t := jc.c.Times.StuckAfter
	switch {
	case !jc.member(p) || !p.spoke:
		return 0
	case p.st.View != jc.view || p.st.Phase == Computing || p.st.Phase == Validating:
		return t
	case p.st.Phase == Reducing || p.st.Phase == Ready || p.st.Phase == Paused:
		return 0
	}
	return 2 * t // reading, copying or saving may take long in one piece
}

// awaited says whether another member waits for the worker.
func (jc *controller) awaited(worker uint64) bool {
	for _, p := range jc.ranks {
		if p != nil && p.w.ID != worker && p.st.View == jc.view && (p.st.Phase == Reducing || p.st.Phase == Forming) {
			return true
		}
	}
	return false
}

// broken says whether a fault was reported long enough ago: the view must be made again, although all are alive.
func (jc *controller) broken(now time.Duration, s *State) bool {
	t := jc.trouble
	if t == nil {
		return false
	}
	// A view that breaks again and again without an update in between is made again ever more slowly.
	due := t.at + min(jc.c.Times.FaultWait<<min(jc.again, 10), jc.c.Times.FailAfter)
	if now < due {
		jc.by(due)
		return false
	}
	// Whoever is suspected and has not spoken since may be dead: that is decided first, and soon.
	if p := jc.peers[t.what.Suspect]; p != nil && jc.member(p) && p.connected && p.heard <= t.at {
		jc.by(p.heard + 3*jc.beat + 1)
		return false
	}
	return true
}

// suspect counts an accusation of those whom most others took for the cause of the trouble, once.
func (jc *controller) suspect(now time.Duration) {
	jc.trouble.counted = true
	most := 0
	for id, by := range jc.accused {
		if id != 0 {
			most = max(most, len(by))
		}
	}
	for id, by := range jc.accused {
		if id != 0 && len(by) == most { // where two accuse each other, both count until one of them is gone
			jc.suspects[id] = append(jc.recent(now, jc.suspects[id]), now)
		}
	}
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
	var p *peer
	first := uint64(0)
	if jc.members(&s.View, j) {
		first = s.View.Members[0].Worker
		p = jc.ranks[0]
	}
	if p == nil || !p.connected || p.st.Job != j.ID || p.st.View != jc.view || !p.st.Finished {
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
	if wait := jc.finished + 5*jc.c.Times.FailAfter; now < wait && (j.Update < j.steps()*uint64(epochs) || j.JobLedger.Proven < epochs) {
		jc.by(min(wait, now+jc.c.Times.Heartbeat))
		return nil // the others' last words are on their way
	}
	reason := "all epochs completed"
	if o := p.st.Outcome; o != nil {
		reason = fmt.Sprintf("best top-1 %.2f %%, top-5 %.2f %% in epoch %d", finite(o.BestTop1), finite(o.BestTop5), o.BestEpoch) + early
	}
	return []Command{{End: &End{Job: j.ID, State: JobDone, Worker: first, Outcome: clean(p.st.Outcome), Reason: reason}}}
}

// clean is an outcome that JSON can say.
func clean(o *Outcome) *Outcome {
	if o == nil {
		return nil
	}
	c := *o
	c.BestTop1, c.BestTop5 = finite(c.BestTop1), finite(c.BestTop5)
	return &c
}
