package sim

import (
	"fmt"
	"time"

	"mp/coordinator/membership"
	"mp/internal/splitmix"
)

// mutation is a deliberate bug, used to test that the simulation detects violations.
type mutation int

// The mutations.
const (
	noMutation   mutation = iota
	noFencing             // a worker stays in its old ring if the new view has the same size
	earlyClaim            // a worker reports the state before its transfer is complete
	eagerCommit           // an update is committed as soon as one worker has it
	doubleShards          // a worker also computes the shards of its previous view
	noDetection           // the leader is not notified of broken sessions or rings
	noPriority            // priorities are ignored
	numMutations
)

// String names the mutation.
func (m mutation) String() string {
	return [...]string{
		"none", "no fencing", "state reported too early", "progress committed too early", "old shards computed as well",
		"broken sessions undetected", "priorities ignored",
	}[m]
}

// Config configures a simulation.
type Config struct {
	FailAfter time.Duration // time without a heartbeat after which a worker has failed
	mutation  mutation
	Replay    bool // at the end, apply the raft log to a second State, through a snapshot, and compare the two
}

// DefaultConfig returns the configuration of a cluster without mutations.
func DefaultConfig() Config { return Config{FailAfter: time.Second} }

// FaultKind is a type of injected fault.
type FaultKind int

// The faults.
const (
	Kill           FaultKind = iota // a worker's process dies, and its connections are reset
	PowerOff                        // a worker's host dies, without resets
	Stop                            // a worker is suspended for a while
	SessionBreak                    // a worker's connection to the leader breaks
	RingBreak                       // a ring's connection breaks
	LeaderCrash                     // the leader dies
	LeaderFreeze                    // the leader is suspended for a while
	SlowDisk                        // raft commits are slow
	CutOff                          // a worker is partitioned from the leader
	Loss                            // some of a worker's messages are lost
	Disorder                        // messages are delayed, duplicated and reordered
	SlowWorker                      // a worker computes slowly
	StuckWorker                     // a worker sends heartbeats but makes no progress
	DrainWorker                     // a worker requests to leave
	NewWorker                       // a worker is added
	KillMany                        // two workers die
	KillAll                         // all workers die
	KillWithLeader                  // a worker and the leader die
	ControlJob                      // a job is paused or drained
	FaultKinds                      // the number of kinds
)

// String returns the fault's display name.
func (f FaultKind) String() string {
	return [...]string{
		"worker killed", "worker's host off", "worker stopped, continued", "session broken", "ring broken", "leader killed",
		"leader stopped, continued", "slow disk", "worker cut off from leader", "messages lost", "messages late, twice, out of order",
		"worker slow", "worker stuck", "worker drained", "worker joins", "several killed", "all killed", "worker and leader killed",
		"job paused, drained, resumed",
	}[f]
}

// Result is the outcome of one simulation.
type Result struct {
	Seed       uint64
	Violation  string // the first violated invariant; empty: none
	Faults     [FaultKinds]int
	Steps      int           // updates that a ring completed
	Views      int           // views committed
	Leaders    int           // leaders elected
	RollBacks  int           // times that all workers with the training state were lost
	Standbys   int           // workers put on standby
	Concurrent int           // most jobs that had workers at once
	Moves      int           // workers that left an unfinished job for another
	Switches   int           // workers that restarted with another arithmetic
	StaleSteps int           // steps of a stale view, by workers that were presumed dead
	Events     int           // simulation events handled
	Virtual    time.Duration // simulated time
	Recoveries []Recovery    // of the faults that stopped a ring of several workers
}

// Recovery is the time from a fault to the next completed step.
type Recovery struct {
	Kind     FaultKind
	Time     time.Duration
	Isolated bool // no other fault overlapped with it
}

// Run simulates one random sequence of faults. The result depends only on the seed and the
// configuration.
func Run(seed uint64, c Config) Result {
	w := newWorld(seed, c)
	for w.result.Violation == "" && !w.done && len(w.events.heap) > 0 {
		e := w.events.pop()
		w.now = e.at
		w.result.Events++
		w.handle(e)
	}
	if w.result.Violation == "" {
		w.checkFinalState()
	}
	w.result.Virtual = time.Duration(w.now)
	return w.result
}

