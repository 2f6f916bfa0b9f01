package drill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"mp/app/faultcluster"
	"mp/coordinator/membership"
	"mp/internal/exitcode"
	"mp/internal/median"
	"mp/internal/process"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/worker"
)

// All returns all drills, ordered by number. Name is the command-line argument that selects a
// drill; Description indicates what it does.
func All() []Drill {
	crash := func(s syscall.Signal, times int) func(context.Context, *drillRun) error {
		return func(ctx context.Context, r *drillRun) error { return r.crashWorkers(ctx, s, times) }
	}
	const (
		long   = 40 * time.Second
		longer = 80 * time.Second
		small  = job.ModelSimpleNet // for drills with slow links or small disks
	)
	return []Drill{
		{Number: 1, Name: "kill", Description: "a worker is killed (kill -9) and restarted, six times", workers: 3, run: crash(syscall.SIGKILL, 6)},
		{Number: 2, Name: "term", Description: "SIGTERM to a worker", workers: 3, run: drillTerm},
		{Number: 3, Name: "stop", Description: "SIGSTOP to a worker, later SIGCONT", workers: 3, run: drillStop},
		{Number: 4, Name: "segv", Description: "a worker crashes (SIGSEGV) and is restarted", workers: 3, run: crash(syscall.SIGSEGV, 1)},
		{Number: 5, Name: "memory", Description: "a worker runs out of memory in a step (a real allocator error, for a 64 TiB request)",
			run: drillFault(worker.FaultMemory, "can't allocate memory", "lower --batch-size, raise --shards")},
		{Number: 5, Name: "device", Description: "a worker gets a simulated CUDA illegal memory access; no GPU is needed",
			run: drillFault(worker.FaultDevice, "illegal memory access", "")},
		{Number: 6, Name: "exception", Description: "libtorch throws an exception in a worker's step",
			run: drillFault(worker.FaultException, "matmul [2 3] x [2 3]", "")},
		{Number: 7, Name: "slow", Description: "a worker is throttled to 10 % of its CPU time", duration: long, workers: 2, run: drillSlow},
		{Number: 8, Name: "cut", Description: "two of three workers cannot reach each other, but both reach the third and the coordinator",
			useNamespaces: true, model: small, workers: 3, run: drillCut},
		{Number: 8, Name: "one-way", Description: "packets from one worker to another are lost, but not those in the other direction",
			useNamespaces: true, model: small, workers: 3, run: drillOneWay},
		{Number: 8, Name: "loss", Description: "5 % packet loss on every link", useNamespaces: true, model: small, workers: 3, run: drillLoss},
		{Number: 8, Name: "delay", Description: "100 ms latency on every link", useNamespaces: true, model: small, workers: 3, run: drillDelay},
		{Number: 8, Name: "half-open", Description: "a host loses power, leaving half-open connections on all other hosts",
			useNamespaces: true, model: small, workers: 3, run: drillHalfOpen},
		{Number: 9, Name: "sender", Description: "a worker's bandwidth is limited to 2 MiB/s", useNamespaces: true, model: small, workers: 2, run: drillSlowSender},
		{Number: 9, Name: "standby", Description: "a second worker joins over a link of 4 Mbit/s",
			useNamespaces: true, standby: true, model: small, duration: long, workers: 1, run: drillStandby},
		{Number: 10, Name: "moments", Description: "workers die at random moments of a step, twelve times", duration: long, workers: 3, run: drillRandomKills},
		{Number: 11, Name: "joiner", Description: "a joining worker dies during the state transfer; then its source worker dies",
			duration: long, workers: 2, run: drillJoiner},
		{Number: 12, Name: "last", Description: "all workers but one die at once", workers: 3, run: drillSoleSurvivor},
		{Number: 13, Name: "minimum", Description: "the number of workers falls below --min-workers, and recovers",
			minWorkers: 2, workers: 2, run: drillMinWorkers},
		{Number: 14, Name: "leader", Description: "the leader of three coordinators is killed", coordinators: 3, duration: long, workers: 2, run: drillLeader},
		{Number: 15, Name: "coordinators", Description: "a follower is killed, then a majority, then all; all are restarted",
			coordinators: 3, duration: longer, workers: 2, run: drillCoordinators},
		{Number: 16, Name: "partition", Description: "the leader of three coordinators is partitioned from the network, then reconnects",
			coordinators: 3, useNamespaces: true, model: small, duration: long, workers: 2, run: drillPartition},
		{Number: 16, Name: "frozen", Description: "the leader of three coordinators is stopped (SIGSTOP), and continues later",
			coordinators: 3, duration: long, workers: 2, run: drillFrozen},
		{Number: 17, Name: "log-disk", Description: "the raft log's disk is full for three times --fail-after",
			smallDiskDir: "data", model: small, workers: 2, run: drillLogDisk},
		{Number: 17, Name: "checkpoint-disk", Description: "the checkpoint disk is full for three checkpoints",
			smallDiskDir: "runs", nats: true, model: small, workers: 2, run: drillCheckpointDisk},
		{Number: 18, Name: "twice", Description: "two workers claim one device", workers: 2, run: drillDuplicateDevice},
		{Number: 19, Name: "clock", Description: "the wall clock jumps an hour forward and two back, on a worker's host and then the coordinator's",
			duration: long, run: drillClock},
		{Number: 20, Name: "saving", Description: "the worker that saves checkpoints repeatedly dies while saving",
			spec: func(s *job.Spec) { s.CheckpointEvery = 1 }, workers: 2, run: drillSaving},
		{Number: 21, Name: "half-saved", Description: "the worker that saves checkpoints dies halfway through an upload, four times",
			duration: long, workers: 2, run: drillPartialUpload},
		{Number: 22, Name: "scale", Description: "1, 8, 3, 8 workers", duration: longer, spec: useEightShards, workers: 1, run: drillScale},
		{Number: 23, Name: "nats", Description: "the NATS server is killed and restarted ten seconds later",
			nats: true, duration: long, workers: 2, run: drillNATS},
		{Number: 24, Name: "preempted", Description: "SIGTERM to two of three workers at once", workers: 3, run: drillPreempted},
		{Number: 25, Name: "lemon", Description: "one worker dies repeatedly", duration: long, workers: 3, run: drillCrashLoop},
		{Number: 26, Name: "attack", Description: "workers are killed in the inner loop of adversarial training, six times", duration: long,
			spec: trainAgainstPGD, workers: 3, run: crash(syscall.SIGKILL, 6)},
		{Number: 27, Name: "chunk", Description: "a gradient bit flips between two workers, undetected by the TCP checksum",
			useNamespaces: true, model: small, workers: 2, run: drillCorruptGradient},
		{Number: 27, Name: "copy", Description: "a bit flips in the state that a joining worker copies", useNamespaces: true, model: small, workers: 1, run: drillCorruptState},
		{Number: 27, Name: "pack", Description: "a bit flips in an image on a worker's disk", run: drillCorruptPack},
		{Number: 28, Name: "churn", Description: "for 40 s, one of eight workers is killed or started every 0.5 to 2 s",
			duration: longer, spec: useEightShards, workers: 2, run: drillChurn},
		{Number: 30, Name: "everybody", Description: "all workers die at once and are restarted", workers: 2, run: drillKillAll},
		{Number: 31, Name: "sharing", Description: "five jobs on three datasets share six workers of two kinds, one job is urgent, and workers are killed",
			model: small, duration: long, extraDuration: 3 * time.Minute, run: drillSharing},
	}
}

