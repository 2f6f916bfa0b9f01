package drill

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"mp/checkpoint"
	"mp/localcluster"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// revive starts a worker again, whatever it has died of.
func (r *drillRun) revive(number int) error {
	p := r.Workers[workerName(number)]
	p.Signal(syscall.SIGKILL)
	<-p.Done
	_, err := r.StartWorker(number)
	return err
}

func drillMoments(ctx context.Context, r *drillRun) error {
	const workers, times = 3, 12
	if err := r.startWorkers(ctx, workers); err != nil {
		return err
	}
	for i := range times {
		if !client.Active(r.Now().GetState()) {
			return fmt.Errorf("the job finished after %d of %d kills: it is too short for this machine", i, times)
		}
		if err := rest(ctx, time.Duration(r.random.IntN(400))*time.Millisecond); err != nil { // anywhere in a step or two
			return err
		}
		if err := r.revive(1 + i%workers); err != nil {
			return err
		}
		if err := r.until(ctx, time.Minute, "two active workers", func() bool { return r.computing() >= 2 }); err != nil {
			return err
		}
		if err := r.more(ctx, 1); err != nil {
			return err
		}
	}
	return nil
}

func drillJoiner(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	copying := func() bool {
		for _, w := range r.workersNow() {
			if strings.HasPrefix(w.Name, "worker 3") && (w.Phase == mppb.Phase_COPYING || w.Phase == mppb.Phase_FORMING || len(w.Shards) > 0) {
				return true
			}
		}
		return false
	}
	at := time.Now()
	for _, victim := range []int{3, 1} { // the joiner, then its source
		if _, err := r.StartWorker(3); err != nil {
			return err
		}
		if err := r.until(ctx, time.Minute, "the joining worker to copy the state", copying); err != nil {
			return err
		}
		if err := r.revive(victim); err != nil {
			return err
		}
		if victim == 3 {
			r.Workers["worker 3"].Signal(syscall.SIGKILL)
			<-r.Workers["worker 3"].Done
		}
		if err := r.more(ctx, 5); err != nil {
			return err
		}
	}
	r.within("longest time without a step", r.longestPause(at), 5*time.Second)
	return r.UntilWorkers(ctx, 3)
}

func drillLast(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 3); err != nil {
		return err
	}
	at := time.Now()
	for _, name := range []string{"worker 1", "worker 3"} {
		r.Workers[name].Signal(syscall.SIGKILL)
	}
	_, next, _, err := r.answered(ctx, at)
	if err != nil {
		return err
	}
	r.within("next step", next, 5*time.Second)
	return r.UntilWorkers(ctx, 1)
}

func drillMinimum(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	r.Workers["worker 2"].Signal(syscall.SIGKILL)
	if err := r.until(ctx, 20*time.Second, "the job to wait", func() bool { return r.Now().GetWorkers() == 0 }); err != nil {
		return err
	}
	stood := r.Now().GetUpdate()
	r.check(r.Now().GetReason() != "", "reason for waiting", r.Now().GetReason(), "a reason")
	if _, err := r.StartWorker(2); err != nil {
		return err
	}
	at := time.Now()
	if err := r.UntilUpdate(ctx, stood+2); err != nil {
		return err
	}
	r.within("resumes automatically after", time.Since(at), 30*time.Second)
	return nil
}

func drillTwice(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	second, err := r.StartWorker(3, "--slot", "1")
	if err != nil {
		return err
	}
	select {
	case <-second.Done:
	case <-time.After(20 * time.Second):
		return fmt.Errorf("the second worker on the device is still running after 20 s")
	case <-ctx.Done():
		return ctx.Err()
	}
	r.check(second.Code == localcluster.ExitBadInput, "exit status of the second worker", second.Cause, fmt.Sprintf("exit status %d", localcluster.ExitBadInput))
	r.check(strings.Contains(localcluster.LastLine(second.Log, second.Name), "cpu:1"), "last message", localcluster.LastLine(second.Log, second.Name), "names the device in use")
	return nil
}

