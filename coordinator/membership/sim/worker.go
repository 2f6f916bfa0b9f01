package sim

import (
	"cmp"
	"math/bits"

	"mp/coordinator/membership"
	"mp/internal/splitmix"
)

// worker simulates a device and the worker process on it. It follows the protocol of package
// worker, but does no real computation.
type worker struct {
	slot        int16  // index in world.workers
	incarnation uint32 // incremented when the process starts or exits
	alive       bool
	stopped     bool    // the process is suspended
	deferred    []event // that arrived while the process was stopped

	// Session.
	id         uint64 // 0: none yet
	conn       uint64 // 0: none
	welcomedAt int64  // when the session was opened; 0: it is not open
	leaving    bool   // it has asked to be drained

	arithmetic     string
	nextArithmetic string // of the next process; empty: the device's best
	needs          []membership.Need
	downloadedAt   [numDatasets + 1]int64 // by dataset: when its download completes; 0: not started

	// View.
	view           membership.View
	shards         []uint32
	ring           *ring
	taskGeneration uint32            // incremented to cancel the pending work in the view
	nextUpdate     uint64            // the update that it is about to compute
	fault          *membership.Fault // the ring failure that it reports, or nil
	phase          membership.Phase
	progress       uint64 // a counter of its work, by which the leader detects a stuck worker

	// Training.
	job         string
	expected    *expectedRun // the job's reference model: the results of an undisturbed run
	hasState    bool         // state is valid
	state       trainingState
	copying     bool
	transfer    uint32        // incremented to cancel the state transfer
	snapshot    trainingState // the state that is being transferred
	buffered    []sum         // all-reduce results received during the transfer
	computed    uint64        // bit set of the shards of update computedFor that are already computed
	computedFor uint64
	upload      trainingState // the checkpoint that is being uploaded
	uploadJob   string        // its job; empty: no upload is in progress
	uploadID    uint64
	finished    bool // it has completed the job

	// Injected faults.
	impairment  uint32 // incremented to cancel the pending eventHeal
	cutOffUntil int64  // time until which it is partitioned from the leader
	lossyUntil  int64  // time until which its messages may be lost
	slowdown    int64  // factor of its compute time
	stuck       bool   // it sends heartbeats but makes no progress
	shardNanos  int64  // compute time of a shard
}

// addWorker adds a device and starts a worker on it.
func (w *world) addWorker() {
	wk := &worker{slot: int16(len(w.workers)), slowdown: 1, shardNanos: w.rng.millisBetween(4, 12)}
	w.workers = append(w.workers, wk)
	w.restart(wk)
}

// restart starts a new process on the worker's device, and schedules its connection and first
// heartbeat.
func (w *world) restart(wk *worker) {
	wk.incarnation++
	wk.alive = true
	wk.arithmetic = cmp.Or(wk.nextArithmetic, w.hardwareOf(wk).arithmetics[0])
	wk.nextArithmetic = ""
	w.schedule(w.rng.millisBetween(50, 500), event{kind: eventDial, slot: wk.slot, token: wk.incarnation})
	w.schedule(w.rng.millisBetween(0, 100), event{kind: eventHeartbeat, slot: wk.slot, token: wk.incarnation})
}

// exitProcess ends the worker's process and discards its memory. With reset, the leader and its
// ring see their connections reset; otherwise they time out.
func (w *world) exitProcess(wk *worker, reset bool) {
	if !wk.alive {
		return
	}
	if reset && wk.conn != 0 {
		w.schedule(w.rng.millisBetween(0, 10), event{kind: eventReset, slot: wk.slot, arg: wk.conn})
	}
	if g := wk.ring; g != nil {
		if reset {
			w.leaveRing(wk)
		} else {
			w.scheduleRingTimeout(g)
		}
	}
	if wk.stopped || wk.slowdown > 1 || wk.stuck {
		w.impaired-- // the impairment ends with the process
	}
	*wk = worker{
		incarnation: wk.incarnation + 1, taskGeneration: wk.taskGeneration + 1, transfer: wk.transfer + 1, impairment: wk.impairment + 1,
		slot: wk.slot, slowdown: 1, shardNanos: wk.shardNanos, cutOffUntil: wk.cutOffUntil, lossyUntil: wk.lossyUntil,
		nextArithmetic: wk.nextArithmetic, downloadedAt: wk.downloadedAt,
	}
}