// useEightShards gives each of eight workers a shard.
func useEightShards(s *job.Spec) { s.Shards = 8 }

// trainAgainstPGD makes the job spend nearly all of its time in attacks. Updates take about seven
// times as long, so it reduces the epochs.
func trainAgainstPGD(s *job.Spec) {
	s.Adversarial = job.AdversarialPGD
	s.AdvEps = "2/255"
	s.AdvStepSize = "0.5/255"
	s.AdvSteps = 7
	s.AdvBatchNorm = job.NormEval
	s.AdvPrecision = job.AdvSame
	s.AdvWatch = job.WatchWarn
	s.AdvWatchImages = 32
	s.Epochs = max(6, s.Epochs/7)
}

// startWorkers starts n workers, submits the job and waits until all of them are training.
func (r *drillRun) startWorkers(ctx context.Context, n int) error {
	for i := 1; i <= n; i++ {
		if _, err := r.StartWorker(i); err != nil {
			return err
		}
	}
	return r.startJob(ctx, n)
}

// startJob submits the job and waits until n workers are training.
func (r *drillRun) startJob(ctx context.Context, n int) error {
	if err := r.Submit(ctx, r.spec); err != nil {
		return err
	}
	if err := r.WaitForWorkers(ctx, n); err != nil {
		return err
	}
	return r.waitMoreUpdates(ctx, 5)
}

