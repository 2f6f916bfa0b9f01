package testcluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/worker"
)

// reference caches the result of a model's job on one worker without faults.
type reference struct {
	once    sync.Once
	outcome *mppb.Outcome // nil if the job failed
}

var references sync.Map // model name to *reference

// referenceRun returns a model's job and its result on one worker, which every other configuration
// must reproduce. Tests share the result.
func referenceRun(t *testing.T, model string) (job.Spec, *mppb.Outcome) {
	t.Helper()
	s := Spec(t, model, 2) // 8 updates
	found, _ := references.LoadOrStore(model, &reference{})
	r := found.(*reference)
	r.once.Do(func() {
		t.Run("reference", func(t *testing.T) {
			k := New(t, Config{})
			k.StartWorker("1")
			r.outcome = k.Finish(k.Submit(s))
		})
	})
	if r.outcome == nil {
		t.Fatalf("the reference run of %s failed", model)
	}
	return s, r.outcome
}

// startTwoWorkers starts two workers and waits until they have joined.
func (k *Cluster) startTwoWorkers() (one, two *Worker) {
	one, two = k.StartWorker("1"), k.StartWorker("2")
	k.WaitForWorkers(2)
	return one, two
}

// waitForActiveWorkers waits until n workers have shards, or the job stops running. On an
// overloaded machine the job may finish first, even when throttled.
func waitForActiveWorkers(k *Cluster, id string, n int) {
	k.t.Helper()
	k.WaitForJob(id, fmt.Sprintf("%d active workers", n), func(d *mppb.JobDetail) bool { return activeWorkers(d) == n || !isRunning(d) })
}

func activeWorkers(d *mppb.JobDetail) int {
	n := 0
	for _, w := range d.Workers {
		if w.View == d.Job.View && len(w.Shards) > 0 {
			n++
		}
	}
	return n
}

func TestWeightsIndependentOfWorkerCount(t *testing.T) {
	t.Parallel()
	checkWorkerCounts(t, job.ModelSceneNet, 3)
}

// checkWorkerCounts checks that each number of workers reproduces the reference run.
func checkWorkerCounts(t *testing.T, model string, workers ...int) {
	t.Helper()
	s, want := referenceRun(t, model)
	for _, n := range workers {
		k := New(t, Config{MinWorkers: n})
		for i := range n {
			k.StartWorker(fmt.Sprint(i + 1))
		}
		CheckBitIdentical(t, fmt.Sprintf("%s, %d workers", model, n), k.Finish(k.Submit(s)), want)
	}
}

// Coordinators derive the held-out images from the job alone, without labels. The ledger verifies
// that every other image was trained on once, and no held-out image.
func TestLedgerExcludesHeldOutImages(t *testing.T) {
	t.Parallel()
	s := Spec(t, job.ModelSimpleNet, 2)
	d, err := job.Default(job.Spec{Model: s.Model, Adversarial: job.AdversarialFGSMRS})
	if err != nil {
		t.Fatal(err)
	}
	s.Adversarial, s.AdvEps, s.AdvStepSize, s.AdvSteps, s.AdvWatchImages = d.Adversarial, d.AdvEps, d.AdvStepSize, d.AdvSteps, 4
	k := New(t, Config{})
	_, two := k.startTwoWorkers()
	k.AtUpdate(5, two.Crash) // in the second epoch
	id := k.Submit(s)
	k.Finish(id)
	detail := k.WaitForJob(id, "its ledger", func(d *mppb.JobDetail) bool { return true })
	if len(detail.Ledger) != 2 {
		t.Fatalf("got ledger %v, want 2 epochs", detail.Ledger)
	}
	if detail.Job.Updates != 8 || detail.Ledger[1].ExpectedImages != 40 || detail.Ledger[1].Images != 40 {
		t.Errorf("%d updates, ledger %v; want 8 updates and 40 of 44 images per epoch", detail.Job.Updates, detail.Ledger)
	}
	s.AdvWatchImages = 23
	id = k.Submit(s)
	failed := k.WaitForJob(id, "its failure", func(d *mppb.JobDetail) bool { return d.Job.State == mppb.Job_FAILED })
	if !strings.Contains(failed.Job.Reason, "hold 23 of 44 training images out") || !strings.Contains(failed.Job.Reason, "choose at most 22") {
		t.Errorf("too many held out: the job failed because %q", failed.Job.Reason)
	}
}

// A run in which workers crash, join, drain and rejoin matches the reference run.
func TestWorkerChurn(t *testing.T) {
	t.Parallel()
	checkWorkerChurn(t, job.ModelSceneNet)
}

