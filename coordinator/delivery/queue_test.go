package delivery

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"mp/coordinator/membership"
	"mp/coordinator/runfiles"
	"mp/internal/ctxtime"
)

const job = "job-1"

var errOutage = errors.New("SlowDown")

// cluster is the Node and the Sender of a leader whose only job is running.
type cluster struct {
	t     *testing.T
	queue *Queue
	stop  func()

	mu        sync.Mutex
	state     *membership.State
	failure   error         // of every attempt
	duration  time.Duration // of an attempt, which reports no progress
	attempts  int
	version   int // of the run
	delivered int // the version that the target has
}

// simulate runs a test on a simulated clock.
func simulate(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, version: 1, stop: func() {}}
		c.state = &membership.State{Level: membership.Level, JobCount: 1, Jobs: []*membership.Job{
			{ID: job, State: membership.JobRunning, Started: 1, Directory: "run", Plan: membership.Plan{Batch: 1}},
		}}
		c.restart("bucket")
		defer func() { c.stop() }()
		test(t, c)
	})
}

// restart replaces the leader by one that has only a snapshot of the state.
func (c *cluster) restart(destination string) {
	c.stop()
	snapshot, err := json.Marshal(c.state)
	c.state = membership.New()
	if err := errors.Join(err, json.Unmarshal(snapshot, c.state)); err != nil {
		c.t.Fatal(err)
	}

	config := Config{
		Node:        c,
		Target:      membership.TargetCheckpoints,
		Destination: func() string { return destination },
		IsPermanent: func(err error) bool { return errors.Is(err, fs.ErrPermission) },
		Log:         slog.New(slog.DiscardHandler),
	}
	if destination != "" {
		config.Sender = c
	}
	c.queue = New(config)
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	running.Go(func() { c.queue.Run(ctx) })
	c.stop = func() {
		cancel()
		running.Wait()
	}
	synctest.Wait()
}

func (c *cluster) locked(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
}

func (c *cluster) ReadState(fn func(*membership.State)) { c.locked(func() { fn(c.state) }) }

func (c *cluster) Status() runfiles.NodeStatus { return runfiles.NodeStatus{IsLeader: true} }

func (c *cluster) Propose(_ context.Context, command membership.Command) (r membership.Result, err error) {
	command.Time = time.Now().UnixNano()
	c.locked(func() { r = c.state.Apply(c.state.Index+1, command) })
	return r, nil
}

func (c *cluster) Forget(string) {}

func (c *cluster) Send(ctx context.Context, _ Attempt) (err error) {
	var version int
	var duration time.Duration
	c.locked(func() {
		c.attempts++
		version = c.version
		duration = c.duration
		err = c.failure
	})
	if err = errors.Join(err, ctxtime.Sleep(ctx, duration), ctx.Err()); err == nil {
		c.locked(func() { c.delivered = version })
	}
	return err
}

func (c *cluster) apply(command membership.Command) membership.Result {
	c.t.Helper()
	r, _ := c.Propose(c.t.Context(), command)
	if r.Err != nil {
		c.t.Fatal(r.Err)
	}
	return r
}

func (c *cluster) failWith(err error) { c.locked(func() { c.failure = err }) }

func (c *cluster) endJob() {
	c.locked(func() { c.version++ })
	c.apply(membership.Command{End: &membership.End{Job: job, State: membership.JobDone}})
}

func (c *cluster) addResult(digit string) {
	c.locked(func() { c.version++ })
	sum := strings.Repeat(digit, 64)
	file := membership.FileState{Path: "results/" + sum + ".json", SHA256: sum}
	c.apply(membership.Command{File: &membership.File{Job: job, Node: "a", File: file}})
}

func (c *cluster) archiveJob() {
	spec := json.RawMessage(`{"shards":1,"batch-size":1,"epochs":1}`)
	for isArchived := false; !isArchived; {
		id := c.apply(membership.Command{Submit: &membership.Submit{Spec: spec}}).Job
		cancel := &membership.ControlJob{Job: id, Action: membership.Cancel}
		isArchived = len(c.apply(membership.Command{ControlJob: cancel}).Archived) > 0
	}
}

func (c *cluster) wantDeliveredWithin(d time.Duration) {
	c.t.Helper()
	time.Sleep(d)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.delivered != c.version {
		c.t.Errorf("the target has version %d of %d", c.delivered, c.version)
	}
	if len(c.state.Deliveries) > 0 {
		c.t.Errorf("still pending: %+v", c.state.Deliveries)
	}
}