// waitMoreUpdates waits until n more updates are committed.
func (r *drillRun) waitMoreUpdates(ctx context.Context, n uint64) error {
	return r.WaitForUpdate(ctx, r.JobStatus().GetUpdate()+n)
}

// waitForRecovery waits for the first warning after at and for the commit that follows it. It
// returns both delays, measured from at, and the warning's text.
func (r *drillRun) waitForRecovery(ctx context.Context, at time.Time) (detected, next time.Duration, text string, err error) {
	err = r.WaitFor(ctx, 30*time.Second, "a warning about the fault", func() bool { return len(r.EventsSince(at, isWarning)) > 0 })
	if err != nil {
		return 0, 0, "", err
	}
	e := r.EventsSince(at, isWarning)[0]
	detected = time.Unix(0, e.Time).Sub(at)
	err = r.WaitFor(ctx, 30*time.Second, "the next step", func() bool { return r.TimeToNextCommit(at.Add(detected)) > 0 })
	next = detected + r.TimeToNextCommit(at.Add(detected))
	r.recordLatency(detected, next)
	return detected, next, e.Text, err
}

// isWarning reports whether an event describes a fault. Slow workers do not count: on a busy
// machine any worker may be slow.
func isWarning(e *mppb.Event) bool { return e.Warning && e.Topic != "slow" }

// crashWorkers repeatedly sends a fatal signal to a worker and restarts it. It checks the detection
// and recovery times.
func (r *drillRun) crashWorkers(ctx context.Context, s syscall.Signal, times int) error {
	workers := len(r.Workers)

	var detected, next []time.Duration
	named := 0
	for i := range times {
		number := 1 + i%workers
		victim := r.Workers[faultcluster.WorkerName(number)]
		at := time.Now()
		victim.Signal(s)
		n, after, text, err := r.waitForRecovery(ctx, at)
		if err != nil {
			return err
		}

		detected = append(detected, n)
		next = append(next, after)
		if strings.Contains(text, victim.Name) {
			named++
		} else {
			fmt.Fprintf(r.host.Log, "  the event log does not name %s: %s\n", victim.Name, text)
		}

		<-victim.Done
		if _, err := r.StartWorker(number); err != nil {
			return err
		}
		if err := r.WaitForWorkers(ctx, workers); err != nil {
			return err
		}
		if err := r.waitMoreUpdates(ctx, uint64(2+r.random.IntN(4))); err != nil {
			return err
		}
	}

	limit := 200 * time.Millisecond
	if r.Mbit > 0 { // the FIN queues behind an upload of at most the kernel's 4 MiB send buffer
		limit += seconds(8 * (4 << 20) / (r.Mbit * 1e6))
	}
	r.checkWithin("detection time, maximum", slices.Max(detected), limit)
	r.checkWithin("next step, median", median.Lower(next), 2*time.Second)
	r.checkWithin("next step, maximum", slices.Max(next), 5*time.Second)
	r.check(named == times, "the root cause names the worker", fmt.Sprint(named), fmt.Sprint(times))
	return nil
}

// drillTerm checks that one of three workers drains on SIGTERM.
func drillTerm(ctx context.Context, r *drillRun) error {
	return r.checkDrain(ctx, r.Workers["worker 2"])
}

// receive returns the next value of c, or after limit an error with the text failure.
func receive[T any](ctx context.Context, c <-chan T, limit time.Duration, failure string) (value T, err error) {
	select {
	case value = <-c:
	case <-time.After(limit):
		err = errors.New(failure)
	case <-ctx.Done():
		err = ctx.Err()
	}
	return value, err
}

