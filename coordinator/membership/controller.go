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
	*liveness // the leader's configuration and peers, shared by all controllers
	job       string

	// State of the job's current view.
	view            View
	memberLost      bool                // the log records that a member was lost
	allReported     bool                // every member is connected and has sent a status to this leader
	viewAt          time.Duration       // when this leader first saw the view
	viewHeartbeat   time.Duration       // the heartbeat interval that was sent to the members
	viewStartUpdate uint64              // the newest update that any member had when the view was created
	ranks           []*peer             // the members by rank; nil for one that has left the cluster
	fault           *faultReport        // the first reported fault, or nil
	accusers        map[uint64][]uint64 // by blamed worker: the workers that blamed it for a fault

	// Fault handling.
	faultAt      time.Duration // detection time of a fault that no update has followed yet; 0: none, or under another leader
	retries      int           // consecutive views created for ring faults without an update in between
	lostAttempts lostAttempts  // how often the job lost its workers at the current step
	stateLostAt  time.Duration // when the last worker with the training state was lost; 0: a worker has it

	// Load balancing.
	speedCheckUpdate   uint64           // update of the last check for stragglers
	rebalanceCheckedAt time.Duration    // when a better shard assignment was last searched for
	rebalance          rebalanceTracker // whether moving shards has shortened the steps
	dataWait           dataWaitTracker
	review             standbyReview      // timing of the checks whether the job is faster without some workers
	standbys           map[uint64]standby // by worker
	resharder          resharder

	// Waiting for workers.
	belowMinSince      time.Duration // when the job fell below its minimum number of workers; 0: it has enough
	datasetWaitText    string        // in the newest view without members: which worker lacks the dataset, and why
	awaitingJoinsSince time.Duration // when there were first enough workers for the first view; 0: there are not

	// Progress.
	recordedAt     time.Duration // when Progress was last proposed
	finishedAt     time.Duration // when rank 0 reported the job as finished; 0: it has not
	results        resultChecks  // of its files, once it has finished
	progressSum    uint64        // sum of the members' work counters, which grows while a save advances
	savingAt       time.Duration // when saving started or last made progress
	pendingLedger  []LedgerEntry // reported entries of epochs that are not verified yet
	verifiedEpochs uint32        // number of the first epoch that is not verified

	// Set by the scheduler.
	binding        Binding // the arithmetic and libraries of its candidates
	pending        int     // workers that are allocated to it but not candidates yet
	preemptedBy    string  // ID of a job that takes some of its workers; empty: none
	blocksOtherJob bool    // another job could run with its workers
	stateAtRisk    bool    // only departing workers have its newest state
	holdForSave    bool    // those workers must stay until the state is saved
	saveAbandoned  bool    // the save for a preempting job has stalled

	candidates []candidate // current members by rank, then other workers by ID
}

// bufferLedgerEntry keeps a reported entry until its epoch is verified, because a worker may stop
// reporting an epoch before it has been committed.
func (jc *controller) bufferLedgerEntry(e LedgerEntry) {
	if e.Epoch < jc.verifiedEpochs {
		return
	}
	for i := range jc.pendingLedger {
		if o := &jc.pendingLedger[i]; o.Epoch == e.Epoch && o.From == e.From {
			if e.To > o.To {
				*o = e
			}
			return
		}
	}
	if len(jc.pendingLedger) < 2*maxLedgerEpochs {
		jc.pendingLedger = append(jc.pendingLedger, e)
	}
}

// syncView updates the controller after a change of the job's view or, if workersChanged is set, of
// the cluster's workers.
func (jc *controller) syncView(now time.Duration, s *State, j *Job, workersChanged bool) {
	c := s.findView(func(v *View) bool { return v.Job == j.ID })
	if c == nil {
		c = &Current{}
	}

	previous := jc.view.Number
	jc.view = c.View
	jc.memberLost = c.Failure != nil
	jc.verifiedEpochs = j.JobLedger.Verified
	if workersChanged || previous != jc.view.Number {
		jc.releaseMembers()
		for i := range jc.view.Members {
			p := jc.peers[jc.view.Members[i].Worker]
			jc.ranks = append(jc.ranks, p)
			if p != nil {
				p.memberOf = jc
				p.member = &jc.view.Members[i]
			}
		}
	}
	jc.allReported = !slices.ContainsFunc(jc.ranks, func(p *peer) bool { return p == nil || !p.connected || !p.hasStatus })
	if previous == jc.view.Number {
		return
	}

	jc.viewAt = now
	jc.fault = nil
	jc.viewStartUpdate = j.Update
	jc.viewHeartbeat = jc.config.Timeouts.HeartbeatInterval(len(s.Workers))
	clear(jc.accusers)
	if previous != jc.rebalance.view {
		jc.rebalance = rebalanceTracker{}
	}
	for _, p := range jc.ranks {
		if p == nil {
			continue
		}
		p.slowChecks = 0
		p.stuckLogged = false
		p.lastProgress = now
		if p.status.Job == j.ID {
			jc.viewStartUpdate = max(jc.viewStartUpdate, p.status.Update)
		} else {
			p.shardlessSince = 0
			p.shardlessCount = 0
		}
	}
}