// dial connects to the leader and sends a Hello, its request to join, or retries later.
func (w *world) dial(wk *worker) {
	if wk.conn != 0 || !wk.alive {
		return
	}
	if w.leader == nil || w.now < wk.cutOffUntil || w.now < w.leader.frozenUntil {
		w.schedule(w.rng.millisBetween(50, 150), event{kind: eventDial, slot: wk.slot, token: wk.incarnation})
		return
	}
	w.lastConn++
	wk.conn = w.lastConn
	wk.welcomedAt = 0
	host := string(rune('a' + wk.slot/2))
	h := membership.Hello{
		Version: "1", Host: host, Machine: host, Device: "cpu:" + string(rune('0'+wk.slot)), Address: host,
		PID: wk.incarnation, Previous: wk.id, Data: w.dataset(0), Arithmetic: wk.arithmetic,
	}
	if w.hardwareOf(wk).gpu {
		h.Device = "cuda" + h.Device[3:]
	}
	w.schedule(w.networkDelay(), event{kind: eventHello, slot: wk.slot, arg: w.storeMessage(message{conn: wk.conn, hello: h})})
	w.schedule(2*int64(w.config.FailAfter), event{kind: eventConnectionLost, slot: wk.slot, arg: wk.conn, token: helloTimeout})
}

// helloTimeout is the token of an eventConnectionLost that applies only if the Hello has not been
// answered.
const helloTimeout = 1

// onConnectionLost closes the worker's side of a connection and schedules a reconnect.
func (w *world) onConnectionLost(wk *worker, conn uint64) {
	if wk.conn != conn {
		return
	}
	wk.conn = 0
	wk.welcomedAt = 0
	w.schedule(w.networkDelay(), event{kind: eventReset, slot: wk.slot, arg: conn})
	w.schedule(w.rng.millisBetween(20, 150), event{kind: eventDial, slot: wk.slot, token: wk.incarnation})
}

// onMessage handles a message from the leader, which has index x in the message pool: the worker's
// admission, its needs, a view, or the refusal that ends its session.
func (w *world) onMessage(wk *worker, x uint64) {
	m := w.takeMessage(x)
	if !wk.alive || m.conn != wk.conn {
		return
	}
	switch {
	case m.welcome != 0:
		if wk.welcomedAt == 0 {
			wk.welcomedAt = w.now
		}
		if wk.id != m.welcome {
			w.leaveRing(wk)
			wk.id = m.welcome
			wk.view = membership.View{}
			wk.shards = nil
			wk.phase = membership.Ready
			wk.fault = nil
		}
		w.sendStatus(wk)
	case m.assignments:
		w.handleAssignments(wk, m)
	case m.view != nil:
		if wk.welcomedAt != 0 && m.view.Number > wk.view.Number {
			w.enterView(wk, m.view)
		}
	case m.refusal == membership.RefuseFenced:
		w.leaveRing(wk)
		wk.view = membership.View{}
		wk.shards = nil
		wk.phase = membership.Ready
		wk.fault = nil
		if wk.stuck { // its supervisor restarts it
			wk.stuck = false
			wk.impairment++
			w.impaired--
		}
		w.onConnectionLost(wk, wk.conn)
	case m.refusal != "":
		w.exitProcess(wk, true)
		w.schedule(w.rng.millisBetween(800, 2000), event{kind: eventRestart, slot: wk.slot, token: wk.incarnation})
	}
}

