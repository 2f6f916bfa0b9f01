package sequences

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"mp/app/grid"
)

// This file runs a grid whose second stage repeats the first from one of its epochs, so both must end with the oracle's weights.

// submitStages queues the grid's first stage as op.job. The grid decides which checkpoints it keeps.
func (x *execution) submitStages(op operation) error {
	lines := []string{"data: " + x.oracle.dataset(op.options.dataset)}
	for _, s := range x.oracle.settings(op.options, x.gpuEnv != nil) {
		lines = append(lines, s[0]+": "+s[1])
	}
	lines = append(lines, fmt.Sprintf("stages: [{name: first}, {name: second, from-epoch: %d}]", op.choice))
	x.logf("printf '%s\\n' >%s", strings.Join(lines, `\n`), x.gridFile())
	if err := os.WriteFile(x.gridFile(), []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		return err
	}

	first, _, err := x.runGrid("--watch=false")
	if err != nil {
		return err
	}
	listed, err := x.listJobs()
	opts := op.options
	opts.keepsEpochs = true // the grid's spare checkpoints exceed baseEpochs
	x.jobs[op.job] = modelJob{submission: op, id: first.Job, directory: listed[first.Job].Directory, options: opts, damaged: map[string]*damageRecord{}}
	return err
}

// finishStages repeats the submission, which must train only the second stage. It then removes that job, whose log and
// best checkpoint are not the oracle's.
func (x *execution) finishStages(j modelJob) error {
	first, second, err := x.runGrid("--watch")
	if err != nil {
		return err
	}
	if first.Job != j.id {
		return fmt.Errorf("%s had finished the first stage, but %s has trained it again", j.id, first.Job)
	}

	listed, err := x.listJobs()
	if err != nil {
		return err
	}
	info := listed[second.Job]
	if info.Outcome == nil {
		return fmt.Errorf("the second stage is %s, without a result", second.State)
	}
	if want := nameEpochCheckpoint(j.submission.choice); !strings.Contains(info.Parsed.Resume, want) {
		return fmt.Errorf("the second stage has resumed %s, want %s", info.Parsed.Resume, want)
	}
	return errors.Join(
		x.checkWeights("the second stage", j.options, info.Outcome.SHA256, info.Outcome.OptimizerSHA256),
		x.run(x.clientArgs("jobs", "remove", second.Job, "--yes")...).expectSuccess(),
	)
}

func (x *execution) gridFile() string { return x.path("stages.yaml") }

func (x *execution) runGrid(watch string) (first, second grid.RunStatus, err error) {
	var result grid.Result
	args := x.clientArgs("submit", "--job", x.gridFile(), "--runs", x.path("grid"), watch)
	if err := x.run(args...).decode(&result); err != nil {
		return first, second, err
	}
	return result.Runs[0], result.Runs[1], nil
}