// checkDrain sends SIGTERM to workers and checks that they exit cleanly, without warnings.
func (r *drillRun) checkDrain(ctx context.Context, leaving ...*process.Process) error {
	at := time.Now()
	for _, p := range leaving {
		p.Signal(syscall.SIGTERM)
	}
	for _, p := range leaving {
		if _, err := receive(ctx, p.Done, 15*time.Second, p.Name+" is still running 15 s after SIGTERM"); err != nil {
			return err
		}
		r.checkWithin(p.Name+" exits", time.Since(at), 10*time.Second)
		r.check(p.Code == exitcode.Drained, p.Name+" exit status", p.Cause, fmt.Sprintf("exit status %d", exitcode.Drained))
	}
	warnings := r.EventsSince(at, isWarning)
	r.check(len(warnings) == 0, "warnings", fmt.Sprint(len(warnings)), "0")
	return nil
}

// drillStop suspends a worker until it is detected as failed. It must rejoin under a new ID.
func drillStop(ctx context.Context, r *drillRun) error {
	victim := r.Workers["worker 2"]
	before := r.workerID(victim.Name)
	at := time.Now()
	victim.Signal(syscall.SIGSTOP)
	detected, next, _, err := r.waitForRecovery(ctx, at)
	victim.Signal(syscall.SIGCONT)
	if err != nil {
		return err
	}

	limit := r.FailAfter * 3 / 2
	r.checkWithin("detection time", detected, limit)
	r.checkWithin("next step", next, limit+2*time.Second)

	rejoined := func() bool {
		id := r.workerID(victim.Name)
		return id != 0 && id != before
	}
	if err := r.WaitFor(ctx, 30*time.Second, "the stopped worker to rejoin", rejoined); err != nil {
		return err
	}
	r.check(true, "worker ID after SIGCONT", fmt.Sprint(r.workerID(victim.Name)), fmt.Sprintf("not %d", before))
	return r.WaitForWorkers(ctx, 3)
}

// workerID returns the current ID of the named worker, or 0 if the coordinator does not list it.
func (r *drillRun) workerID(name string) uint64 { return r.findWorker(name).GetWorker() }

// drillSlow throttles a worker with SIGSTOP and SIGCONT, and checks that it loses shards.
func drillSlow(ctx context.Context, r *drillRun) error {
	victim := r.Workers["worker 2"]
	before := r.shardCount(victim.Name)
	throttleCtx, stop := context.WithCancel(ctx)
	var throttle sync.WaitGroup
	throttle.Go(func() {
		defer victim.Signal(syscall.SIGCONT)
		for throttleCtx.Err() == nil {
			victim.Signal(syscall.SIGSTOP)
			time.Sleep(45 * time.Millisecond)
			victim.Signal(syscall.SIGCONT)
			time.Sleep(5 * time.Millisecond)
		}
	})
	defer throttle.Wait()
	defer stop()

	if err := r.checkReportedSlow(ctx, victim.Name); err != nil {
		return err
	}
	if err := r.WaitFor(ctx, time.Minute, "its shard count to drop", func() bool { return r.shardCount(victim.Name) < before }); err != nil {
		return err
	}
	r.check(true, "its shards", fmt.Sprint(r.shardCount(victim.Name)), fmt.Sprintf("fewer than %d", before))
	return nil
}

// checkReportedSlow checks that the named worker is reported as slow within 20 steps.
func (r *drillRun) checkReportedSlow(ctx context.Context, name string) error {
	at := time.Now()
	from := r.JobStatus().GetUpdate()
	worker := r.findWorker(name).GetWorker()
	slow := func(e *mppb.Event) bool { return e.Topic == membership.TopicSlow && e.Worker == worker }
	if err := r.WaitFor(ctx, time.Minute, name+" to be reported as slow", func() bool { return len(r.EventsSince(at, slow)) > 0 }); err != nil {
		return err
	}

	e := r.EventsSince(at, slow)[0]
	steps := e.Update - from
	if e.Update == 0 {
		steps = r.JobStatus().GetUpdate() - from
	}
	r.recordLatency(time.Unix(0, e.Time).Sub(at), 0)
	r.check(steps <= 20, "steps until reported", fmt.Sprintf("%d: %s", steps, e.Text), "at most 20")
	return nil
}

// shardCount returns the number of shards assigned to the named worker.
func (r *drillRun) shardCount(name string) int { return len(r.findWorker(name).GetShards()) }

// findWorker returns the worker that was started with a name, or nil.
func (r *drillRun) findWorker(name string) *mppb.WorkerInfo {
	for _, w := range r.WorkerInfos() {
		if strings.HasPrefix(w.Name, name) {
			return w
		}
	}
	return nil
}