// enterView switches the worker to a new view and, if it is a member, joins the ring. With the
// mutation noFencing it may stay in its old ring, and with doubleShards it keeps its old shards
// too.
func (w *world) enterView(wk *worker, v *membership.View) {
	old := wk.shards
	if w.config.mutation != noFencing || wk.ring == nil || len(v.Members) != wk.ring.size {
		w.leaveRing(wk)
	}
	wk.view = *v
	wk.fault = nil
	wk.shards = nil
	if wk.rank() >= 0 {
		w.checkWorkerSuitsJob(wk, w.expectedRunOf(v.Job))
	}
	if wk.rank() >= 0 && v.Job != wk.job {
		w.checkJobSwitch(wk)
		wk.job = v.Job
		wk.expected = w.expectedRunOf(v.Job)
		wk.hasState = false
		wk.copying = false
		wk.finished = false
		wk.computed = 0
		wk.uploadJob = ""
		wk.transfer++
	}

	for i := range v.Members {
		if m := &v.Members[i]; m.Worker == wk.id {
			wk.shards = m.Shards
			if w.config.mutation == doubleShards && len(wk.shards) > 0 {
				wk.shards = append(append([]uint32{}, wk.shards...), old...)
			}
			wk.phase = membership.Forming
			w.sendStatus(wk)
			if wk.ring == nil {
				w.joinRing(wk)
			}
			return
		}
	}
	wk.phase = membership.Ready
	w.sendStatus(wk)
}

// rank returns the worker's rank in its view, or -1.
func (wk *worker) rank() int {
	for i := range wk.view.Members {
		if wk.view.Members[i].Worker == wk.id {
			return i
		}
	}
	return -1
}

func (w *world) onHeartbeat(wk *worker) {
	w.sendStatus(wk)
	w.schedule(int64(w.timeouts.Heartbeat)-w.rng.millisBetween(0, 10), event{kind: eventHeartbeat, slot: wk.slot, token: wk.incarnation})
}

// sendStatus sends the worker's Status to the leader over the unreliable network.
func (w *world) sendStatus(wk *worker) {
	if wk.welcomedAt == 0 || w.dropsMessage(wk) {
		return
	}

	st := membership.Status{
		Job: wk.job, View: wk.view.Number, Phase: wk.phase, Progress: wk.progress, CaughtUp: wk.hasState,
		ShardSeconds: float64(wk.shardNanos*wk.slowdown) / 1e9, StepSeconds: 0.05,
		Fault: wk.fault, Leaving: wk.leaving, Finished: wk.finished, Prepared: w.preparedReplies(wk),
	}
	if wk.hasState {
		st.StepTime.Compute = 0.001 + st.ShardSeconds*float64(len(wk.shards))
		st.StepTime.Communication = float64(w.linkTime(wk.ring)) / 1e9
		st.Update = wk.state.update
		st.Validated = uint32(wk.state.update / uint64(wk.expected.steps))
		first := max(0, wk.state.epochs-2)
		if wk.finished {
			first = 0
		}
		st.Ledger = make([]membership.LedgerEntry, 0, wk.state.epochs-first)
		for e := first; e < wk.state.epochs; e++ {
			p := &wk.state.ledger[e]
			st.Ledger = append(st.Ledger, membership.LedgerEntry{Epoch: uint32(e), From: p.from, To: p.to, Images: p.images, Hash: p.hash})
		}
	}

	w.schedule(w.networkDelay(), event{kind: eventStatus, slot: wk.slot, arg: w.storeMessage(message{conn: wk.conn, status: st})})
	if w.now < w.disorderUntil && w.rng.chance(15) {
		w.schedule(w.networkDelay(), event{kind: eventStatus, slot: wk.slot, arg: w.storeMessage(message{conn: wk.conn, status: st})})
	}
}

