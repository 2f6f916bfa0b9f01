package sim

import (
	"cmp"
	"time"

	"mp/coordinator/membership"
)

// leaderLoop simulates one term of a leader, like the loop of the same name in package coordinator.
type leaderLoop struct {
	term        uint32
	decider     *membership.Leader // the code under test
	frozenUntil int64              // time until which the process is stopped
	busy        bool               // a proposal is in flight
	due         bool               // Decide must be called
	timerAt     int64              // time of the pending eventDecide; 0: none
	hellos      []pendingHello

	sessions map[uint64]*session // by worker ID
	byConn   map[uint64]*session // by connection number
}

// pendingHello is a worker's request to join that the leader has not answered yet.
type pendingHello struct {
	conn  uint64
	slot  int16 // index in world.workers
	hello membership.Hello
}

// session is the connection of an admitted worker.
type session struct {
	conn     uint64
	slot     int16 // index in world.workers
	worker   uint64
	id       uint64           // session ID from Leader.Connected
	sentView *membership.View // the last view that was sent
}

// message is the payload of an event. Only the fields of one kind of message are set.
type message struct {
	conn    uint64
	hello   membership.Hello
	status  membership.Status
	welcome uint64 // the ID of an admitted worker
	view    *membership.View
	refusal membership.RefusalKind // why the session ends
	sum     sum                    // an all-reduce's result

	assignments bool // the message carries the next two fields, even if they are empty
	needs       []membership.Need
	switchTo    string // the arithmetic to restart with
}

// storeMessage stores a message in the pool and returns its index, for event.arg.
func (w *world) storeMessage(m message) uint64 {
	if n := len(w.freeMessages); n > 0 {
		x := w.freeMessages[n-1]
		w.freeMessages = w.freeMessages[:n-1]
		w.messages[x] = m
		return x
	}
	w.messages = append(w.messages, m)
	return uint64(len(w.messages) - 1)
}

// takeMessage removes a message from the pool and returns it.
func (w *world) takeMessage(x uint64) message {
	m := w.messages[x]
	w.freeMessage(x)
	return m
}

func (w *world) freeMessage(x uint64) {
	w.messages[x] = message{}
	w.freeMessages = append(w.freeMessages, x)
}

// networkDelay returns a random network latency.
func (w *world) networkDelay() int64 {
	d := w.rng.millisBetween(0, 2)
	if w.now < w.disorderUntil && w.rng.chance(20) {
		d += w.rng.millisBetween(0, 400)
	}
	return d
}

// handleLeaderEvent delivers an event to the leader. It is dropped if there is no leader, and
// postponed while the leader is frozen.
func (w *world) handleLeaderEvent(e event) {
	leader := w.leader
	if leader == nil {
		if e.kind == eventHello || e.kind == eventStatus {
			w.freeMessage(e.arg)
		}
		return
	}
	if w.now < leader.frozenUntil {
		e.at = leader.frozenUntil
		w.events.push(e)
		return
	}

	now := time.Duration(w.now)
	switch e.kind {
	case eventHello:
		m := w.takeMessage(e.arg)
		leader.hellos = append(leader.hellos, pendingHello{m.conn, e.slot, m.hello})
		leader.due = true
	case eventStatus:
		m := &w.messages[e.arg]
		if s := leader.byConn[m.conn]; s != nil && s.worker != 0 {
			if w.config.mutation == noDetection {
				m.status.Fault = nil
			}
			if leader.decider.HandleHeartbeat(now, s.worker, m.status) {
				leader.due = true
			}
			if m.status.View < s.sentView.Number && w.rng.chance(30) {
				w.sendToWorker(s, message{view: s.sentView}) // it may have been lost
			}
			w.sendAssignments(s)
		}
		w.freeMessage(e.arg)
	case eventReset: // connection e.arg has ended
		if w.config.mutation == noDetection {
			return
		}
		if s := leader.byConn[e.arg]; s != nil {
			delete(leader.byConn, e.arg)
			if leader.sessions[s.worker] == s {
				delete(leader.sessions, s.worker)
			}
			leader.decider.Disconnected(now, s.worker, s.id, "connection reset")
			leader.due = true
		} else {
			for i := range leader.hellos {
				if leader.hellos[i].conn == e.arg {
					leader.hellos = append(leader.hellos[:i], leader.hellos[i+1:]...)
					break
				}
			}
		}
	case eventDecide:
		// The timer's token is the term of the leader that set it. Ignore an earlier leader's timer,
		// and one that is earlier than the pending one.
		if e.token != leader.term || e.at < leader.timerAt {
			return
		}
		leader.timerAt = 0
		leader.due = true
	}
	w.runLeader()
}