func checkWorkerChurn(t *testing.T, model string) {
	t.Helper()
	s, want := referenceRun(t, model)
	k := New(t, Config{})
	one, two := k.startTwoWorkers()
	k.AtUpdate(2, two.Crash)
	release := k.Throttle(2)
	id := k.Submit(s)
	k.WaitForJob(id, "the loss of worker 2 to be logged", func(d *mppb.JobDetail) bool {
		return strings.Contains(formatEvents(d), "worker 2 (host host-2, cpu:0) vanished")
	})
	k.WaitForExit(two)
	three := k.StartWorker("3")
	waitForActiveWorkers(k, id, 2)
	one.Drain()
	err := k.WaitForExit(one)
	unexpectedError := err != nil && !errors.Is(err, worker.ErrDrained)
	exitedEarly := err == nil && isRunning(k.Show(id)) // nil is correct only after the job has finished
	if unexpectedError || exitedEarly {
		t.Errorf("the drained worker exited with %v, want ErrDrained", err)
	}
	k.StartWorker("1")
	waitForActiveWorkers(k, id, 2)
	release()
	three.Kill()
	CheckBitIdentical(t, "a kill, a joiner, a drain, a return, a kill", k.Finish(id), want)
	if text := k.EventLog(id); !strings.Contains(text, "next step after") {
		t.Errorf("the event log lacks the recovery time:\n%s", text)
	}
}

// With TLS on every connection, a job with a crash and a state transfer matches the plaintext
// reference run.
func TestEverythingInTLS(t *testing.T) {
	t.Parallel()
	s, want := referenceRun(t, job.ModelSimpleNet)
	k := New(t, Config{Secure: true})
	_, two := k.startTwoWorkers()
	k.AtUpdate(3, two.Crash)
	release := k.Throttle(3)
	id := k.Submit(s)
	k.WaitForExit(two)
	k.StartWorker("3")
	waitForActiveWorkers(k, id, 2)
	release()
	CheckBitIdentical(t, "everything in TLS", k.Finish(id), want)
	if _, err := k.Fetch(0, id); err != nil {
		t.Errorf("fetch the run: %v", err)
	}
	plain, err := client.NewClient(client.ClientConfig{Addresses: []string{k.Addresses()}})
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	err = plain.Do(t.Context(), func(ctx context.Context, conn grpc.ClientConnInterface) error {
		_, err := mppb.NewClusterClient(conn).Jobs(ctx, &mppb.JobsRequest{})
		return err
	})
	if !errors.Is(err, client.ErrNotCoordinator) || !strings.Contains(err.Error(), "it requires TLS") {
		t.Errorf("plaintext client: got %v, want ErrForeign that mentions TLS", err)
	}
}

func TestLeaderCrash(t *testing.T) {
	t.Parallel()
	checkLeaderCrash(t, job.ModelSimpleNet)
}

func checkLeaderCrash(t *testing.T, model string) {
	t.Helper()
	s, want := referenceRun(t, model)
	k := New(t, Config{Coordinators: 3})
	k.startTwoWorkers()
	release := k.Throttle(3)
	id := k.Submit(s)
	before := k.WaitForJob(id, "some updates", func(d *mppb.JobDetail) bool { return d.Job.Update >= 3 && activeWorkers(d) == 2 })
	leader := k.Leader()
	k.KillCoordinator(leader)
	d := k.WaitForJob(id, "further updates", func(d *mppb.JobDetail) bool { return d.Job.Update > before.Job.Update+1 || !isRunning(d) })
	release()
	if n := activeWorkers(d); n != 2 && isRunning(d) {
		t.Errorf("%d workers are active after the leader change, want 2\n%s", n, formatEvents(d))
	}
	k.StartCoordinator(leader)
	CheckBitIdentical(t, "another leader", k.Finish(id), want)
}

func isRunning(d *mppb.JobDetail) bool { return d.Job.State == mppb.Job_RUNNING }

// All workers and coordinators are killed and restarted. The job resumes from its last checkpoint
// automatically.
func TestFullClusterRestart(t *testing.T) {
	t.Parallel()
	checkFullRestart(t, job.ModelSimpleNet)
}

func checkFullRestart(t *testing.T, model string) {
	t.Helper()
	s, want := referenceRun(t, model)
	s.CheckpointEvery = 3
	k := New(t, Config{Coordinators: 3})
	one, two := k.startTwoWorkers()
	release := k.Throttle(5)
	id := k.Submit(s)
	k.WaitForJob(id, "a checkpoint", func(d *mppb.JobDetail) bool { return len(d.Checkpoints) > 0 && d.Job.Update >= 5 })
	one.Kill()
	two.Kill()
	for i := range 3 {
		k.KillCoordinator(i)
	}
	release()
	for i := range 3 {
		k.StartCoordinator(i)
	}
	k.StartWorker("1")
	k.StartWorker("2")
	CheckBitIdentical(t, "everything started again", k.Finish(id), want)
}

