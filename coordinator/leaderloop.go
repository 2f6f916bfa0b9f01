package coordinator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/protocol/mppb"
)

// leaderLoop runs for one term of leadership. It feeds the messages of sessions (the workers'
// streams) to the decider, a membership.Leader that schedules jobs and detects failures, and
// proposes the decider's commands to raft, which applies them to the replicated state (c.fsm). When
// leadership ends, all sessions close and the workers reconnect to the next leader.
//
// The loop never blocks on the raft log. Another goroutine waits for proposals while the loop keeps
// processing heartbeats, so a slow disk causes no heartbeat timeouts. The loop decides only while
// no proposal is in flight.
type leaderLoop struct {
	c       *Coordinator
	raft    *raft.Raft
	decider *membership.Leader // owned by the loop
	inbox   chan any           // see handleMessage
	ended   chan struct{}      // closed when the loop has ended

	// See reportFullDisks.
	neededBytes atomic.Uint64 // the size of an upload that did not fit
	fullDisk    atomic.Pointer[string]

	// Owned by the loop's goroutine.
	sessions    map[uint64]*session      // by worker
	hellos      []*session               // sessions that wait for a reply to their first message, the Hello
	requests    []proposal               // client commands that are not proposed yet
	proposing   bool                     // proposals are in flight
	decisionDue bool                     // a decision is due once no proposal is in flight
	pausedUntil time.Duration            // no decision is made earlier; see membership.ScanPause
	clock       time.Duration            // latest time passed to the decider
	probes      uint64                   // number of speed or link measurements requested so far; see Probe
	latestViews map[string]*preparedView // newest view sent to any worker, ready to send again, by job
}

// Messages in the inbox. It also carries *session (a new Hello) and func() (a function to run in
// the loop).
type (
	// statusReceived is a worker's heartbeat.
	statusReceived struct {
		session *session
		at      time.Duration
		status  membership.Status
	}
	disconnected struct {
		session *session
		at      time.Duration
		reason  string
	}
	stateChanged struct{}
	batchResult  struct{ outcomes []outcome } // the outcomes of a proposed batch
)

// proposal is a command and the recipient of its result.
type proposal struct {
	command membership.Command
	session *session       // set for a Join, the command that admits a worker
	reply   chan<- outcome // set for a client's request; buffered
}

// outcome is a proposal with its result.
type outcome struct {
	proposal
	result membership.Result
	err    error // the command was not applied, or its fate is unknown
}

// inboxSize is large enough for the heartbeats of a thousand workers during a decision.
const inboxSize = 4096

func newLeaderLoop(c *Coordinator, node *raft.Raft) *leaderLoop {
	return &leaderLoop{
		c: c, raft: node, inbox: make(chan any, inboxSize), ended: make(chan struct{}),
		sessions: map[uint64]*session{}, latestViews: map[string]*preparedView{},
	}
}

// errLeadershipLost is returned by calls to a leader loop that has exited.
var errLeadershipLost = errors.New("leadership lost")

// post sends a message to the loop.
func (loop *leaderLoop) post(ctx context.Context, message any) error {
	select {
	case loop.inbox <- message:
		return nil
	case <-loop.ended:
		return errLeadershipLost
	case <-ctx.Done():
		return ctx.Err()
	}
}

// call runs fn in the loop's goroutine and waits for it to return.
func (loop *leaderLoop) call(ctx context.Context, fn func()) error {
	done := make(chan struct{})
	if err := loop.post(ctx, func() { fn(); close(done) }); err != nil {
		return err
	}
	select {
	case <-done:
		return nil
	case <-loop.ended:
		return errLeadershipLost
	}
}

// notifyStateChanged wakes the loop after a state change. It never blocks.
func (loop *leaderLoop) notifyStateChanged() {
	select {
	case loop.inbox <- stateChanged{}:
	default: // the inbox is full, so the loop will wake anyway
	}
}

// propose commits one command to the raft log and returns its result. It may be called from any
// goroutine. If ctx is done first, the command may or may not be applied.
func (loop *leaderLoop) propose(ctx context.Context, c membership.Command) (membership.Result, error) {
	return proposeAsync(loop.raft, c)(ctx)
}

