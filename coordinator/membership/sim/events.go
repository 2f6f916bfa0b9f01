package sim

import "mp/internal/splitmix"

// event is an entry of the simulation's event queue. The meaning of its fields depends on its kind.
//
// A token is the leader's term or the value of one of the worker's generation counters; the event
// is dropped if that has changed. The counter incarnation changes when the process starts or exits,
// taskGeneration when its work in a view is cancelled, transfer when its state transfer is, and
// impairment when a pending eventHeal is.
type event struct {
	at    int64  // virtual nanoseconds
	seq   uint32 // insertion order, which breaks ties
	kind  eventKind
	slot  int16  // index of the worker
	token uint32 // generation for which the event is valid
	arg   uint64 // the number of a pooled message, connection, proposal, view or upload
}

// eventKind is the type of an event.
type eventKind uint8

const (
	eventDial           eventKind = iota // the worker connects to the leader; token: incarnation
	eventHello                           // a worker's request to join reaches the leader; arg: message
	eventStatus                          // a worker's heartbeat reaches the leader; arg: message
	eventReset                           // the leader detects the end of a connection; arg: connection
	eventMessage                         // a message reaches the worker; arg: message
	eventConnectionLost                  // the worker detects the end of a connection; arg: connection
	eventHeartbeat                       // the worker's heartbeat timer fires; token: incarnation
	eventCommit                          // raft commits a proposal; arg: proposal
	eventDecide                          // the leader's timer fires; token: term
	eventElected                         // a new leader is elected
	eventRingFormed                      // the worker's ring has formed; token: taskGeneration
	eventStateLoaded                     // the worker has loaded its initial state; token: taskGeneration
	eventComputed                        // the worker has computed its gradients; token: taskGeneration
	eventReduced                         // the worker has the all-reduce's result; token: taskGeneration, arg: message
	eventRingBroken                      // the worker detects a broken ring; arg: view
	eventStateCopied                     // the worker's state transfer completes; token: transfer
	eventUploaded                        // the worker's upload completes; token: incarnation, arg: upload
	eventFault                           // the next fault is injected
	eventRestart                         // the worker restarts; token: incarnation
	eventHeal                            // the worker is no longer stopped, slow or stuck; token: impairment
	eventClient                          // a client sends a request; arg: proposal
	eventCheck                           // the periodic liveness check
)

// eventQueue is a min-heap of events, ordered by time and then by insertion.
type eventQueue struct {
	heap []event
	seq  uint32
}

func (q *eventQueue) less(i, j int) bool {
	a, b := &q.heap[i], &q.heap[j]
	if a.at != b.at {
		return a.at < b.at
	}
	return a.seq < b.seq
}

func (q *eventQueue) push(e event) {
	q.seq++
	e.seq = q.seq
	q.heap = append(q.heap, e)
	for i := len(q.heap) - 1; i > 0; {
		parent := (i - 1) / 2
		if !q.less(i, parent) {
			return
		}
		q.heap[i], q.heap[parent] = q.heap[parent], q.heap[i]
		i = parent
	}
}

func (q *eventQueue) pop() event {
	top := q.heap[0]
	last := len(q.heap) - 1
	q.heap[0] = q.heap[last]
	q.heap = q.heap[:last]
	for i := 0; ; {
		child := 2*i + 1
		if child >= last {
			return top
		}
		if child+1 < last && q.less(child+1, child) {
			child++
		}
		if !q.less(child, i) {
			return top
		}
		q.heap[i], q.heap[child] = q.heap[child], q.heap[i]
		i = child
	}
}

// rng is a SplitMix64 random number generator.
type rng uint64

func (d *rng) next() uint64 {
	*d += splitmix.Gamma
	return splitmix.Mix(uint64(*d))
}

// intN returns a uniform number in [0, n).
func (d *rng) intN(n int) int { return int(d.next() >> 33 % uint64(n)) }

// chance returns true with the given probability in percent.
func (d *rng) chance(percent int) bool { return d.intN(100) < percent }

const ms = 1_000_000 // virtual nanoseconds

// millisBetween returns a uniform duration between low and high milliseconds, in nanoseconds.
func (d *rng) millisBetween(low, high int64) int64 {
	return low*ms + int64(d.next()>>1%uint64((high-low)*ms+1))
}