func TestJobsQueuePauseAndDrain(t *testing.T) {
	t.Parallel()
	s, want := referenceRun(t, job.ModelSimpleNet)
	k := New(t, Config{})
	k.startTwoWorkers()
	release := k.Throttle(3)
	first, second := k.Submit(s), k.Submit(s)
	k.WaitForJob(first, "some updates", func(d *mppb.JobDetail) bool { return d.Job.Update >= 3 })
	if d := k.Show(second); d.Job.State != mppb.Job_QUEUED {
		t.Errorf("the second job is %s, want it to wait", d.Job.State)
	}
	k.ControlJob(first, mppb.SteerRequest_PAUSE)
	d := k.WaitForJob(first, "the pause", func(d *mppb.JobDetail) bool { return d.Job.State == mppb.Job_PAUSED && d.Job.Workers == 0 })
	if d := k.Show(second); d.Job.State != mppb.Job_QUEUED {
		t.Errorf("while the first is paused the second job is %s, want it to wait", d.Job.State)
	}
	k.ControlJob(first, mppb.SteerRequest_RESUME)
	k.WaitForJob(first, "further updates", func(now *mppb.JobDetail) bool { return now.Job.Update > d.Job.Update })
	k.ControlJob(first, mppb.SteerRequest_DRAIN)
	release()
	k.WaitForJob(second, "its turn", func(d *mppb.JobDetail) bool { return d.Job.State == mppb.Job_RUNNING || d.Job.State == mppb.Job_DONE })
	CheckBitIdentical(t, "the second job", k.Finish(second), want)
	k.ControlJob(first, mppb.SteerRequest_RESUME)
	CheckBitIdentical(t, "the first job, paused and drained", k.Finish(first), want)
}

func TestJobWaitsBelowMinWorkers(t *testing.T) {
	t.Parallel()
	s, want := referenceRun(t, job.ModelSimpleNet)
	k := New(t, Config{MinWorkers: 2})
	k.StartWorker("1")
	two := k.StartWorker("2")
	k.AtUpdate(4, two.Crash)
	id := k.Submit(s)
	k.WaitForExit(two)
	d := k.WaitForJob(id, "the job to wait", func(d *mppb.JobDetail) bool { return d.Job.View > 0 && d.Job.Workers == 0 })
	if !strings.Contains(formatEvents(d), "1 worker of 2 required") {
		t.Errorf("the event log does not report the missing worker:\n%s", formatEvents(d))
	}
	k.StartWorker("2")
	CheckBitIdentical(t, "a wait for workers", k.Finish(id), want)
}

// Every coordinator has a complete copy of a finished run, regardless of which node was the leader.
func TestFetchFinishedRunFromAnyNode(t *testing.T) {
	t.Parallel()
	k := New(t, Config{Coordinators: 3})
	k.StartWorker("1")
	k.StartWorker("2")
	id := k.Submit(Spec(t, job.ModelSimpleNet, 2))
	out := k.Finish(id)
	for i := range 3 {
		best, latest := "", ""
		k.Eventually(fmt.Sprintf("node %d has the complete run", i), func() bool {
			dir, err := k.Fetch(i, id)
			if err == nil {
				best, _, err = checkpoint.Best(dir)
			}
			if err == nil {
				latest, _, err = checkpoint.Latest(dir)
			}
			return err == nil && filepath.Base(best) == out.Checkpoint && filepath.Base(latest) == "update-00000008"
		})
		last, err := checkpoint.Read(latest)
		if err != nil {
			t.Errorf("node %d: %v", i, err)
		} else if got := checkpoint.Digest(last.Model); got != out.Sha256 {
			t.Errorf("node %d serves weights %.12s, want %.12s", i, got, out.Sha256)
		}
	}
}

// A worker on a device in use is rejected with a clear error, and one with another dataset
// downloads the job's. Neither changes the weights.
func TestDuplicateDeviceAndOtherDataset(t *testing.T) {
	t.Parallel()
	s, want := referenceRun(t, job.ModelSimpleNet)
	k := New(t, Config{})
	k.StartWorker("1")
	release := k.Throttle(2)
	id := k.Submit(s)
	k.WaitForJob(id, "some updates", func(d *mppb.JobDetail) bool { return d.Job.Update >= 2 })
	twin := k.StartWorker("device", func(c *worker.Config) { c.Machine = "machine-1" })
	if err := k.WaitForExit(twin); !errors.Is(err, worker.ErrRefused) || !strings.Contains(err.Error(), "cpu:0") {
		t.Errorf("a worker on a device in use exited with %v, want ErrRefused that names cpu:0", err)
	}
	k.StartWorker("images", func(c *worker.Config) { c.Data.Train = c.Data.Val })
	k.WaitForJob(id, "the worker with other images has joined the job", func(d *mppb.JobDetail) bool { return d.Job.Workers == 2 })
	release()
	CheckBitIdentical(t, "connections from outside", k.Finish(id), want)
}

func TestDivergenceFailsJob(t *testing.T) {
	t.Parallel()
	s := Spec(t, job.ModelSimpleNet, 3)
	s.LR, s.ClipGrad, s.Warmup = 1000, 0, 0
	k := New(t, Config{})
	k.startTwoWorkers()
	id := k.Submit(s)
	d := k.WaitForJob(id, "the job to fail", func(d *mppb.JobDetail) bool { return !isRunning(d) && d.Job.State != mppb.Job_QUEUED })
	if d.Job.State != mppb.Job_FAILED || !strings.Contains(d.Job.Reason, "lower --lr") {
		t.Errorf("the job is %s: %s; want it failed, with advice", d.Job.State, d.Job.Reason)
	}
	next := Spec(t, job.ModelSimpleNet, 2)
	k.Finish(k.Submit(next)) // the workers are still available
}