// proposeInLoop is like propose, but queues the command for the loop, which proposes it between two
// decisions. A decision that was made without knowing the command therefore cannot override it.
func (loop *leaderLoop) proposeInLoop(ctx context.Context, c membership.Command) (membership.Result, error) {
	reply := make(chan outcome, 1)
	if err := loop.post(ctx, func() {
		loop.requests = append(loop.requests, proposal{command: c, reply: reply})
		loop.decisionDue = true
	}); err != nil {
		return membership.Result{}, err
	}
	select {
	case o := <-reply:
		return o.result, o.err
	case <-loop.ended:
		return membership.Result{}, errLeadershipLost
	case <-ctx.Done():
		return membership.Result{}, ctx.Err()
	}
}

// proposeAsync proposes a command and returns a function that waits for its result, so that
// proposals can be pipelined.
func proposeAsync(r *raft.Raft, c membership.Command) func(context.Context) (membership.Result, error) {
	c.Time = time.Now().UnixNano()
	text, err := json.Marshal(c)
	if err != nil {
		return func(context.Context) (membership.Result, error) { return membership.Result{}, err }
	}
	future := r.ApplyLog(newLogEntry(text), 0)
	return func(ctx context.Context) (membership.Result, error) {
		select {
		case err := <-watchFuture(future):
			if err != nil {
				return membership.Result{}, fmt.Errorf("write the raft log: %w", err)
			}
			return future.Response().(membership.Result), nil
		case <-ctx.Done():
			return membership.Result{}, ctx.Err()
		}
	}
}

// run prepares the state for this term, then handles messages and makes decisions until ctx is
// done. Meanwhile it publishes the loop as Coordinator.leading, and tracks file replicas in the
// background.
func (loop *leaderLoop) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(loop.ended)
	// Apply the entire log before the first decision.
	select {
	case err := <-watchFuture(loop.raft.Barrier(0)):
		if err != nil || ctx.Err() != nil {
			return
		}
	case <-ctx.Done():
		return
	}
	if loop.raiseLevel(ctx) != nil || loop.ensureCredentialKey(ctx) != nil { // leadership was lost
		return
	}
	loop.c.Files.AdoptRuns(ctx, loop.c.Jobs()) // record checkpoints that are on disk but not in the state, as after a restore
	if loop.c.cfg.OpenCopy == nil {            // there is no copy to wait for
		_ = loop.c.Files.MarkReconciled(ctx, loop.c.Files.ListAwaitingCopy()) // it fails only if leadership is lost
	}

	cfg := loop.c.cfg
	loop.c.fsm.read(func(s *membership.State) {
		loop.decider = membership.NewLeader(membership.LeaderConfig{
			Timeouts: loop.c.timeouts, MinWorkers: cfg.MinWorkers, Version: cfg.Version, Node: cfg.ID,
			Dismiss: cfg.StopWorkersWhenIdle, Embedded: cfg.Embedded, ExpectedWorkers: cfg.ExpectedWorkers, ResolveOptions: cfg.ResolveOptions,
			StandbyAfter: cfg.StandbyAfter,
			CheckResults: func(check membership.ResultCheck) { wg.Go(func() { loop.checkResults(ctx, check) }) },
		}, s, loop.now())
	})
	loop.c.Files.RemoveAttackFiles() // temporary files of attack jobs, whose upload may have outlasted the previous term
	defer loop.c.Files.RemoveAttackFiles()
	loop.c.leading.Store(loop)
	defer loop.c.leading.Store(nil)
	loop.c.log.Info("became leader", keyNode, cfg.ID, "term", loop.raft.CurrentTerm())
	defer loop.c.log.Info("lost leadership", keyNode, cfg.ID)

	if !cfg.Embedded {
		wg.Go(func() { loop.reportFullDisks(ctx) })
	}
	wg.Go(func() {
		loop.reportLogOutage(ctx)
		loop.c.Files.TrackFileReplicas(ctx)
	})

	results := make(chan batchResult, 1)
	loop.decisionDue = true
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		if !loop.proposing {
			loop.decideAndPropose(ctx, results)
		}
		wait := loop.decider.NextDeadline() - loop.c.elapsed()
		if loop.decisionDue {
			wait = loop.pausedUntil - loop.c.elapsed()
		}
		if loop.proposing {
			timer.Reset(time.Hour) // the batch's result wakes the loop
		} else {
			timer.Reset(max(wait, time.Millisecond))
		}
		select {
		case m := <-loop.inbox:
			loop.handleMessage(m)
		case p := <-results:
			loop.handleBatchResult(p)
		case <-timer.C:
			loop.decisionDue = true
		case <-ctx.Done():
			return
		}
		for more := true; more; { // drain the inbox before the next decision
			select {
			case m := <-loop.inbox:
				loop.handleMessage(m)
			default:
				more = false
			}
		}
	}
}

