package drill

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"time"

	"mp/app/faultcluster"
	"mp/internal/ctxtime"
	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// killAndRestart kills a worker if it is still running, and starts it again.
func (r *drillRun) killAndRestart(number int) error {
	r.Workers[faultcluster.WorkerName(number)].Kill()
	_, err := r.StartWorker(number)
	return err
}

// drillRandomKills kills workers at random points of a step.
func drillRandomKills(ctx context.Context, r *drillRun) error {
	const times = 12
	workers := len(r.Workers)
	for i := range times {
		if !client.IsActive(r.JobStatus().GetState()) {
			return fmt.Errorf("the job finished after %d of %d kills: it is too short for this machine", i, times)
		}
		if err := ctxtime.Sleep(ctx, time.Duration(r.random.IntN(400))*time.Millisecond); err != nil { // anywhere in a step or two
			return err
		}
		if err := r.killAndRestart(1 + i%workers); err != nil {
			return err
		}
		if err := r.WaitFor(ctx, time.Minute, "two active workers", func() bool { return r.ActiveWorkers() >= 2 }); err != nil {
			return err
		}
		if err := r.waitMoreUpdates(ctx, 1); err != nil {
			return err
		}
	}
	return nil
}

// drillJoiner kills a joining worker during the state transfer, and then the worker that it copies
// from.
func drillJoiner(ctx context.Context, r *drillRun) error {
	copying := func() bool {
		w := r.findWorker("worker 3")
		return w.GetPhase() == mppb.Phase_COPYING || w.GetPhase() == mppb.Phase_FORMING || len(w.GetShards()) > 0
	}

	at := time.Now()
	for _, victim := range []int{3, 1} { // the joiner, then its source
		if _, err := r.StartWorker(3); err != nil {
			return err
		}
		if err := r.WaitFor(ctx, time.Minute, "the joining worker to copy the state", copying); err != nil {
			return err
		}
		if err := r.killAndRestart(victim); err != nil {
			return err
		}
		if victim == 3 {
			r.Workers["worker 3"].Kill()
		}
		if err := r.waitMoreUpdates(ctx, 5); err != nil {
			return err
		}
	}

	r.checkWithin("longest time without a step", r.LongestPause(at), 5*time.Second)
	return r.WaitForWorkers(ctx, 3)
}

// drillSoleSurvivor kills all workers but one at once.
func drillSoleSurvivor(ctx context.Context, r *drillRun) error {
	at := time.Now()
	for _, name := range []string{"worker 1", "worker 3"} {
		r.Workers[name].Signal(syscall.SIGKILL)
	}
	_, next, _, err := r.waitForRecovery(ctx, at)
	if err != nil {
		return err
	}
	r.checkWithin("next step", next, 5*time.Second) // time from the kill to the next commit
	return r.WaitForWorkers(ctx, 1)
}

// drillMinWorkers checks that the job pauses below --min-workers and resumes automatically.
func drillMinWorkers(ctx context.Context, r *drillRun) error {
	r.Workers["worker 2"].Signal(syscall.SIGKILL)
	if err := r.WaitFor(ctx, 20*time.Second, "the job to wait", func() bool { return r.JobStatus().GetWorkers() == 0 }); err != nil {
		return err
	}

	startUpdate := r.JobStatus().GetUpdate()
	r.check(r.JobStatus().GetReason() != "", "reason for waiting", r.JobStatus().GetReason(), "a reason")
	if _, err := r.StartWorker(2); err != nil {
		return err
	}
	at := time.Now()
	if err := r.WaitForUpdate(ctx, startUpdate+2); err != nil {
		return err
	}
	r.checkWithin("resumes automatically after", time.Since(at), 30*time.Second)
	return nil
}

// drillDuplicateDevice checks that a second worker on the same device is rejected.
func drillDuplicateDevice(ctx context.Context, r *drillRun) error {
	second, err := r.StartWorker(3, "--slot", "1") // the CPU device of worker 1
	if err != nil {
		return err
	}
	if _, err := receive(ctx, second.Done, 20*time.Second, "the second worker on the device is still running after 20 s"); err != nil {
		return err
	}

	r.check(second.Code == exitcode.BadInput, "exit status of the second worker",
		second.Cause, fmt.Sprintf("exit status %d", exitcode.BadInput))
	last := process.LastLine(second.Log, second.Name)
	r.check(strings.Contains(last, "cpu:1"), "last message", last, "names the device in use")
	return nil
}

