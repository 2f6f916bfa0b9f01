package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"mp/protocol/client"
	"mp/protocol/mppb"
)

// errFenced ends a session when the worker has been removed from the cluster. It may rejoin with a
// new ID.
var errFenced = errors.New("removed from the cluster")

// rejoinDelay is the pause before a worker that was not admitted tries again.
const rejoinDelay = time.Second

// errFailed ends the session after the worker has reported its own failure.
var errFailed = errors.New("this worker has failed")

// errFinished ends the session when the coordinator has no more work.
var errFinished = errors.New("nothing is left to do")

// session is the controlPlane of a worker in a cluster. It maintains a stream to the leader and
// reconnects when that breaks. Meanwhile the engine (the training loop) continues with its current
// view, for as long as waitForCoordinator allows. It is safe for concurrent use.
type session struct {
	client    *client.Client
	hello     *mppb.Hello // template without the previous ID and credential
	log       *slog.Logger
	onRevoked func(*mppb.RevokeReply) // receives the revoked certificates; may be nil
	// runDoctorProbe measures a link or the training speed for `mp doctor`.
	runDoctorProbe func(context.Context, *mppb.ProbeRequest) *mppb.ProbeReply
	onNeeds        func([]*mppb.Need)
	onSwitch       func(arithmetic string) // the leader requests a restart with this arithmetic
	// onNewCluster is called when the coordinators have lost or restored their state, so that job
	// names may be reused. It may be nil.
	onNewCluster func()
	probing      sync.WaitGroup // running calls of runDoctorProbe

	views    chan assignment
	progress atomic.Uint64
	tunnel   atomic.Pointer[tunnel] // carries metrics to the leader's NATS server
	wake     chan struct{}          // signals a status change that must be sent immediately

	mu             sync.Mutex
	status         *mppb.Status
	statusUpdates  uint64                       // number of calls of updateStatus
	ledger         map[uint32]*mppb.LedgerEntry // the current job's ledger, by epoch
	viewStartStep  uint64                       // status.Update at the start of the view
	id             uint64                       // 0 before the first admission
	credentials    map[string]string            // by jobKey: the credential that the worker had in the job's latest view
	maxViewNumber  uint64                       // highest view number received
	streamView     *mppb.View                   // last view on the current stream; the base of the next delta
	latestView     *mppb.View                   // last view on any stream
	heartbeat      time.Duration                // maximum interval between two statuses
	welcome        *mppb.Welcome                // the leader's reply to Hello on the last stream; its Pass is the worker's credential
	disconnectedAt time.Time                    // when the last stream broke; zero while one is open
	connected      chan struct{}                // closed while a stream is open
	failure        error                        // set once the worker is reporting its own failure
}

func newSession(client *client.Client, hello *mppb.Hello, log *slog.Logger) *session {
	return &session{
		client: client, hello: hello, log: log, views: make(chan assignment, 1), wake: make(chan struct{}, 1),
		status: &mppb.Status{Phase: mppb.Phase_READY}, ledger: map[uint32]*mppb.LedgerEntry{}, credentials: map[string]string{},
		disconnectedAt: time.Now(), connected: make(chan struct{}),
	}
}

func (s *session) assignments() <-chan assignment { return s.views }
func (s *session) reportProgress()                { s.progress.Add(1) }

// updateStatus applies change to the status, keeps its ledger entries, and wakes the sender if the
// change is urgent.
func (s *session) updateStatus(change func(*mppb.Status)) {
	s.mu.Lock()
	before := s.urgentStatusLocked()
	change(s.status)
	now := s.urgentStatusLocked()
	if now.job != before.job {
		clear(s.ledger)
	}
	if now.view != before.view {
		s.viewStartStep = s.status.Update
	}
	for _, e := range s.status.Ledger {
		s.ledger[e.Epoch] = e
	}
	s.statusUpdates++
	s.mu.Unlock()
	if now != before {
		s.wakeSender()
	}
}

// wakeSender makes the stream send the status without waiting for the next heartbeat.
func (s *session) wakeSender() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// urgentStatus holds the fields of a status whose changes are sent immediately. Others wait for the
// next heartbeat.
type urgentStatus struct {
	job, failure, diskFault      string
	view                         uint64
	phase                        mppb.Phase
	hasFault, caughtUp, advanced bool // advanced: a step has completed in this view
	leaving, finished            bool
	validated                    uint32
	// summaries of the readiness for each need, and of the state's digest
	prepared, replica string
}

