package bench

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// updateInterval is the simulated duration of an update.
const updateInterval = 100 * time.Millisecond

// fakeWorkers simulates the workers of one job. They advance while every member is alive and has
// received the current view, and report a broken ring when a member dies.
type fakeWorkers struct {
	address       string        // of the coordinator
	version       string        // that the workers report
	failAfter     time.Duration // the coordinator's heartbeat timeout
	shards        int
	data          *mppb.Dataset
	receivedBytes atomic.Uint64 // bytes received by all workers
	wg            sync.WaitGroup

	mu            sync.Mutex
	alive         map[*fakeWorker]bool
	byID          map[uint64]*fakeWorker // live workers that the coordinator has admitted
	deviceCount   int                    // simulated devices assigned so far
	view          *mppb.View             // newest view that any worker has received
	members       map[uint64]bool        // of view
	pending       map[uint64]bool        // live members that have not received view yet
	firstReceived time.Time              // when the first member received view
	allReceived   time.Time              // when the last member received view; zero until then
	views         int                    // number of views received
	update        uint64                 // number of updates completed
	ledger        []*mppb.LedgerEntry
	heartbeat     time.Duration // of view
	lost          []string      // one description per session that ended unexpectedly
	refused       int           // failed attempts to open a session
	changed       chan struct{} // closed and replaced at every change
}

// updatesPerEpoch is the length of a simulated epoch.
const updatesPerEpoch = 100

func newFakeWorkers(address, version string, failAfter time.Duration, shards int) *fakeWorkers {
	return &fakeWorkers{
		address: address, version: version, failAfter: failAfter, shards: shards,
		alive: map[*fakeWorker]bool{}, byID: map[uint64]*fakeWorker{}, view: &mppb.View{}, changed: make(chan struct{}),
		data: &mppb.Dataset{
			TrainSha256: fmt.Sprintf("%064x", 1), ValSha256: fmt.Sprintf("%064x", 2),
			TrainImages: uint32(shards * updatesPerEpoch), ValImages: uint32(shards), Classes: 100, Directory: "/data/miniplaces",
		},
	}
}

// notifyLocked wakes all callers of waitFor. Like all methods named xLocked, it requires c.mu.
func (c *fakeWorkers) notifyLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// waitFor blocks until cond returns true or a timeout expires. It calls cond with c.mu held.
func (c *fakeWorkers) waitFor(ctx context.Context, what string, cond func() bool) error {
	const timeout = 2 * time.Minute
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		c.mu.Lock()
		done := cond()
		changed := c.changed
		lost := len(c.lost)
		summary := fmt.Sprintf("view %d, %d members, %d without it, %d alive, update %d",
			c.view.Number, len(c.members), len(c.pending), len(c.alive), c.update)
		if lost > 0 {
			summary += fmt.Sprintf("; %d sessions ended unexpectedly, the first: %s", lost, c.lost[0])
		}
		c.mu.Unlock()

		if done {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("%s: %w (%s)", what, ctx.Err(), summary)
		}
	}
}

func (c *fakeWorkers) countUpdates() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.update
}

// startWorkers starts count workers, with up to perConn of them on each connection.
func (c *fakeWorkers) startWorkers(ctx context.Context, count, perConn int) error {
	for count > 0 {
		meter := &trafficMeter{received: &c.receivedBytes}
		conn, err := client.Connect(client.ClientConfig{FailAfter: c.failAfter, Dial: meter.dial}, c.address)
		if err != nil {
			return err
		}
		var users sync.WaitGroup
		for range min(perConn, count) {
			ctx, cancel := context.WithCancel(ctx)
			u := &fakeWorker{group: c, conn: conn, stop: cancel, wake: make(chan struct{}, 1)}
			if perConn == 1 {
				u.meter = meter
			}

			c.mu.Lock()
			u.deviceIndex = c.deviceCount
			c.deviceCount++
			c.alive[u] = true
			c.mu.Unlock()

			users.Add(1)
			c.wg.Go(func() {
				defer users.Done()
				defer cancel()
				u.run(ctx)
			})
		}
		c.wg.Go(func() {
			users.Wait()
			conn.Close()
		})
		count -= min(perConn, count)
	}
	return nil
}

// handleWelcome records the ID and heartbeat interval that the coordinator assigned to u.
func (c *fakeWorkers) handleWelcome(u *fakeWorker, w *mppb.Welcome) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u.id = w.Worker
	u.heartbeat = time.Duration(w.HeartbeatMs) * time.Millisecond
	c.byID[w.Worker] = u
	c.notifyLocked()
}

// markLost records that u's session ended, unless u was killed on purpose. If u was never admitted,
// it counts a failed attempt; otherwise it adds to c.lost and removes u from the ring.
func (c *fakeWorkers) markLost(u *fakeWorker, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if u.dead {
		return
	}
	if u.id == 0 {
		c.refused++
		return
	}
	c.lost = append(c.lost, fmt.Sprintf("worker %d: %v", u.deviceIndex+1, cause))
	c.leaveRingLocked(u)
}

// leaveRingLocked removes u from its view's ring. The other members report a connection fault.
func (c *fakeWorkers) leaveRingLocked(u *fakeWorker) {
	u.view = 0
	u.fault = nil
	u.caughtUp = false
	delete(c.byID, u.id)
	if c.members[u.id] {
		for id := range c.members {
			if o := c.byID[id]; o != nil && o.view == c.view.Number && o.fault == nil {
				o.fault = &mppb.Fault{View: o.view, Suspect: u.id, Kind: "connection", Text: "connection reset"}
				o.sendStatus()
			}
		}
	}
	c.stopWaitingForLocked(u.id)
	c.notifyLocked()
}