// drillSaving kills workers while they save a checkpoint at every step. The latest checkpoint must
// stay valid.
func drillSaving(ctx context.Context, r *drillRun) error {
	const times = 6
	workers := len(r.Workers)
	leader, err := r.FindLeader(ctx)
	if err != nil {
		return err
	}

	broken := 0
	for i := range times {
		if err := r.killAndRestart(1 + i%workers); err != nil { // rank 0 saves checkpoints
			return err
		}
		run := r.RunDirectory(leader)
		if _, skipped, err := checkpoint.Latest(run); err != nil || len(skipped) > 0 { // skipped: corrupt checkpoints
			broken++
			fmt.Fprintf(r.host.Log, "  after kill %d: %v %v\n", i+1, err, skipped)
		}
		if err := r.waitMoreUpdates(ctx, 3); err != nil {
			return err
		}
	}

	r.check(broken == 0, "times the latest checkpoint was invalid", fmt.Sprint(broken), "0")
	return nil
}

// drillScale scales the job from 1 worker to 8, 3 and 8.
func drillScale(ctx context.Context, r *drillRun) error {
	for _, n := range []int{8, 3, 8} {
		for i := 1; i <= 8; i++ {
			switch running := r.IsRunning(i); {
			case i <= n && !running:
				if _, err := r.StartWorker(i); err != nil {
					return err
				}
			case i > n && running:
				r.Workers[faultcluster.WorkerName(i)].Signal(syscall.SIGTERM)
			}
		}
		if err := r.WaitForWorkers(ctx, n); err != nil {
			return err
		}
		if err := r.waitMoreUpdates(ctx, 5); err != nil {
			return err
		}
	}
	return nil
}

// drillPreempted checks that two of three workers drain when they get SIGTERM at once.
func drillPreempted(ctx context.Context, r *drillRun) error {
	return r.checkDrain(ctx, r.Workers["worker 1"], r.Workers["worker 3"])
}

// drillCrashLoop checks that a worker that crashes repeatedly is quarantined: kept out of views for
// a while.
func drillCrashLoop(ctx context.Context, r *drillRun) error {
	at := time.Now()
	quarantined := func(e *mppb.Event) bool { return e.Topic == "quarantine" }
	for range 5 {
		if err := r.killAndRestart(2); err != nil {
			return err
		}
		if err := r.WaitFor(ctx, 20*time.Second, "the worker to rejoin", func() bool { return r.workerID("worker 2") != 0 }); err != nil {
			return err
		}
		if err := r.waitMoreUpdates(ctx, 2); err != nil {
			return err
		}
		if found := r.EventsSince(at, quarantined); len(found) > 0 {
			r.check(true, "event log", found[0].Text, "a quarantine")
			return nil
		}
	}
	r.check(false, "event log", "nothing", "a quarantine after three failures within a minute")
	return nil
}

// drillChurn kills and starts random workers for 40 seconds.
func drillChurn(ctx context.Context, r *drillRun) error {
	const workers = 8

	at := time.Now()
	kills := 0
	starts := 2
	for time.Since(at) < 40*time.Second && client.IsActive(r.JobStatus().GetState()) {
		if err := ctxtime.Sleep(ctx, 500*time.Millisecond+time.Duration(r.random.IntN(1500))*time.Millisecond); err != nil {
			return err
		}
		number := 1 + r.random.IntN(workers)
		if r.IsRunning(number) {
			r.Workers[faultcluster.WorkerName(number)].Kill()
			kills++
			continue
		}
		if _, err := r.StartWorker(number); err != nil {
			return err
		}
		starts++
	}

	for i := 1; i <= 2; i++ {
		if !r.IsRunning(i) {
			if _, err := r.StartWorker(i); err != nil {
				return err
			}
		}
	}

	fmt.Fprintf(r.host.Log, "  %d kills, %d starts\n", kills, starts)
	if err := r.waitMoreUpdates(ctx, 1); err != nil {
		return err
	}
	r.checkWithin("longest time without a step", r.LongestPause(at), 30*time.Second)
	return nil
}

// drillKillAll kills all workers at once, so that the job must resume from a checkpoint.
func drillKillAll(ctx context.Context, r *drillRun) error {
	if err := r.WaitForUpdate(ctx, uint64(r.spec.CheckpointEvery)+5); err != nil { // ensures that a checkpoint exists
		return err
	}

	startUpdate := r.JobStatus().GetUpdate()
	for _, p := range r.RunningWorkers() {
		p.Kill()
	}
	for i := 1; i <= 2; i++ {
		if _, err := r.StartWorker(i); err != nil {
			return err
		}
	}

	at := time.Now()
	caughtUp := func() bool { return r.JobStatus().GetUpdate() > startUpdate && r.ActiveWorkers() > 0 }
	if err := r.WaitFor(ctx, time.Minute, "the job to pass its previous update", caughtUp); err != nil {
		return err
	}
	r.checkWithin("previous update passed after", time.Since(at), time.Minute)
	return nil
}