// urgentStatusLocked extracts the urgentStatus. s.mu must be held.
func (s *session) urgentStatusLocked() urgentStatus {
	st := s.status
	phase := st.Phase
	if phase == mppb.Phase_REDUCING { // Every step alternates between these two.
		phase = mppb.Phase_COMPUTING
	}
	prepared := ""
	for _, p := range st.Prepared {
		prepared += p.Job + p.Waiting + p.Data.GetTrainSha256()
	}
	return urgentStatus{
		prepared: prepared, replica: st.Replica.GetSha256(), diskFault: st.DiskFault,
		job: st.Job + st.JobUid, failure: st.Failure, view: st.View, phase: phase, hasFault: st.Fault != nil, caughtUp: st.CaughtUp,
		advanced: st.Update != s.viewStartStep, leaving: st.Leaving, finished: st.Finished, validated: st.Validated,
	}
}

// waitForCoordinator blocks once the worker has been disconnected for longer than
// Welcome.PauseAfterMs, until it reconnects.
func (s *session) waitForCoordinator(ctx context.Context) error {
	s.mu.Lock()
	connected := s.connected
	lost := s.disconnectedAt
	welcome := s.welcome
	s.mu.Unlock()
	if lost.IsZero() || time.Since(lost) < time.Duration(welcome.GetPauseAfterMs())*time.Millisecond {
		return ctx.Err()
	}
	s.log.Warn("no coordinator is reachable: training is paused", "for", time.Since(lost).Round(time.Millisecond))
	var before mppb.Phase
	s.updateStatus(func(st *mppb.Status) {
		before = st.Phase
		st.Phase = mppb.Phase_PAUSED
	})
	defer s.updateStatus(func(st *mppb.Status) { st.Phase = before })
	select {
	case <-connected:
		return ctx.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reportFailure sends this worker's failure as its final status. It blocks until the coordinator
// has received it, which ends run, or ctx is canceled.
func (s *session) reportFailure(ctx context.Context, cause error) {
	s.mu.Lock()
	s.failure = cmp.Or(s.failure, cause)
	s.mu.Unlock()
	s.wakeSender()
	for {
		select {
		case _, open := <-s.views:
			if !open {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// run keeps the worker connected until it is refused (ErrRefused), drained (ErrDrained) or no
// longer needed (errFinished), or ctx is canceled. It then closes the channel of assignments.
func (s *session) run(ctx context.Context) error {
	defer s.probing.Wait()
	defer close(s.views)
	connect := func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return markRetryable(s.runStream(ctx, conn))
	}
	lastWarning := ""
	fencedAs := uint64(0)
	for {
		err := s.client.Do(ctx, connect)
		fencedAgain := errors.Is(err, errFenced) && s.workerID() == fencedAs
		switch {
		case fencedAgain: // An immediate retry would flood the leader.
			if lastWarning != err.Error() {
				lastWarning = err.Error()
				s.log.Warn(lastWarning)
			}
			select {
			case <-time.After(rejoinDelay):
			case <-ctx.Done():
				return ctx.Err()
			}
		case errors.Is(err, errFenced):
			fencedAs = s.workerID()
			s.log.Warn("removed from the cluster; rejoining with a new ID", "reason", err)
		case err != nil:
			return err
		}
	}
}

// markRetryable converts a possibly transient error to codes.Unavailable, which the client retries.
func markRetryable(err error) error {
	switch status.Code(err) {
	case codes.OK, codes.Unavailable, codes.Unimplemented, codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated:
		return err
	}
	// These errors are permanent.
	for _, final := range []error{errFenced, errFailed, errFinished, errUnsaved, ErrDrained, ErrRefused} {
		if errors.Is(err, final) {
			return err
		}
	}
	return status.Error(codes.Unavailable, err.Error())
}

// runStream runs one stream to the leader, from Hello until it ends.
func (s *session) runStream(ctx context.Context, conn grpc.ClientConnInterface) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := mppb.NewControlClient(conn).Session(ctx)
	if err != nil {
		return err
	}
	hello := proto.CloneOf(s.hello)
	s.mu.Lock()
	hello.Previous = s.id
	hello.Pass = s.welcome.GetPass()
	s.mu.Unlock()
	if err := stream.Send(&mppb.FromWorker{Message: &mppb.FromWorker_Hello{Hello: hello}}); err != nil {
		_, err = stream.Recv() // Recv returns the actual cause.
		return err
	}
	m, err := stream.Recv()
	if err != nil {
		return err
	}
	if m.GetWelcome() == nil {
		return s.handleMessage(m)
	}
	s.moveTunnel(ctx, conn)
	s.markConnected(m.GetWelcome())
	defer s.markDisconnected()
	ended := make(chan error, 1)
	probed := make(chan *mppb.ProbeReply)
	go func() {
		for {
			m, err := stream.Recv()
			if request := m.GetProbe(); request != nil {
				s.probing.Go(func() {
					select {
					case probed <- s.runDoctorProbe(ctx, request):
					case <-ctx.Done():
					}
				})
			} else if err == nil {
				err = s.handleMessage(m)
			}
			if err != nil {
				ended <- err
				return
			}
		}
	}()
	switch err = s.sendStatuses(stream, ended, probed); err {
	case nil:
		return <-ended
	case errFailed:
		return err
	}
	cancel()
	if recvErr := <-ended; status.Code(recvErr) != codes.Canceled { // It is more specific than the send error.
		return recvErr
	}
	return err
}

// markConnected records that the leader has admitted the worker. If the cluster has changed since
// the last stream, it also cancels the current view and calls onNewCluster.
func (s *session) markConnected(w *mppb.Welcome) {
	s.mu.Lock()
	otherCluster := s.welcome != nil && s.welcome.PeerKey != w.PeerKey
	if s.id != w.Worker || otherCluster {
		s.maxViewNumber = 0
	}
	if otherCluster {
		s.latestView = nil
	}
	s.id = w.Worker
	s.welcome = w
	s.disconnectedAt = time.Time{}
	s.streamView = nil
	s.heartbeat = time.Duration(max(w.HeartbeatMs, 1)) * time.Millisecond
	close(s.connected)
	s.mu.Unlock()
	if otherCluster {
		// Cancel the old cluster's view. The replica is kept, in case the job is restored.
		s.deliver(assignment{view: &mppb.View{}, rank: -1})
		if s.onNewCluster != nil {
			s.onNewCluster()
		}
	}
	s.log.Info("joined the cluster", "worker", w.Worker, "leader", w.Leader)
}

// isConnected reports whether a stream to the leader is open.
func (s *session) isConnected() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.disconnectedAt.IsZero()
}

// isSaveRequested reports whether the leader is connected and waiting for a checkpoint.
func (s *session) isSaveRequested() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.disconnectedAt.IsZero() && s.streamView.GetSave()
}

// hasUnsavedSteps reports whether this worker has steps of the current job that are in no
// checkpoint known to it.
func (s *session) hasUnsavedSteps() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.status
	hasCurrentState := st.CaughtUp && st.Job == s.latestView.GetJob()
	return hasCurrentState && !st.Finished && st.Update > s.latestView.GetCheckpointUpdate()
}

// workerID returns the ID that the coordinator assigned, or 0 before the first admission.
func (s *session) workerID() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.id
}

