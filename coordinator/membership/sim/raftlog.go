package sim

import (
	"time"

	"mp/coordinator/membership"
)

// proposal is a batch of commands that is being replicated.
type proposal struct {
	number   uint64 // by which events refer to it; 0: not registered yet
	term     uint32 // of the leader that proposed it; 0: a client did, and retries until it is committed
	commands []membership.Command
	hellos   []pendingHello // by command: the worker's request that caused a Join
	done     bool           // it was committed, or its leader crashed
}

// electLeader starts a new leader with the complete log.
func (w *world) electLeader() {
	if w.leader != nil {
		return
	}
	for _, p := range w.pending { // first apply the old leader's surviving entries
		w.apply(p)
	}
	w.pending = nil
	w.term++
	w.result.Leaders++
	config := membership.LeaderConfig{Timeouts: w.timeouts, MinWorkers: 1, StandbyAfter: 200 * time.Millisecond}
	w.leader = &leaderLoop{
		term: w.term, decider: membership.NewLeader(config, w.state, time.Duration(w.now)),
		sessions: map[uint64]*session{}, byConn: map[uint64]*session{},
	}
	w.leader.due = true
	w.runLeader()
}

// crashLeader kills the leader. A random prefix of its uncommitted entries has reached the
// followers and survives.
func (w *world) crashLeader() {
	leader := w.leader
	if leader == nil {
		return
	}
	w.leader = nil

	total := 0
	for _, p := range w.pending {
		total += len(p.commands)
	}
	survive := w.rng.intN(total + 1) // the log has no gaps
	if w.rng.chance(40) {
		survive = total
	}

	var kept []*proposal
	for _, p := range w.pending {
		p.done = true // ignore its eventCommit; the surviving entries are applied at the election
		n := min(survive, len(p.commands))
		survive -= n
		if n > 0 {
			kept = append(kept, &proposal{commands: p.commands[:n]})
		}
		if p.term == 0 { // the client gets no reply, and retries
			retry := *p
			retry.number = 0
			retry.done = false
			w.retryLater(&retry)
		}
	}
	w.pending = kept
	w.commitAt = w.now

	silent := w.rng.chance(20) // connections are not reset, so the workers time out
	for _, wk := range w.workers {
		if wk.conn != 0 {
			wait := w.rng.millisBetween(0, 10)
			if silent {
				wait = int64(w.config.FailAfter) + w.rng.millisBetween(0, 100)
			}
			w.schedule(wait, event{kind: eventConnectionLost, slot: wk.slot, arg: wk.conn})
		}
	}
	f := w.config.FailAfter.Milliseconds()
	w.schedule(w.rng.millisBetween(f/2, f+f/2), event{kind: eventElected})
}

// inflateProgress implements eagerCommit, a deliberate bug that the checks must detect: it commits
// the fastest member's update instead of the slowest's.
func (w *world) inflateProgress(commands []membership.Command) {
	for _, c := range commands {
		if p := c.Progress; p != nil {
			for _, wk := range w.workers {
				inView := wk.job == p.Job && wk.view.Number == p.View
				if wk.alive && wk.hasState && inView {
					p.Update = max(p.Update, wk.state.update)
				}
			}
		}
	}
}

// proposeAsClient proposes commands like a client, which retries until they are committed.
func (w *world) proposeAsClient(commands ...membership.Command) {
	w.propose(&proposal{commands: commands})
}

// propose schedules the commit of a proposal, or its retry if there is no responsive leader.
func (w *world) propose(p *proposal) {
	if w.leader == nil || w.now < w.leader.frozenUntil {
		w.retryLater(p)
		return
	}
	w.registerProposal(p)
	d := w.rng.millisBetween(1, 12)
	if w.now < w.slowDiskUntil {
		d += w.rng.millisBetween(100, 700)
	}
	w.commitAt = max(w.now+d, w.commitAt)
	w.pending = append(w.pending, p)
	w.events.push(event{at: w.commitAt, kind: eventCommit, arg: p.number})
}

// registerProposal gives a proposal the number by which events refer to it.
func (w *world) registerProposal(p *proposal) {
	if p.number == 0 {
		w.proposals = append(w.proposals, p)
		p.number = uint64(len(w.proposals))
	}
}

// retryLater proposes p again after 100 ms.
func (w *world) retryLater(p *proposal) {
	w.registerProposal(p)
	w.schedule(100*ms, event{kind: eventClient, arg: p.number})
}

// commit applies a proposal, answers the workers that it admits or removes, sends the new views and
// runs the leader again.
func (w *world) commit(p *proposal) {
	if p.done {
		return
	}
	p.done = true
	for i, q := range w.pending {
		if q == p {
			w.pending = append(w.pending[:i], w.pending[i+1:]...)
			break
		}
	}
	results := w.apply(p)
	leader := w.leader
	if leader == nil {
		return
	}
	if p.term == leader.term {
		leader.busy = false
		for i, c := range p.commands {
			if i < len(p.hellos) && p.hellos[i].conn != 0 {
				w.finishJoin(p.hellos[i], results[i])
			} else if c.Leave != nil && results[i].Err == nil {
				w.closeSession(c.Leave.Worker, results[i].Refusal)
			}
		}
	}
	leader.due = true
	w.broadcastViews()
	if w.now >= leader.frozenUntil {
		w.runLeader()
	}
}

// apply applies a proposal's commands to the replicated state and checks the invariants.
func (w *world) apply(p *proposal) []membership.Result {
	out := make([]membership.Result, len(p.commands))
	for i, c := range p.commands {
		w.index++
		if w.config.Replay { // record the log, to apply it to a second State at the end
			w.log = append(w.log, logEntry{w.index, c})
		}
		out[i] = w.state.Apply(w.index, c)
		w.afterApply(&c, &out[i])
	}
	return out
}
