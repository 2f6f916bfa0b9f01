package membership

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// A worker with Capabilities.JobKey is dedicated: it trains only the job with that key, and is released when that job ends.
// With ThenShare, it first trains the jobs that have no dedicated workers. Other workers are shared by all jobs.

// How long a worker waits for a submission before it is released. Workers and their job are started concurrently.
const (
	dedicatedPatience = time.Hour       // the client may have to pack the dataset first
	sharedPatience    = 2 * time.Minute // with Dismiss, for a worker that joined after all jobs had ended; with ThenShare, for an unused one
)

// mayTrain reports whether the worker is shared, dedicated to j, or offered to j.
func (p *peer) mayTrain(j *Job) bool {
	return p.capabilities.JobKey == "" || p.capabilities.JobKey == j.Key || slices.Contains(p.offeredTo, j.ID)
}

// offerFinishedWorkers sets offeredTo for the workers with ThenShare.
func (l *Leader) offerFinishedWorkers(s *State) {
	hasOwnWorkers := map[string]bool{}
	for _, p := range l.peerList {
		if key := p.capabilities.JobKey; key != "" {
			hasOwnWorkers[key] = true
		}
	}

	for _, p := range l.peerList {
		if !p.capabilities.ThenShare {
			continue
		}
		isFinished := slices.ContainsFunc(s.Jobs, func(j *Job) bool { return j.Key == p.capabilities.JobKey && j.State.Ended() })
		p.offeredTo = p.offeredTo[:0]
		for _, j := range l.jobs {
			isMember := p.memberOf != nil && p.memberOf == l.controllers[j.ID]
			isShared := isFinished && !hasOwnWorkers[j.Key]
			if !isMember && !isShared {
				continue
			}
			p.offeredTo = append(p.offeredTo, j.ID)
			x := p.preparedFor(j)
			awaitsDataset := x != nil && x.Delay == DatasetPending
			if isMember || awaitsDataset {
				p.awaitsJobSince = 0
			}
		}
	}
}

// countExpectedWorkers returns the number of workers that a job is expected to get, or 0 if that is unknown.
func (l *Leader) countExpectedWorkers(j *Job) int {
	dedicated := 0
	shared := 0
	for _, p := range l.peerList {
		switch p.capabilities.JobKey {
		case "":
			shared = max(shared, p.capabilities.ExpectedWorkers)
		case j.Key:
			dedicated = max(dedicated, p.capabilities.ExpectedWorkers)
		}
	}
	return cmp.Or(dedicated, l.config.ExpectedWorkers, shared)
}

// isSurplus reports whether a worker outside any view is to be released. hasWork is true if any job has not ended.
func (l *Leader) isSurplus(now time.Duration, s *State, p *peer, hasWork bool) bool {
	dismiss := l.config.Dismiss && s.JobCount > 0 && !hasWork
	key := p.capabilities.JobKey
	servesAnyJob := key == "" || p.capabilities.ThenShare
	switch {
	case l.config.Embedded:
		return dismiss
	case !p.connected: // its key is unknown until it reconnects
		return false
	case servesAnyJob && l.awaitsGridAttack(now, s, hasWork):
		return false
	case key != "":
		if i := slices.IndexFunc(s.Jobs, func(j *Job) bool { return j.Key == key }); i >= 0 {
			isFinished := s.Jobs[i].State.Ended() && s.AttackWith(p.worker.ID) == nil
			if !isFinished {
				return false
			}
			return len(p.offeredTo) == 0 || l.hasWaited(now, p, sharedPatience)
		}
		return l.hasWaited(now, p, dedicatedPatience)
	case dismiss:
		sawJobEnd := slices.ContainsFunc(s.Jobs, func(j *Job) bool { return j.Ended >= p.worker.Joined })
		return sawJobEnd || l.hasWaited(now, p, sharedPatience)
	}
	return false
}

// GridKeyPrefix starts the keys of a grid's jobs.
const GridKeyPrefix = "grid/"

// emptyQueue is a period in which all jobs have ended.
type emptyQueue struct {
	since    time.Duration
	jobCount uint64 // State.JobCount, which distinguishes it from earlier periods
}

// awaitsGridAttack reports whether shared workers stay for a grid. Its client submits attacks one at a time after the
// training, so the queue is briefly empty before each.
func (l *Leader) awaitsGridAttack(now time.Duration, s *State, hasWork bool) bool {
	isAttacking := false
	for _, j := range slices.Backward(s.Jobs) {
		if j.Attack != nil {
			isAttacking = isAttacking || !j.State.Ended()
			continue
		}
		if !strings.HasPrefix(j.Key, GridKeyPrefix) {
			return false
		}
		if hasWork {
			return isAttacking
		}
		if l.emptyQueue.jobCount != s.JobCount {
			l.emptyQueue = emptyQueue{since: now, jobCount: s.JobCount}
		}
		return now < l.emptyQueue.since+sharedPatience
	}
	return false
}

// hasWaited reports whether the worker has waited for a submission for the given time, counted from the first call.
func (l *Leader) hasWaited(now time.Duration, p *peer, patience time.Duration) bool {
	p.awaitsJobSince = cmp.Or(p.awaitsJobSince, max(now, 1))
	return now >= p.awaitsJobSince+patience
}