// releaseMembers detaches the members of the view from the controller.
func (jc *controller) releaseMembers() {
	for _, p := range jc.ranks {
		if p != nil && p.memberOf == jc {
			p.memberOf = nil
		}
	}
	jc.ranks = jc.ranks[:0]
}

// isMember reports whether the peer is in the job's view.
func (jc *controller) isMember(p *peer) bool { return p.memberOf == jc }

// proposeProgress returns the command that commits the updates that every member with the training
// state has applied, so that no single failure can undo them, followed by warnings about
// stragglers. It returns nil if there is nothing new, or if the last such command is too recent.
func (jc *controller) proposeProgress(now time.Duration, j *Job) []Command {
	update := uint64(math.MaxUint64)
	validated := uint32(math.MaxUint32)
	var slowest *peer
	for i := range jc.view.Members {
		p := jc.ranks[i]
		if p == nil || p.disconnectReason != "" {
			continue // a lost member does not hold back the others
		}
		if !p.connected || !p.hasStatus || !p.isCaughtUp(j) {
			if len(jc.view.Members[i].Shards) > 0 {
				return nil
			}
			continue
		}
		if p.status.Update < update {
			update = p.status.Update
			slowest = p
		}
		validated = min(validated, p.status.Validated)
	}
	if slowest == nil || update < j.Update || update > j.Updates() {
		return nil
	}

	completesEpoch := validated > j.EpochsDone && validated <= j.Plan.Epochs
	if update == j.Update && !completesEpoch && !jc.hasNewLedgerEntries(&j.JobLedger, update) {
		return nil
	}
	recovered := jc.faultAt != 0 && update > jc.viewStartUpdate
	urgent := recovered || update == j.Updates() || validated > j.EpochsDone
	if due := jc.recordedAt + jc.config.Timeouts.Progress; now < due && !urgent {
		jc.scheduleWakeup(due)
		return nil
	}

	p := &Progress{Job: j.ID, View: jc.view.Number, Update: update, Validated: min(validated, j.Plan.Epochs)}
	if slowest.status.StepSeconds > 0 {
		p.ImagesPerSecond = float64(j.Plan.Batch) / slowest.status.StepSeconds
	}
	jc.pendingLedger = slices.DeleteFunc(jc.pendingLedger, func(e LedgerEntry) bool { return e.Epoch < j.JobLedger.Verified })
	for _, e := range jc.pendingLedger {
		sameStart := func(o LedgerEntry) bool { return o.Epoch == e.Epoch && o.From == e.From }
		if e.To <= update && !slices.ContainsFunc(slowest.status.Ledger, sameStart) {
			p.Ledger = append(p.Ledger, e)
		}
	}
	for _, e := range slowest.status.Ledger {
		if e.To <= update && e.Epoch >= j.JobLedger.Verified {
			p.Ledger = append(p.Ledger, e)
		}
	}
	slices.SortFunc(p.Ledger, func(x, y LedgerEntry) int { return cmp.Or(cmp.Compare(x.Epoch, y.Epoch), cmp.Compare(x.From, y.From)) })
	p.Ledger = p.Ledger[:min(len(p.Ledger), maxLedgerEpochs)]
	if j.JobLedger.validate(j, p.Ledger) != nil {
		p.Ledger = nil // an invalid report leaves a gap in the ledger, but does not stop training
	}

	if update > jc.viewStartUpdate {
		jc.retries = 0
	}
	if recovered {
		p.RecoverSeconds = (now - jc.faultAt).Seconds()
		jc.faultAt = 0
	}
	jc.recordedAt = now
	return append([]Command{{Progress: p}}, jc.reportStragglers(j, update)...)
}

// hasNewLedgerEntries reports whether a buffered entry up to update is missing from the ledger.
func (jc *controller) hasNewLedgerEntries(ledger *JobLedger, update uint64) bool {
	for _, e := range jc.pendingLedger {
		if e.To <= update && ledger.wouldAdd(e) {
			return true
		}
	}
	return false
}