// world is the complete state of a simulation. Times are virtual nanoseconds.
type world struct {
	config   Config
	timeouts membership.TimeoutConfig
	rng      rng
	events   eventQueue
	now      int64
	result   Result
	done     bool

	state *membership.State
	index uint64     // of the last raft entry
	log   []logEntry // with Config.Replay

	leader        *leaderLoop // nil during an election
	term          uint32
	pending       []*proposal // not committed yet
	proposals     []*proposal // by number
	commitAt      int64       // commit time of the newest proposal
	slowDiskUntil int64       // time until which the leader's disk is slow
	flakySessions bool        // no session lasts longer than two seconds until the last fault
	slowHost      int16       // a host whose link to the others is slow; it may not exist
	disorderUntil int64       // time until which messages are delayed, duplicated and reordered

	workers      []*worker
	messages     []message        // pool of messages in flight
	freeMessages []uint64         // unused indices of messages
	lastConn     uint64           // the newest connection number
	rings        map[uint64]*ring // by view number

	sharedCluster bool  // the workers are heterogeneous, and jobs have different datasets, priorities and limits
	images        int   // of dataset 0
	lastJoin      int64 // when a worker last joined
	jobs          []*expectedRun
	faultsLeft    int
	faultsEndedAt int64 // when fault injection ended; 0: it has not
	impaired      int   // workers that are stopped, slow or stuck
	faultAt       int64 // time of the fault whose recovery is being timed; 0: none
	faultKind     FaultKind
	faultView     uint64 // the view that this fault broke
	faultJob      *expectedRun
	faultsOverlap bool  // another fault overlaps with that one
	lastFaultAt   int64 // time of the last fault
	lastProgress  int64 // when a job last made progress or changed its state
}

// isFlakyNow reports whether sessions are still being broken periodically.
func (w *world) isFlakyNow() bool { return w.flakySessions && w.faultsEndedAt == 0 }

type logEntry struct {
	index   uint64
	command membership.Command
}

// expectedRun is the reference model of a job: the results that an undisturbed run would have.
type expectedRun struct {
	membership.Submit // the command that submitted it
	dataset           int
	shards            int
	batch             int
	images            int
	steps             int // per epoch
	epochs            int
	states            []uint64                 // hash of the training state after each number of updates
	prefixSums        []uint64                 // element i is the sum of the fingerprints (index hashes) of images 0 to i-1
	checkpoints       map[uint64]trainingState // by update
	maxUpdate         uint64                   // the highest update that any worker has reached

	lastSteppedView uint64 // view of the newest ring that completed a step
	arithmetic      string // of its first worker
	starved         int    // consecutive checks at which it could have had workers
}

// trainingState is a simulated worker's training state.
type trainingState struct {
	update uint64
	hash   uint64
	ledger [maxEpochs]epochLedger // by epoch
	epochs int                    // entries of ledger in use
}

// epochLedger counts the images of updates [from, to) of an epoch, and sums their fingerprints.
type epochLedger struct {
	from, to     uint64
	images, hash uint64
}

const maxEpochs = 6

// newWorld returns a random cluster with its leader, workers and jobs, and schedules the first
// fault.
func newWorld(seed uint64, c Config) *world {
	w := &world{
		config: c, timeouts: membership.Timeouts(c.FailAfter), rng: rng(splitmix.Mix(seed + 1)),
		state: membership.New(), rings: map[uint64]*ring{},
	}
	w.result.Seed = seed
	w.events.heap = make([]event, 0, 256)
	w.faultsLeft = 3 + w.rng.intN(10)
	w.flakySessions = w.rng.chance(15)
	w.slowHost = int16(seed % 8) // at most four hosts exist
	w.sharedCluster = seed%3 != 0
	w.images = 20 + w.rng.intN(60)

	w.apply(&proposal{commands: []membership.Command{{SetLevel: &membership.SetLevel{Level: membership.Level}}}})
	workers := 1 + w.rng.intN(5)
	if w.sharedCluster {
		workers += 3
		if w.rng.chance(20) {
			w.faultsLeft = 0
			w.flakySessions = false
		}
	}

	w.electLeader()
	for range workers {
		w.addWorker()
	}
	w.submitJobs()
	w.schedule(w.rng.millisBetween(300, 1500), event{kind: eventFault})
	w.schedule(1000*ms, event{kind: eventCheck})
	return w
}

// newExpectedRun chooses a job's shards, batch size and epochs at random, and computes its state
// after every update.
func newExpectedRun(w *world, s *membership.Submit, dataset int) *expectedRun {
	run := &expectedRun{
		Submit: *s, dataset: dataset, images: int(w.dataset(dataset).TrainImages), checkpoints: map[uint64]trainingState{},
		shards: 1 + w.rng.intN(8), batch: 4 + w.rng.intN(13), epochs: 1 + w.rng.intN(maxEpochs),
	}
	if w.sharedCluster { // long enough to overlap
		run.batch = 4 + run.batch%4
		run.epochs = max(run.epochs, 3)
	}
	run.steps = (run.images-1)/run.batch + 1 // independent of sharding.Epoch, which the simulation checks

	run.prefixSums = make([]uint64, run.images+1)
	for id := range run.images {
		run.prefixSums[id+1] = run.prefixSums[id] + membership.Fingerprint(int32(id))
	}

	total := run.steps * run.epochs
	run.states = make([]uint64, total+1)
	for u := range total {
		sum := uint64(0)
		for s := range run.shards {
			sum += run.gradient(uint64(u), s)
		}
		run.states[u+1] = splitmix.Mix(run.states[u] + sum)
	}
	return run
}

