package sequences

import (
	"fmt"
	"strings"

	"mp/app/localcluster"
	"mp/internal/exitcode"
	"mp/run/checkpoint"
)

// userRun is a run directory outside the cluster: a fetched job or a local run.
type userRun struct {
	job     int // the submission that it was fetched from; 0: none
	options options
	resumed bool // locally, since it was fetched
}

// fetch fetches a job. The command must fail without changes if the directory contains another run
// or a later state of this one.
func (x *execution) fetch(j modelJob, name string) error {
	if j.filesLost {
		return nil
	}
	dir := x.path(name)
	listed, err := x.listJobs()
	if err != nil {
		return err
	}
	clusterDir := x.path("runs", listed[j.id].Directory)
	existing, exists := x.userRuns[name]
	local, before := savedUpdate(dir), savedUpdate(clusterDir)
	result := x.run(x.clientArgs("jobs", "fetch", j.id, "--out", dir)...)
	after := savedUpdate(clusterDir)

	otherRun := exists && existing.job != j.submission.job
	if otherRun || local > after {
		return result.expectCode(exitcode.BadInput)
	}
	// A local resume forks the run, and so does a restore that reverts the job.
	mayHaveDiverged := existing.resumed || exists && j.restored
	if result.isRejected() && mayHaveDiverged {
		return nil
	}
	if err := result.expectSuccess(); err != nil {
		return err
	}
	if got := savedUpdate(dir); got < max(local, before) && listed[j.id].State == "done" {
		return fmt.Errorf("the fetched run is at update %d, the finished job at %d", got, before)
	}
	if files, err := hashFiles(dir); len(files) == 0 || err != nil { // a job that has not started
		return err
	}
	x.userRuns[name] = userRun{job: j.submission.job, options: j.options}
	return x.guard.freeze(dir)
}

// trainLocally creates a finished local run, as a copy of the oracle's.
func (x *execution) trainLocally(op operation) error {
	if _, exists := x.userRuns[op.dir]; exists {
		return nil
	}
	dir := x.path(op.dir)
	flags := strings.Join(x.oracle.flags(op.options, x.gpuEnv != nil), " ")
	x.logf("mp train %s %s --runs local && mv local/* %s", x.oracle.dataset(op.options.dataset), flags, dir)
	if err := x.oracle.copyRun(op.options, x.gpuEnv, dir); err != nil {
		return err
	}
	x.userRuns[op.dir] = userRun{options: op.options}
	return x.guard.freeze(dir)
}

// resumeFlags returns the flags that resume a user's run, and the options of the result. A finished
// run gets one more epoch.
func (x *execution) resumeFlags(name string) (flags []string, opts options, ok bool) {
	run, exists := x.userRuns[name]
	last, err := checkpoint.LatestMeta(x.path(name))
	if !exists || err != nil {
		return nil, opts, false
	}
	flags = []string{"--resume", x.path(name)}
	if opts = run.options; last.Epoch == opts.epochs() {
		opts = opts.extended()
		flags = append(flags, fmt.Sprint("--epochs=", opts.epochs()))
	}
	return flags, opts, true
}

// resumeLocally resumes a user's run with mp train.
func (x *execution) resumeLocally(name string, f diskFault) error {
	flags, opts, ok := x.resumeFlags(name)
	if !ok {
		return nil
	}
	got, err := x.trainOnDisk(f, flags)
	if err != nil {
		return err
	}
	x.userRuns[name] = userRun{job: x.userRuns[name].job, options: opts, resumed: true}
	if err := x.checkWeights(name, opts, got.SHA256, got.OptimizerSHA256); err != nil {
		return err
	}
	return x.guard.freeze(x.path(name))
}

// trainOnDisk runs mp train, which may wait for the repair of its disk, or fail and be repeated.
func (x *execution) trainOnDisk(f diskFault, flags []string) (got localcluster.Result, err error) {
	if f.kind == "" {
		return x.train(flags...)
	}
	err = x.runOnDisk(f, x.trainArgs(flags...)...).decode(&got)
	return got, err
}