// credentialFor returns the credential that proves that this worker took part in a job, or "" if it
// did not. It may be an old one, because an upload can continue after the worker has rejoined with
// a new ID.
func (s *session) credentialFor(key string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.credentials[key]
}

// credential returns the credential of this worker's current ID.
func (s *session) credential() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.welcome.GetPass()
}

// peerKey returns the secret that proves cluster membership to other workers. It is empty before
// the first admission.
func (s *session) peerKey() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.welcome.GetPeerKey()
}

// natsURL returns the address for metrics, or "" if the cluster has none.
func (s *session) natsURL() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.welcome.GetNatsUrl()
}

// peerTimeout returns how long a peer may be unresponsive.
func (s *session) peerTimeout() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Duration(max(s.welcome.GetFailAfterMs(), 1)) * time.Millisecond
}

func (s *session) markDisconnected() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disconnectedAt = time.Now()
	s.connected = make(chan struct{})
}

// sendStatuses sends the status after each urgent change, and at least once per heartbeat interval.
// It returns a send error, nil if the receiving goroutine has ended, or errFailed after the final
// status.
func (s *session) sendStatuses(stream mppb.Control_SessionClient, ended chan error, probed <-chan *mppb.ProbeReply) error {
	interval := s.heartbeatInterval()
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for first := true; ; first = false {
		message, last := s.buildStatus(first)
		if err := stream.Send(message); err != nil {
			return err
		}
		if last { // The coordinator closes its side in response, which confirms that it has received everything.
			if err := stream.CloseSend(); err != nil {
				return err
			}
			ended <- <-ended
			return errFailed
		}
		if now := s.heartbeatInterval(); now != interval { // A view has changed the interval.
			interval = now
			ticker.Reset(interval)
		}
		select {
		case <-s.wake:
		case <-ticker.C:
		case reply := <-probed:
			if err := stream.Send(&mppb.FromWorker{Message: &mppb.FromWorker_Probed{Probed: reply}}); err != nil {
				return err
			}
		case err := <-ended:
			ended <- err
			return nil
		}
	}
}