// kill closes the sessions of count members at once, as a process crash would. It returns the time
// of the kill.
func (c *fakeWorkers) kill(count int) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	var ids []uint64
	for id := range c.members {
		if c.byID[id] != nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)

	at := time.Now()
	for i := range count {
		u := c.byID[ids[(i*len(ids)/count+len(ids)/3)%len(ids)]] // spread evenly around the ring
		if u == nil {
			continue
		}
		if u.meter != nil {
			u.meter.current.Load().Close()
		}
		u.stop()
		u.dead = true
		delete(c.alive, u)
		c.leaveRingLocked(u)
	}
	return at
}

// receiveView records that u has received the view in o, a message that is still encoded, and makes
// u send its status. Only the first recipient decodes the view.
func (c *fakeWorkers) receiveView(u *fakeWorker, o rawMessage) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if u.dead || o.view <= u.view {
		return nil
	}

	if o.view > c.view.Number {
		m := &mppb.ToWorker{}
		if err := proto.Unmarshal(o.raw, m); err != nil {
			return err
		}
		v, err := m.GetView().ApplyTo(c.view) // the message may be a delta against the previous view
		if err != nil {
			return err
		}
		c.view = v
		c.firstReceived = time.Now()
		c.allReceived = time.Time{}
		c.views++
		c.heartbeat = time.Duration(c.view.HeartbeatMs) * time.Millisecond
		c.members = map[uint64]bool{}
		c.pending = map[uint64]bool{}
		for _, member := range c.view.Members {
			c.members[member.Worker] = true
			if c.byID[member.Worker] != nil {
				c.pending[member.Worker] = true
			}
		}
		c.update = max(c.update, c.view.Committed)
	}

	u.view = o.view
	u.fault = nil
	if o.view == c.view.Number {
		c.stopWaitingForLocked(u.id)
	}
	u.sendStatus()
	return nil
}

// stopWaitingForLocked removes a member from c.pending. After the last one, all members report
// their status.
func (c *fakeWorkers) stopWaitingForLocked(identity uint64) {
	if c.allReceived.IsZero() && len(c.members) > 0 {
		delete(c.pending, identity)
		if len(c.pending) > 0 {
			return
		}
		c.allReceived = time.Now()
		for id := range c.members {
			if u := c.byID[id]; u != nil {
				u.sendStatus()
			}
		}
		c.notifyLocked()
	}
}

// isViewCompleteLocked reports whether all members of the newest view are alive and have received
// it.
func (c *fakeWorkers) isViewCompleteLocked() bool {
	if c.allReceived.IsZero() || len(c.members) == 0 {
		return false
	}
	for id := range c.members {
		if c.byID[id] == nil {
			return false
		}
	}
	return true
}

// isStableLocked reports whether the newest view is complete, includes every live worker and
// assigns shards to each.
func (c *fakeWorkers) isStableLocked() bool {
	if !c.isViewCompleteLocked() || len(c.members) != len(c.alive) {
		return false
	}
	for _, m := range c.view.Members {
		if len(m.Shards) == 0 && c.shards >= len(c.members) {
			return false
		}
	}
	return true
}

// run performs one update per updateInterval until ctx is canceled.
func (c *fakeWorkers) run(ctx context.Context) {
	tick := time.NewTicker(updateInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			c.step()
		case <-ctx.Done():
			return
		}
	}
}

// step simulates one update and records it in the ledger. It does nothing while the view is
// incomplete.
func (c *fakeWorkers) step() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.isViewCompleteLocked() {
		return
	}

	first := c.update == c.view.Committed
	for id := range c.members {
		if u := c.byID[id]; !u.caughtUp { // u has the training state from now on, as an initial member or by copying it
			u.caughtUp = true
			u.sendStatus()
		} else if first {
			u.sendStatus()
		}
	}

	n := len(c.ledger)
	if c.update%updatesPerEpoch == 0 || n == 0 {
		c.ledger = append(c.ledger[max(0, n-2):], &mppb.LedgerEntry{Epoch: uint32(c.update / updatesPerEpoch), From: c.update, To: c.update})
	}
	e := proto.CloneOf(c.ledger[len(c.ledger)-1])
	for range c.shards {
		e.Hash += membership.Fingerprint(int32(e.Images)) // a hash of the image's index
		e.Images++
	}

	c.update++
	e.To = c.update
	c.ledger = slices.Clone(c.ledger)
	c.ledger[len(c.ledger)-1] = e
	c.notifyLocked()
}

// status returns u's status message and its heartbeat interval.
func (c *fakeWorkers) status(u *fakeWorker) (*mppb.Status, time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	heartbeat := c.heartbeat
	if u.view == 0 {
		heartbeat = u.heartbeat
	}
	return c.statusLocked(u), heartbeat
}

// statusLocked builds the status that a real worker would report in u's situation.
func (c *fakeWorkers) statusLocked(u *fakeWorker) *mppb.Status {
	st := &mppb.Status{Phase: mppb.Phase_READY, View: u.view, Progress: c.update, MemoryBytes: 8 << 30, Fault: u.fault}
	if u.view == 0 || u.view != c.view.Number || !c.members[u.id] {
		return st
	}

	st.Job = c.view.Job
	st.Phase = mppb.Phase_FORMING
	st.CaughtUp = u.caughtUp
	if u.caughtUp {
		st.Update = c.update
		st.Validated = uint32(c.update / updatesPerEpoch)
		st.Ledger = c.ledger
		st.ShardSeconds = updateInterval.Seconds()
		st.StepSeconds = updateInterval.Seconds()
	}
	if !c.allReceived.IsZero() {
		st.Phase = mppb.Phase_COPYING
		if u.caughtUp {
			st.Phase = mppb.Phase_COMPUTING
		}
	}
	return st
}