func drillSaving(ctx context.Context, r *drillRun) error {
	const workers, times = 2, 6
	if err := r.startWorkers(ctx, workers); err != nil {
		return err
	}
	leader, err := r.leader(ctx)
	if err != nil {
		return err
	}
	broken := 0
	for i := range times {
		if err := r.revive(1 + i%workers); err != nil { // the first in rank writes
			return err
		}
		run := filepath.Join(r.Dir, leader.ID, "runs", r.Now().GetDirectory())
		if _, passedOver, err := checkpoint.Latest(run); err != nil || len(passedOver) > 0 {
			broken++
			fmt.Fprintf(r.out, "  after kill %d: %v %v\n", i+1, err, passedOver)
		}
		if err := r.more(ctx, 3); err != nil {
			return err
		}
	}
	r.check(broken == 0, "times the latest checkpoint was invalid", fmt.Sprint(broken), "0")
	return nil
}

func drillScale(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 1); err != nil {
		return err
	}
	for _, n := range []int{8, 3, 8} {
		for i := 1; i <= 8; i++ {
			p := r.Workers[workerName(i)]
			runs := p != nil && slices.Contains(r.running(), p)
			switch {
			case i <= n && !runs:
				if _, err := r.StartWorker(i); err != nil {
					return err
				}
			case i > n && runs:
				p.Signal(syscall.SIGTERM)
			}
		}
		if err := r.UntilWorkers(ctx, n); err != nil {
			return err
		}
		if err := r.more(ctx, 5); err != nil {
			return err
		}
	}
	return nil
}

func drillPreempted(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 3); err != nil {
		return err
	}
	return r.drained(ctx, r.Workers["worker 1"], r.Workers["worker 3"])
}

func drillLemon(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 3); err != nil {
		return err
	}
	at := time.Now()
	quarantined := func(e *mppb.Event) bool { return e.Topic == "quarantine" }
	for range 5 {
		if err := r.revive(2); err != nil {
			return err
		}
		if err := r.until(ctx, 20*time.Second, "the worker to rejoin", func() bool { return r.identity("worker 2") != 0 }); err != nil {
			return err
		}
		if err := r.more(ctx, 2); err != nil {
			return err
		}
		if found := r.eventsSince(at, quarantined); len(found) > 0 {
			r.check(true, "told", found[0].Text, "a quarantine")
			return nil
		}
	}
	r.check(false, "told", "nothing", "a quarantine after three failures within a minute")
	return nil
}

func drillChurn(ctx context.Context, r *drillRun) error {
	const workers = 8
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	at := time.Now()
	kills, starts := 0, 2
	for time.Since(at) < 40*time.Second && client.Active(r.Now().GetState()) {
		if err := rest(ctx, 500*time.Millisecond+time.Duration(r.random.IntN(1500))*time.Millisecond); err != nil {
			return err
		}
		number := 1 + r.random.IntN(workers)
		p := r.Workers[workerName(number)]
		if p != nil && slices.Contains(r.running(), p) {
			p.Signal(syscall.SIGKILL)
			<-p.Done
			kills++
			continue
		}
		if _, err := r.StartWorker(number); err != nil {
			return err
		}
		starts++
	}
	for i := 1; i <= 2; i++ {
		if p := r.Workers[workerName(i)]; p == nil || !slices.Contains(r.running(), p) {
			if _, err := r.StartWorker(i); err != nil {
				return err
			}
		}
	}
	fmt.Fprintf(r.out, "  %d kills, %d starts\n", kills, starts)
	if err := r.more(ctx, 1); err != nil {
		return err
	}
	r.within("longest time without a step", r.longestPause(at), 30*time.Second)
	return nil
}

func drillEverybody(ctx context.Context, r *drillRun) error {
	if err := r.startWorkers(ctx, 2); err != nil {
		return err
	}
	if err := r.UntilUpdate(ctx, uint64(r.spec.CheckpointEvery)+5); err != nil { // there is a checkpoint
		return err
	}
	stood := r.Now().GetUpdate()
	for _, p := range r.running() {
		p.Signal(syscall.SIGKILL)
		<-p.Done
	}
	for i := 1; i <= 2; i++ {
		if _, err := r.StartWorker(i); err != nil {
			return err
		}
	}
	at := time.Now()
	if err := r.until(ctx, time.Minute, "the job to pass its previous update", func() bool { return r.Now().GetUpdate() > stood && r.computing() > 0 }); err != nil {
		return err
	}
	r.within("previous update passed after", time.Since(at), time.Minute)
	return nil
}
