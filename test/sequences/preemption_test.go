package sequences

import (
	"cmp"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"mp/internal/exitcode"
	"mp/run"
)

const signalInterval = 250 * time.Millisecond

// The disks stall for so long that signals still arrive when a second interrupt would kill.
func TestPreemptionOfAllWorkersLosesNoUpdate(t *testing.T) {
	o, err := newOracle(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	s := sequence{coordinators: 1, operations: []operation{
		{action: addWorker, worker: 0},
		{action: addWorker, worker: 1},
		{action: submitFlags, job: 1, options: options{dataset: datasets[0], length: endlessRun}, sharing: "--min-workers=2"},
		{action: awaitNextSave, job: 1},
		{action: preemptWorkers, job: 1, target: onWorker, notice: 15 * time.Second, delay: 3 * time.Second},
		{action: awaitNextSave, job: 1},
		{action: cancelJob, job: 1},
	}}
	if failure := runSequence(t, o, s); failure != "" {
		t.Error(failure)
	}
}

// preemptWorkers replaces all workers at short notice, of which their disks waste op.delay. A checkpoint must
// then have every update of the job.
func (x *execution) preemptWorkers(j modelJob, op operation) error {
	workers := x.runningWorkers()
	for _, w := range workers {
		w.stallFor(op.delay)
	}

	notice := cmp.Or(op.notice, *waitTimeout)
	x.logf("# all workers get SIGTERM every %s, for up to %s", signalInterval, notice)
	deadline := time.Now().Add(notice)
	for slices.ContainsFunc(workers, (*worker).isRunning) && time.Now().Before(deadline) {
		for _, w := range workers {
			w.Signal(syscall.SIGTERM)
		}
		time.Sleep(signalInterval)
	}
	for _, w := range workers {
		if w.isRunning() {
			return fmt.Errorf("%s has not exited within the notice", w.Name)
		}
		if w.Code != exitcode.Drained {
			return fmt.Errorf("%s did not drain: %s", w.Name, w.Cause)
		}
	}
	if err := x.checkAllUpdatesSaved(j); err != nil {
		return err
	}

	for _, w := range workers {
		if err := x.startWorker(slices.Index(x.workers[:], w), ""); err != nil {
			return err
		}
	}
	return nil
}

func (w *worker) isRunning() bool {
	select {
	case <-w.Done:
		return false
	default:
		return true
	}
}

// checkAllUpdatesSaved compares the latest checkpoint with the updates that a job has committed or logged.
func (x *execution) checkAllUpdatesSaved(j modelJob) error {
	listed, err := x.listJobs()
	if err != nil {
		return err
	}
	trained := int(listed[j.id].Update)
	for _, n := range x.nodes {
		events, _ := run.Events(n.runs.path(j.directory))
		for e := range events {
			if e.Step != nil {
				trained = max(trained, e.Step.Update)
			}
		}
	}

	if saved := x.findSavedUpdate(j); saved < trained {
		return fmt.Errorf("%s has trained %d updates, but saved %d", j.id, trained, saved)
	}
	return nil
}