func (c *cluster) wantFailure(want string) {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if got := c.state.DeliveriesOf(job); len(got) != 1 || got[0].Failure != want {
		c.t.Errorf("got %+v, want the failure %q", got, want)
	}
}

func TestDeliverySurvivesArchivingAndRestarts(t *testing.T) {
	for _, failure := range []error{errOutage, fs.ErrPermission} {
		simulate(t, func(t *testing.T, c *cluster) {
			c.failWith(failure)
			c.endJob()
			c.archiveJob()
			c.restart("")
			c.wantFailure("the leader was started without --checkpoints")
			c.restart("bucket")
			time.Sleep(time.Hour)
			c.wantFailure(failure.Error())
			if _, attempts := c.queue.CountFailures(); attempts > 120 {
				t.Errorf("%d attempts in an hour", attempts)
			}

			c.failWith(nil)
			c.wantDeliveredWithin(maxBackoff + 2*pollInterval)
			if failing, _ := c.queue.CountFailures(); failing != 0 {
				t.Errorf("%d runs count as failing", failing)
			}
		})
	}
}

func TestLateResultsAreDelivered(t *testing.T) {
	simulate(t, func(t *testing.T, c *cluster) {
		c.endJob()
		c.wantDeliveredWithin(time.Hour)
		c.addResult("1")
		c.wantDeliveredWithin(2 * pollInterval)

		c.archiveJob()
		c.locked(func() { c.duration = 10 * time.Second })
		time.Sleep(time.Minute)
		c.addResult("2")
		time.Sleep(5 * time.Second)
		c.addResult("3") // during the attempt for the last one
		c.wantDeliveredWithin(time.Minute)
	})
}

func TestOnlyANewDestinationGetsEndedJobsAgain(t *testing.T) {
	for destination, want := range map[string]bool{"bucket": false, "another": true} {
		simulate(t, func(t *testing.T, c *cluster) {
			c.endJob()
			c.wantDeliveredWithin(time.Hour)
			c.locked(func() { c.attempts = 0 })
			c.restart(destination)
			c.stop()
			if got := c.attempts > 0; got != want {
				t.Errorf("%s: got %d attempts", destination, c.attempts)
			}
		})
	}
}

func TestSilentAttemptFailsAndGetsMoreTime(t *testing.T) {
	simulate(t, func(t *testing.T, c *cluster) {
		c.locked(func() { c.duration = 90 * time.Second })
		c.endJob()
		time.Sleep(70 * time.Second)
		c.wantFailure("no data transferred for 1m0s: context deadline exceeded")
		c.wantDeliveredWithin(2 * time.Minute)
	})
}

func TestRemovalDropsDelivery(t *testing.T) {
	simulate(t, func(t *testing.T, c *cluster) {
		c.failWith(errOutage)
		c.endJob()
		time.Sleep(time.Minute)
		c.apply(membership.Command{ControlJob: &membership.ControlJob{Job: job, Action: membership.Remove}})
		time.Sleep(2 * pollInterval)
		if failing, _ := c.queue.CountFailures(); failing != 0 {
			t.Errorf("%d runs count as failing", failing)
		}
	})
}

// Both outlast a short outage, and return a permanent error at once.
func TestAwaitAndFlushAreBounded(t *testing.T) {
	waits := map[string]func(*cluster) error{
		"Await": func(c *cluster) error { return c.queue.Await(c.t.Context(), job) },
		"Flush": func(c *cluster) error {
			c.stop()
			return c.queue.Flush(c.t.Context(), time.Minute)
		},
	}
	for name, wait := range waits {
		for _, outage := range []struct {
			failure, want error
			length        time.Duration
		}{
			{failure: errOutage, length: 10 * time.Second},
			{failure: errOutage, length: 2 * time.Minute, want: errOutage},
			{failure: fs.ErrPermission, length: time.Millisecond, want: fs.ErrPermission},
		} {
			simulate(t, func(t *testing.T, c *cluster) {
				c.failWith(outage.failure)
				defer time.AfterFunc(outage.length, func() { c.failWith(nil) }).Stop()
				if err := wait(c); !errors.Is(err, outage.want) {
					t.Errorf("%s, outage of %s: got %v, want %v", name, outage.length, err, outage.want)
				}
			})
		}
	}
}
