package sequences

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run/metrics"
	"mp/run/result"
)

// This file checks invariant 1: a finished job has the weights of mp train, and it verifies.

// isTrained reports whether a job is done, or lacks only its copy.
func isTrained(info server.JobInfo) bool { return info.State == "done" || info.State == "copying" }

func (x *execution) checkResult(j modelJob, info server.JobInfo) error {
	switch {
	case info.State == "failed" && !j.mayFail(info.Reason), info.State == "cancelled" && !j.canceled:
		return fmt.Errorf("%s is %s: %s", j.id, info.State, info.Reason)
	case !isTrained(info):
		return nil
	case info.Outcome == nil:
		return fmt.Errorf("%s is done without a result", j.id)
	}
	if want, err := x.oracle.result(j.options, x.gpuEnv); err == nil && info.Outcome.Checkpoint != filepath.Base(want.Checkpoint) {
		return fmt.Errorf("the best checkpoint of %s is %s, but that of mp train is %s", j.id, info.Outcome.Checkpoint, want.Checkpoint)
	}
	return x.checkWeights(j.id, j.options, info.Outcome.SHA256, info.Outcome.OptimizerSHA256)
}

// checkWeights compares the digests of a finished run with the oracle's.
func (x *execution) checkWeights(name string, opts options, weights, optimizer string) error {
	want, err := x.oracle.result(opts, x.gpuEnv)
	if err != nil {
		return fmt.Errorf("train the reference run: %w", err)
	}
	if weights != want.SHA256 || optimizer != want.OptimizerSHA256 {
		return fmt.Errorf("%s has the weights %.12s and optimizer state %.12s, but mp train with %+v computes %.12s and %.12s",
			name, weights, optimizer, opts, want.SHA256, want.OptimizerSHA256)
	}
	return nil
}

// verify fetches a finished job, compares its checkpoint with its result, and queues its replay.
func (x *execution) verify(j modelJob) error {
	if j.options.length == endlessRun {
		return x.verifyCanceled(j)
	}
	listed, err := x.listJobs()
	if err != nil || !isTrained(listed[j.id]) || j.filesLost {
		return err
	}
	dir := x.path("verified", j.id)
	if isComplete, err := x.fetchStored(j, dir, diskFault{}); err != nil || !isComplete {
		return err
	}
	if err := errors.Join(x.awaitReplicas(j, dir), x.awaitCopy(j, listed[j.id])); err != nil || j.mayHaveLostMetadata() {
		return err
	}
	var saved struct {
		SHA256 string
		Step   int
	}
	if err := runUnlogged("checkpoint", "show", dir, "--json").decode(&saved); err != nil {
		return err
	}
	if want := listed[j.id].Outcome.SHA256; saved.SHA256 != want {
		return fmt.Errorf("the last checkpoint of %s has the weights %.12s, its result %.12s", j.id, saved.SHA256, want)
	}
	x.replays = append(x.replays, func() error { return x.replay(j, dir, saved.SHA256, saved.Step) })
	return nil
}

// verifyCanceled fetches a cancelled job that has a checkpoint, and queues its replay.
func (x *execution) verifyCanceled(j modelJob) error {
	step := x.findSavedUpdate(j)
	if step == 0 {
		return nil
	}
	dir := x.path("verified", j.id)
	x.replays = append(x.replays, func() error { return x.replay(j, dir, "", step) })
	_, err := x.fetchStored(j, dir, diskFault{})
	return err
}

func (x *execution) runVerify(dir string) commandResult {
	args := []string{"verify", dir, "--all", x.oneWorkerFlag(), "--json"}
	if x.replayDisk != nil {
		return x.runChild(x.replayDisk, args...)
	}
	return x.runOnDevice(args...)
}

// replay runs mp verify on a fetched run, whose last checkpoint has these weights and this step.
func (x *execution) replay(j modelJob, dir, weights string, step int) error {
	replayKey := fmt.Sprint(describeReplay(j, dir, weights), x.replayDisk != nil)
	if _, hasPassed := x.oracle.verified.Load(replayKey); hasPassed && x.hasStorageFaults {
		return nil
	}
	output := x.runVerify(dir)
	if step == j.firstStep { // it resumed a run that was paused before its last validation, so there is no step to replay
		return output.expectCode(exitcode.BadInput)
	}
	var verdict result.VerifyResult
	if err := output.decode(&verdict); err != nil {
		return err
	}
	if !verdict.Passed {
		return fmt.Errorf("%s does not verify: %+v", j.id, verdict)
	}
	x.oracle.verified.Store(replayKey, true)
	return nil
}

// describeReplay summarizes what mp verify reads of a run whose checkpoints are valid. Replays are
// costly, and most faults leave no trace in it.
func describeReplay(j modelJob, dir, weights string) string {
	parts := []string{fmt.Sprint(j.options, j.firstStep, weights, match(dir, rundir.InputsFolder+"/.*")), string(folder(dir).read(rundir.JobFile))}
	for _, name := range rundir.LogFiles() {
		err := metrics.Scan(bytes.NewReader(folder(dir).read(name)), func(e metrics.Event) {
			if e.Start != nil {
				parts = append(parts, fmt.Sprint(e.Start.Update, e.Start.TrainSHA256, e.Start.Arithmetic, string(e.Start.Job)))
			} else if e.State != nil {
				parts = append(parts, fmt.Sprint(*e.State))
			}
		})
		parts = append(parts, fmt.Sprint(err))
	}
	return strings.Join(parts, "\n")
}
