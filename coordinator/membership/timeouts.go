package membership

import "time"

// TimeoutConfig holds all timeouts of a cluster. They are derived from FailAfter.
type TimeoutConfig struct {
	FailAfter      time.Duration // time without a heartbeat after which a worker has failed
	Heartbeat      time.Duration // maximum interval between a worker's heartbeats; longer above workersPerHeartbeat workers
	Election       time.Duration // raft election timeout
	Grace          time.Duration // time for workers to reconnect after a leader change
	FaultWait      time.Duration // time to wait for the blamed worker's heartbeat after a fault report, before the view is replaced
	Settle         time.Duration // time that a new job with enough workers waits for more
	Gather         time.Duration // time after the last join that a job with automatic options waits for more workers
	Expect         time.Duration // upper limit of that wait, and of the waits for expected or restarting workers
	Reply          time.Duration // time for a worker to report whether it has a dataset, and for an election to end
	JoinEvery      time.Duration // minimum age of a view that is replaced only to add workers
	RebalanceEvery time.Duration // minimum age of a view that is replaced only to rebalance shards
	StateWait      time.Duration // time for a worker with the training state to reconnect before the job rolls back
	StuckAfter     time.Duration // time without progress until a worker is reported; after twice that it is removed if it blocks others
	PauseAfter     time.Duration // time that workers continue to train without a coordinator
	Window         time.Duration // sliding window in which the faults of a worker or device are counted
	Progress       time.Duration // minimum interval between the raft commands that commit a job's updates
	Drain          time.Duration // time that a leaving worker waits to be released, extended while saving makes progress
}

// maxGather limits the waits for workers that may never come. Unlike a timeout, such a wait always elapses.
const maxGather = 10 * time.Second

// Timeouts derives all timeouts from failAfter. At 1 s, a killed worker is detected immediately and
// a silent one after 1.0 to 1.1 s.
func Timeouts(failAfter time.Duration) TimeoutConfig {
	return TimeoutConfig{
		FailAfter:      failAfter,
		Heartbeat:      failAfter / 10,
		Election:       failAfter / 2,
		Grace:          2 * failAfter,
		FaultWait:      failAfter / 20,
		Settle:         min(failAfter/2, maxGather),
		Gather:         min(5*failAfter, maxGather),
		Reply:          5 * failAfter,
		Expect:         30 * failAfter,
		JoinEvery:      failAfter,
		RebalanceEvery: 5 * failAfter,
		StateWait:      2 * failAfter,
		StuckAfter:     10 * failAfter,
		PauseAfter:     20 * failAfter,
		Window:         60 * failAfter,
		Progress:       failAfter / 10,
		Drain:          8 * failAfter,
	}
}

// workersPerHeartbeat is the cluster size above which the heartbeat interval grows, so that the
// leader's load stays constant.
const workersPerHeartbeat = 300

// HeartbeatInterval returns the maximum interval between a worker's heartbeats in a cluster of the given size.
// It is Heartbeat for up to workersPerHeartbeat workers, and at most FailAfter/3.
func (t TimeoutConfig) HeartbeatInterval(workers int) time.Duration {
	return min(max(t.Heartbeat, t.Heartbeat*time.Duration(workers)/workersPerHeartbeat), max(t.FailAfter/3, t.Heartbeat))
}