// lastUpdate returns the job's total number of updates.
func (run *expectedRun) lastUpdate() uint64 { return uint64(len(run.states) - 1) }

// gradient returns the simulated gradient of one shard in an update.
func (run *expectedRun) gradient(update uint64, shard int) uint64 {
	return splitmix.Mix(update<<20 + uint64(shard) + 1)
}

// imageRange returns the images [from, to) of one shard in an update.
func (run *expectedRun) imageRange(update uint64, shard int) (from, to int) {
	first := int(update%uint64(run.steps)) * run.batch
	size := min(run.batch, run.images-first)
	return first + size*shard/run.shards, first + size*(shard+1)/run.shards
}

// expectedRunOf returns the reference model of the job with the given ID, or nil.
func (w *world) expectedRunOf(id string) *expectedRun {
	j := w.state.Job(id)
	for _, run := range w.jobs {
		if j != nil && run.Directory == j.Directory {
			return run
		}
	}
	return nil
}

// schedule enqueues an event after a delay in nanoseconds.
func (w *world) schedule(delay int64, e event) {
	e.at = w.now + delay
	w.events.push(e)
}

// failf records a violation, unless there is an earlier one.
func (w *world) failf(format string, args ...any) {
	if w.result.Violation == "" {
		w.result.Violation = fmt.Sprintf("at %.3f s: ", float64(w.now)/1e9) + fmt.Sprintf(format, args...)
	}
}

// handle dispatches an event. It drops a stale one, whose token no longer matches the generation
// counter of the worker that it was scheduled with, and defers those of a suspended worker. The
// counter incarnation changes when the process starts or exits, taskGeneration when its work in a view
// is cancelled, transfer when its state transfer is, and impairment when the pending end of an
// injected fault (eventHeal) is.
func (w *world) handle(e event) {
	var wk *worker
	if int(e.slot) < len(w.workers) {
		wk = w.workers[e.slot]
	}
	switch e.kind {
	case eventDial, eventHeartbeat, eventRestart, eventUploaded:
		if e.token != wk.incarnation {
			return
		}
	case eventRingFormed, eventStateLoaded, eventComputed, eventReduced:
		if e.token != wk.taskGeneration || !wk.alive {
			if e.kind == eventReduced {
				w.freeMessage(e.arg)
			}
			return
		}
	case eventStateCopied:
		if e.token != wk.transfer || !wk.alive {
			return
		}
	case eventHeal:
		if e.token != wk.impairment {
			return
		}
	}

	if wk != nil && wk.stopped {
		switch e.kind {
		case eventDial, eventHeartbeat, eventRingFormed, eventStateLoaded, eventComputed, eventReduced,
			eventStateCopied, eventUploaded, eventMessage, eventConnectionLost, eventRingBroken:
			wk.deferred = append(wk.deferred, e) // handled when the process resumes
			return
		}
	}

	switch e.kind {
	case eventDial:
		w.dial(wk)
	case eventHello, eventStatus, eventReset, eventDecide:
		w.handleLeaderEvent(e)
	case eventMessage:
		w.onMessage(wk, e.arg)
	case eventConnectionLost:
		// The timeout for the leader's reply to a Hello does not apply once the session is open
		// (welcomedAt is set), unless sessions are flaky.
		if e.token != helloTimeout || wk.welcomedAt == 0 || w.isFlakyNow() {
			w.onConnectionLost(wk, e.arg)
		}
	case eventHeartbeat:
		w.onHeartbeat(wk)
	case eventCommit:
		w.commit(w.proposals[e.arg-1])
	case eventElected:
		w.electLeader()
	case eventRingFormed:
		w.onRingFormed(wk)
	case eventStateLoaded:
		w.onStateLoaded(wk)
	case eventComputed:
		w.onComputed(wk)
	case eventReduced:
		w.onReduced(wk, e.arg)
	case eventRingBroken:
		w.onRingBroken(wk, e.arg)
	case eventStateCopied:
		w.onStateCopied(wk)
	case eventUploaded:
		w.onUploaded(wk, e.arg)
	case eventFault:
		w.nextFault()
	case eventRestart:
		w.restart(wk)
	case eventHeal:
		w.heal(wk)
	case eventClient:
		w.propose(w.proposals[e.arg-1])
	case eventCheck:
		w.checkLiveness()
	}
}