// startStep starts the worker's next step. In a view that only saves the state, or after the last
// update, rank 0 saves a checkpoint instead.
func (w *world) startStep(wk *worker) {
	g := wk.ring
	if wk.view.Save {
		wk.phase = membership.Paused
		if wk.rank() == 0 && wk.hasState && wk.view.CheckpointUpdate < wk.state.update {
			w.startUpload(wk)
		}
		return
	}
	if wk.nextUpdate == wk.expected.lastUpdate() {
		wk.phase = membership.Ready
		if wk.rank() != 0 || wk.view.CheckpointUpdate == wk.nextUpdate {
			wk.finished = true
		} else if wk.hasState {
			w.startUpload(wk)
		}
		w.sendStatus(wk)
		return
	}
	if len(wk.shards) == 0 {
		wk.phase = membership.Reducing
		w.enterAllReduce(wk, g)
		return
	}
	if !wk.hasState {
		return // wait for the state transfer
	}

	if wk.computedFor != wk.nextUpdate {
		wk.computedFor = wk.nextUpdate
		wk.computed = 0
	}
	todo := 0
	for _, s := range wk.shards {
		todo += int(^wk.computed >> s & 1)
	}
	wk.phase = membership.Computing
	if wk.stuck {
		return
	}
	work := int64(todo) * wk.shardNanos * wk.slowdown
	w.schedule(work+work*int64(w.rng.intN(20))/100+ms/10, event{kind: eventComputed, slot: wk.slot, token: wk.taskGeneration})
}

// onComputed marks the worker's shards as computed and enters the all-reduce.
func (w *world) onComputed(wk *worker) {
	for _, s := range wk.shards {
		wk.computed |= 1 << s
	}
	wk.progress += uint64(bits.OnesCount64(wk.computed)) + 1
	wk.phase = membership.Reducing
	w.enterAllReduce(wk, wk.ring)
}

// startUpload starts uploading a checkpoint to the coordinators, unless an upload is in progress.
func (w *world) startUpload(wk *worker) {
	if wk.uploadJob == wk.job {
		return
	}
	wk.uploadJob = wk.job
	wk.upload = wk.state
	wk.uploadID++
	w.schedule(w.rng.millisBetween(30, 250), event{kind: eventUploaded, slot: wk.slot, token: wk.incarnation, arg: wk.uploadID})
}

// onUploaded records the checkpoint of a completed upload.
func (w *world) onUploaded(wk *worker, number uint64) {
	if number != wk.uploadID || wk.uploadJob != wk.job || wk.expected == nil {
		return // the upload was superseded, or the worker has switched jobs
	}
	wk.uploadJob = ""
	run := wk.expected
	update := wk.upload.update
	run.checkpoints[update] = wk.upload
	name := checkpointName(update)
	w.proposeAsClient(membership.Command{File: &membership.File{
		Job: wk.job, Node: "a", File: membership.FileState{Path: name, Size: 1, SHA256: "s"},
	}},
		membership.Command{Checkpoint: &membership.Checkpoint{Job: wk.job, Name: name, Update: update, Files: []string{name}}})

	if wk.hasState && wk.ring != nil && wk.rank() == 0 {
		mustSaveLatest := wk.view.Save || wk.nextUpdate == run.lastUpdate()
		switch {
		case update == run.lastUpdate():
			wk.finished = true
			w.sendStatus(wk)
		case mustSaveLatest && update < wk.state.update:
			w.startUpload(wk) // that upload was of an older state
		}
	}
}

func checkpointName(update uint64) string {
	b := []byte("update-00000000")
	for i := len(b) - 1; update > 0; i-- {
		b[i] = '0' + byte(update%10)
		update /= 10
	}
	return string(b)
}

// applySum applies an all-reduce's result as one update, and verifies the resulting state against
// the reference model.
func (w *world) applySum(wk *worker, s sum) {
	r := &wk.state
	run := wk.expected
	r.hash = splitmix.Mix(r.hash + s.gradients)
	steps := uint64(run.steps)
	epoch := int(r.update / steps)
	p := &r.ledger[epoch]
	if epoch >= r.epochs {
		r.epochs = epoch + 1
		p.from = r.update
	}
	r.update++
	p.to = r.update
	p.images += s.images
	p.hash += s.fingerprints
	if r.update >= uint64(len(run.states)) || r.hash != run.states[r.update] {
		w.failf("worker %d in view %d: update %d of %s differs from the reference", wk.id, wk.view.Number, r.update, wk.job)
	}
	run.maxUpdate = max(run.maxUpdate, r.update)
}