// now returns the current time for the decider. It never decreases.
func (loop *leaderLoop) now() time.Duration { return loop.advanceClock(loop.c.elapsed()) }

// advanceClock moves the decider's clock to t, unless it is already later, and returns it.
func (loop *leaderLoop) advanceClock(t time.Duration) time.Duration {
	loop.clock = max(loop.clock, t)
	return loop.clock
}

// handleMessage processes one inbox message.
func (loop *leaderLoop) handleMessage(message any) {
	switch m := message.(type) {
	case statusReceived:
		if loop.sessions[m.session.worker] != m.session {
			return // fenced, or replaced
		}
		if loop.decider.HandleHeartbeat(loop.advanceClock(m.at), m.session.worker, m.status) {
			loop.decisionDue = true
		}
	case *session:
		loop.hellos = append(loop.hellos, m)
		loop.decisionDue = true
	case disconnected:
		loop.handleDisconnect(m)
		loop.decisionDue = true
	case stateChanged:
		loop.decisionDue = true
		loop.publishViews()
	case func():
		m()
	}
}

// handleDisconnect forgets a closed session and, if its worker was admitted, reports the
// disconnection to the decider.
func (loop *leaderLoop) handleDisconnect(m disconnected) {
	for i, s := range loop.hellos {
		if s == m.session {
			loop.hellos = append(loop.hellos[:i], loop.hellos[i+1:]...)
			return
		}
	}
	m.session.closeReason = m.reason
	if m.session.worker == 0 {
		return // its Join is in flight; finishJoin checks closeReason
	}
	loop.decider.Disconnected(loop.advanceClock(m.at), m.session.worker, m.session.number, m.reason)
	if loop.sessions[m.session.worker] == m.session {
		delete(loop.sessions, m.session.worker)
	}
}

// decideAndPropose does nothing unless a decision is due. It admits or refuses the waiting workers,
// and proposes their joins and the clients' requests or, if there are none, the decider's commands.
// The outcomes arrive on results.
func (loop *leaderLoop) decideAndPropose(ctx context.Context, results chan<- batchResult) {
	isPaused := loop.c.elapsed() < loop.pausedUntil && len(loop.requests) == 0
	if !loop.decisionDue || isPaused {
		return
	}
	loop.decisionDue = false
	batch := loop.requests
	hellos := loop.hellos
	loop.requests = nil
	loop.hellos = nil
	loop.c.fsm.read(func(s *membership.State) {
		now := loop.now()
		for _, h := range hellos {
			// Previous is the ID that a reconnecting worker claims. Without this check of its
			// credential, a worker could take over another's ID.
			if owner, _ := rpc.VerifyCredential(s.CredentialKey, h.credential); owner != h.hello.Previous {
				h.hello.Previous = 0
			}
			admission := loop.decider.Admit(now, s, h.hello)
			switch {
			case admission.Refusal != nil:
				h.refuse(admission.Refusal)
			case admission.Resume != 0:
				loop.welcome(s, h, admission.Resume)
			}
			for i, c := range admission.Commands {
				p := proposal{command: c}
				if i == len(admission.Commands)-1 {
					p.session = h
				}
				batch = append(batch, p)
			}
		}
		// Commit joins and requests first, so that the next decision covers all of them.
		if len(batch) == 0 {
			for _, c := range loop.decider.Decide(now, s) {
				batch = append(batch, proposal{command: c})
			}
			loop.sendInstructions(s) // the datasets to prefetch and the arithmetic to use
			loop.pausedUntil = now + min(membership.ScanPause(loop.decider.CountJobs()), loop.c.timeouts.Heartbeat)
		}
	})
	if len(batch) == 0 {
		return
	}
	loop.proposing = true
	loop.c.background.Go(func() { results <- loop.proposeBatch(ctx, batch) })
}