// proposeEnd returns the command that ends the job if it is done or has failed, or nil. It fails if
// one step keeps crashing its workers, a worker reports a fatal error, or the replicas differ.
func (jc *controller) proposeEnd(now time.Duration, s *State, j *Job) []Command {
	if end := jc.failIfRecurring(now, j); end != nil {
		return end
	}
	if end := jc.failIfResultsLost(); end != nil {
		return end
	}
	for i, w := range s.Workers {
		p := jc.peerList[i]
		if p.connected && p.status.Job == j.ID && p.status.Failure != "" {
			return []Command{{End: &End{Job: j.ID, State: JobFailed, Worker: w.ID, Reason: w.displayName() + ": " + p.status.Failure}}}
		}
	}
	if reason := jc.describeDivergence(j); reason != "" {
		advice := "submit it without --mixed-devices, and check the memory of these GPUs"
		return []Command{{End: &End{Job: j.ID, State: JobFailed, Reason: reason, Advice: advice}}}
	}

	if !jc.hasRankZeroFinished(j) {
		jc.finishedAt = 0
		return nil
	}
	if jc.finishedAt == 0 {
		jc.finishedAt = now
	}

	final := &jc.ranks[0].status
	epochs := j.Plan.Epochs
	earlyStop := ""
	if o := final.Outcome; o != nil && o.Epochs > 0 && o.Epochs < epochs {
		earlyStop = fmt.Sprintf("; stopped after epoch %d of %d", o.Epochs, epochs)
		epochs = o.Epochs
	}
	// Wait a limited time for the final statuses of the other members.
	replicaPending := j.MixedDevices && slices.ContainsFunc(jc.ranks, func(p *peer) bool {
		return p != nil && p.status.CaughtUp && p.status.Replica.Update < final.Replica.Update
	})
	progressPending := j.Update < j.updatesPerEpoch()*uint64(epochs) || j.JobLedger.Verified < epochs
	awaitsReports := replicaPending || progressPending
	if deadline := jc.finishedAt + 5*jc.config.Timeouts.FailAfter; now < deadline && awaitsReports {
		jc.scheduleWakeup(min(deadline, now+jc.config.Timeouts.Heartbeat))
		return nil
	}
	if !jc.areResultsStored(final.Outcome) {
		return nil
	}

	reason := "all epochs completed"
	outcome := sanitizeOutcome(final.Outcome)
	if outcome != nil {
		reason = j.describeBest(outcome) + earlyStop
		if jc.results.findings.IsBestLost {
			outcome.Checkpoint = ""
		}
	}
	for _, warning := range jc.results.findings.Warnings {
		reason += "; " + warning
	}
	return []Command{{End: &End{
		Job: j.ID, State: JobDone, Worker: jc.view.Members[0].Worker, Outcome: outcome, Reason: reason, Uncopied: jc.results.findings.Uncopied,
	}}}
}

// hasRankZeroFinished reports whether rank 0 of the current view is connected and has reported the job as finished.
func (jc *controller) hasRankZeroFinished(j *Job) bool {
	if !jc.hasMembers() {
		return false
	}
	p := jc.ranks[0]
	if p == nil || !p.connected {
		return false
	}
	return p.status.Job == j.ID && p.status.View == jc.view.Number && p.status.Finished
}

// sanitizeOutcome returns the outcome without non-finite values, which JSON cannot encode.
func sanitizeOutcome(o *Outcome) *Outcome {
	if o == nil {
		return nil
	}
	c := *o
	c.BestTop1 = finiteOrZero(c.BestTop1)
	c.BestTop5 = finiteOrZero(c.BestTop5)
	return &c
}

// describeDivergence describes two members whose training states have different checksums at the
// same update, or returns "". Only jobs that mix GPU models are checked.
func (jc *controller) describeDivergence(j *Job) string {
	if !j.MixedDevices {
		return ""
	}
	byUpdate := map[uint64]*peer{}
	for _, p := range jc.ranks {
		if p == nil || p.status.View != jc.view.Number || !p.hasState(j) {
			continue
		}
		r := p.status.Replica
		if r.SHA256 == "" || r.Update < jc.viewStartUpdate || r.Update > p.status.Update { // it may be from before a rollback
			continue
		}
		if o := byUpdate[r.Update]; o != nil && o.status.Replica != r {
			return fmt.Sprintf("the replicas of %s and %s differ after update %d", o.worker.displayName(), p.worker.displayName(), r.Update)
		}
		byUpdate[r.Update] = p
	}
	return ""
}