// runLeader admits waiting workers or calls Decide, if that is due and no proposal is in flight,
// and proposes the resulting commands. It then arms the leader's timer.
func (w *world) runLeader() {
	leader := w.leader
	now := time.Duration(w.now)
	if leader.due && !leader.busy {
		leader.due = false
		p := &proposal{term: leader.term}
		for _, h := range leader.hellos {
			a := leader.decider.Admit(now, w.state, h.hello)
			switch {
			case a.Refusal != nil:
				w.sendToWorker(&session{conn: h.conn, slot: h.slot}, message{refusal: a.Refusal.Kind})
			case a.Resume != 0: // the ID of an existing worker that reconnects
				w.openSession(h, a.Resume)
			}
			for i, c := range a.Commands {
				joiner := pendingHello{}
				if i == len(a.Commands)-1 {
					joiner = h
				}
				p.commands = append(p.commands, c)
				p.hellos = append(p.hellos, joiner)
			}
		}
		leader.hellos = leader.hellos[:0]
		if len(p.commands) == 0 {
			p.commands = leader.decider.Decide(now, w.state)
			w.checkRollBacks(p.commands)
			if w.config.mutation == eagerCommit { // the bug of committing the fastest member's update
				w.inflateProgress(p.commands)
			}
		}
		if len(p.commands) > 0 {
			leader.busy = true
			w.propose(p)
		}
	}

	next := int64(leader.decider.NextDeadline())
	needsTimer := leader.timerAt == 0 || next < leader.timerAt
	if !leader.busy && needsTimer {
		leader.timerAt = max(next, w.now+ms)
		w.events.push(event{at: leader.timerAt, kind: eventDecide, token: leader.term})
	}
}

// finishJoin welcomes or rejects a worker according to the result of its Join.
func (w *world) finishJoin(h pendingHello, r membership.Result) {
	switch {
	case r.Refusal != nil:
		w.sendToWorker(&session{conn: h.conn, slot: h.slot}, message{refusal: r.Refusal.Kind})
	case r.Err == nil:
		w.openSession(h, r.Worker)
	}
}

// openSession starts an admitted worker's session, and sends it its ID and its view.
func (w *world) openSession(h pendingHello, worker uint64) {
	leader := w.leader
	if old := leader.sessions[worker]; old != nil {
		delete(leader.byConn, old.conn)
		w.schedule(w.networkDelay(), event{kind: eventConnectionLost, slot: old.slot, arg: old.conn}) // close the older session
	}
	s := &session{conn: h.conn, slot: h.slot, worker: worker, sentView: &membership.View{}}
	s.id = leader.decider.Connected(time.Duration(w.now), worker)
	if c := w.hardwareOf(w.workers[h.slot]); !c.passive {
		// Prepares means that the worker replies to needs. TestVector is normally the hash of a fixed
		// computation, in which a job's workers must agree; the arithmetic's name stands in for it.
		leader.decider.SetCapabilities(worker, membership.Capabilities{Prepares: true, Arithmetics: c.arithmetics, TestVector: h.hello.Arithmetic})
	}
	leader.sessions[worker] = s
	leader.byConn[h.conn] = s
	leader.due = true
	w.sendToWorker(s, message{welcome: worker})
	if wk := w.workers[h.slot]; wk.conn != h.conn { // it has disconnected meanwhile
		w.schedule(w.networkDelay(), event{kind: eventReset, arg: h.conn})
		return
	}
	w.sendView(s)
}

// closeSession sends a removed worker the refusal that ends its session; nil means that it is
// fenced: it must join again as a new worker.
func (w *world) closeSession(worker uint64, refusal *membership.Refusal) {
	leader := w.leader
	if s := leader.sessions[worker]; s != nil {
		delete(leader.sessions, worker)
		delete(leader.byConn, s.conn)
		kind := membership.RefuseFenced
		if refusal != nil {
			kind = refusal.Kind
		}
		w.sendToWorker(s, message{refusal: kind})
	}
}

// sendView sends a worker its view, unless it has been sent.
func (w *world) sendView(s *session) {
	if v := cmp.Or(w.state.ViewWith(s.worker), w.state.LatestView(s.sentView.Job)); v.Number != s.sentView.Number {
		s.sentView = new(*v)
		w.sendToWorker(s, message{view: s.sentView})
	}
}

// broadcastViews sends every worker its current view, and closes the sessions of removed workers.
func (w *world) broadcastViews() {
	leader := w.leader
	for _, wk := range w.workers { // not the session map, whose order is random
		s := leader.byConn[wk.conn]
		if s == nil || s.worker == 0 {
			continue
		}
		if w.state.Worker(s.worker) == nil {
			w.closeSession(s.worker, nil)
			continue
		}
		w.sendView(s)
	}
}

// sendToWorker sends a message over the unreliable network. There is no retransmission: the leader
// replies again to the next Hello or Status.
func (w *world) sendToWorker(s *session, m message) {
	wk := w.workers[s.slot]
	if m.refusal != "" { // the connection is closed after it
		w.schedule(5*ms+w.networkDelay(), event{kind: eventConnectionLost, slot: s.slot, arg: s.conn})
	}
	if w.dropsMessage(wk) {
		return
	}
	m.conn = s.conn
	w.schedule(w.networkDelay(), event{kind: eventMessage, slot: s.slot, arg: w.storeMessage(m)})
	if w.now < w.disorderUntil && w.rng.chance(15) {
		w.schedule(w.networkDelay(), event{kind: eventMessage, slot: s.slot, arg: w.storeMessage(m)})
	}
}

// dropsMessage decides whether the network loses a message between wk and the leader.
func (w *world) dropsMessage(wk *worker) bool {
	if w.now < wk.cutOffUntil {
		return true
	}
	return w.now < wk.lossyUntil && w.rng.chance(40)
}