// proposeBatch proposes all commands in order and then waits for their results.
func (loop *leaderLoop) proposeBatch(ctx context.Context, batch []proposal) batchResult {
	var waits []func(context.Context) (membership.Result, error)
	for _, p := range batch {
		waits = append(waits, proposeAsync(loop.raft, p.command))
	}
	var out batchResult
	for i, wait := range waits {
		result, err := wait(ctx)
		out.outcomes = append(out.outcomes, outcome{batch[i], result, err})
	}
	return out
}

// handleBatchResult replies to the clients and joining workers of a proposed batch, closes the
// sessions of the workers that it removed, and sends the new views.
func (loop *leaderLoop) handleBatchResult(p batchResult) {
	loop.proposing = false
	loop.decisionDue = true
	for _, o := range p.outcomes {
		switch {
		case o.reply != nil:
			o.reply <- o
		case o.session != nil:
			loop.finishJoin(o)
		case o.err != nil:
			loop.c.log.Debug("a command was not written to the raft log", "error", o.err)
		case o.result.Err != nil:
			loop.c.log.Debug("stale decision rejected", "error", o.result.Err)
		case o.command.Leave != nil:
			loop.closeSession(o.command.Leave.Worker, o.result.Refusal)
		}
	}
	loop.publishViews()
}

// finishJoin replies to a Hello once its Join command has an outcome.
func (loop *leaderLoop) finishJoin(o outcome) {
	s := o.session
	switch {
	case o.err != nil:
		s.end(loop.c.notLeader())
	case o.result.Refusal != nil:
		s.refuse(o.result.Refusal)
	case o.result.Err != nil:
		s.end(status.Error(codes.Internal, o.result.Err.Error()))
	default:
		loop.c.fsm.read(func(state *membership.State) { loop.welcome(state, s, o.result.Worker) })
		if s.closeReason != "" { // it disconnected while its Join was in flight
			loop.handleDisconnect(disconnected{s, loop.now(), s.closeReason})
		}
	}
}

// welcome binds a session to a worker ID, ends the worker's previous session and sends the Welcome
// message. The caller holds the state's read lock; taking it again could deadlock with a waiting
// writer.
func (loop *leaderLoop) welcome(state *membership.State, s *session, worker uint64) {
	if old := loop.sessions[worker]; old != nil {
		old.end(status.Error(codes.Aborted, "the worker has opened another session"))
	}
	s.worker = worker
	s.number = loop.decider.Connected(loop.now(), worker)
	loop.decider.SetCapabilities(worker, s.capabilities)
	loop.sessions[worker] = s
	cfg := loop.c.cfg
	s.send(&mppb.ToWorker{Message: &mppb.ToWorker_Welcome{Welcome: &mppb.Welcome{
		Worker:       worker,
		HeartbeatMs:  milliseconds(loop.c.timeouts.HeartbeatInterval(len(state.Workers))),
		FailAfterMs:  milliseconds(loop.c.timeouts.FailAfter),
		PauseAfterMs: milliseconds(loop.c.timeouts.PauseAfter),
		NatsUrl:      loop.c.natsURL(clusterName(state.CredentialKey)),
		Leader:       cfg.ID,
		Pass:         rpc.NewWorkerCredential(state.CredentialKey, worker),
		PeerKey:      peerKey(state.CredentialKey),
	}}})
	loop.decisionDue = true
}

// milliseconds converts d to whole milliseconds, at least 1.
func milliseconds(d time.Duration) uint32 { return uint32(max(1, d.Milliseconds())) }

// closeSession ends the session of a worker that is no longer a member. It sends refusal as the
// reason or, if that is nil, tells the worker that it is fenced.
func (loop *leaderLoop) closeSession(worker uint64, refusal *membership.Refusal) {
	s := loop.sessions[worker]
	if s == nil {
		return
	}
	delete(loop.sessions, worker)
	if refusal == nil {
		refusal = &membership.Refusal{Kind: membership.RefuseFenced, Text: "this worker is no longer a member of the cluster"}
	}
	s.refuse(refusal)
}