func (s *session) heartbeatInterval() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.heartbeat
}

// maxLedgerEpochs limits the ledger in a status. It exceeds the number of epochs that can pass
// without a coordinator.
const maxLedgerEpochs = 1000

// buildStatus returns the current status, and whether it is the final one. The first status of a
// stream has the job's entire ledger.
func (s *session) buildStatus(first bool) (message *mppb.FromWorker, last bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := proto.CloneOf(s.status)
	out.Progress = s.progress.Load()
	if first {
		out.Ledger = slices.SortedFunc(maps.Values(s.ledger), func(a, b *mppb.LedgerEntry) int { return cmp.Compare(b.Epoch, a.Epoch) })
		out.Ledger = out.Ledger[:min(len(out.Ledger), maxLedgerEpochs)]
	}
	if s.failure != nil { // It is kept apart from the status, which the engine may still change.
		out.Fault = &mppb.Fault{View: out.View, Suspect: s.id, Kind: "local", Text: s.failure.Error()}
	}
	return &mppb.FromWorker{Message: &mppb.FromWorker_Status{Status: out}}, s.failure != nil
}

// handleMessage processes a message from the coordinator. An error ends the stream.
func (s *session) handleMessage(m *mppb.ToWorker) error {
	switch {
	case m.GetView() != nil:
		v, err := s.applyViewDelta(m.GetView())
		if err != nil {
			return status.Error(codes.Unavailable, err.Error()) // A new stream starts with a complete view.
		}
		s.receiveView(v)
	case m.GetNeeds() != nil && s.onNeeds != nil:
		s.onNeeds(m.GetNeeds().Jobs)
	case m.GetSwitchTo() != "" && s.onSwitch != nil:
		s.onSwitch(m.GetSwitchTo())
	case m.GetRefusal() != nil:
		return refusalError(m.GetRefusal())
	case m.GetRevoked() != nil && s.onRevoked != nil:
		s.onRevoked(m.GetRevoked())
	}
	return nil
}

// applyViewDelta returns the complete view for v, which may be a delta against the previous one.
func (s *session) applyViewDelta(v *mppb.View) (*mppb.View, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, err := v.ApplyTo(s.streamView)
	if err == nil {
		s.streamView = v
	}
	return v, err
}

// receiveView passes a view to the engine, unless it is a duplicate. It also adopts the view's
// heartbeat interval, and records the worker's credential for the job.
func (s *session) receiveView(v *mppb.View) {
	s.mu.Lock()
	known := v.Number <= s.maxViewNumber
	s.maxViewNumber = max(s.maxViewNumber, v.Number)
	s.latestView = v
	if v.HeartbeatMs > 0 {
		s.heartbeat = time.Duration(v.HeartbeatMs) * time.Millisecond
	}
	a := assignment{view: v, rank: -1}
	for i, m := range v.Members {
		if m.Worker == s.id {
			a.rank = i
			s.credentials[jobKey(v)] = s.welcome.GetPass()
		}
	}
	s.mu.Unlock()
	if !known {
		s.deliver(a)
	}
}

// deliver passes an assignment to the engine, replacing one that it has not received yet.
func (s *session) deliver(a assignment) {
	select {
	case <-s.views:
	default:
	}
	s.views <- a // This cannot block, because there is no other sender.
}

// refusalError converts a Refusal to the error that ends the stream.
func refusalError(r *mppb.Refusal) error {
	text := r.Text
	if r.Advice != "" {
		text += "; " + r.Advice
	}
	switch r.Kind {
	case mppb.Refusal_FENCED: // the worker's ID was removed from the cluster
		return fmt.Errorf("%s: %w", text, errFenced)
	case mppb.Refusal_DRAINED:
		if r.Unsaved {
			return fmt.Errorf("%s: %w", text, errUnsaved)
		}
		return fmt.Errorf("%s: %w", text, ErrDrained)
	case mppb.Refusal_FINISHED:
		return fmt.Errorf("%s: %w", text, errFinished)
	}
	return fmt.Errorf("%w: %s", ErrRefused, text)
}
