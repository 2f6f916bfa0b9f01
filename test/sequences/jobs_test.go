package sequences

import (
	"fmt"
	"os"
	"strings"

	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/run/checkpoint"
)

// submit submits a job. If its key is already in use, the command must return the existing job or
// be rejected.
func (x *execution) submit(op operation) error {
	args, opts, err := x.submitArgs(op)
	if args == nil || err != nil {
		return err
	}
	result := x.runWithRemedy(x.clientArgs(args...)...)
	for _, earlier := range x.jobs {
		if op.key != "" && earlier.submission.key == op.key {
			return checkResubmission(result, op, opts, earlier)
		}
	}
	var info server.JobInfo
	if err := result.decode(&info); err != nil {
		return err
	}
	for _, earlier := range x.jobs {
		if earlier.id == info.ID {
			return fmt.Errorf("got the existing %s, want a new job", info.ID)
		}
	}
	x.logf("# %s in runs/%s", info.ID, info.Directory)
	var resumed checkpoint.Meta
	if op.action == submitResume {
		if resumed, err = checkpoint.LatestMeta(x.path(op.dir)); err != nil {
			return err
		}
	}
	x.jobs[op.job] = modelJob{submission: op, id: info.ID, directory: info.Directory, options: opts, firstStep: resumed.Step, damaged: map[string]*damageRecord{}}
	return nil
}

// submitArgs returns the arguments of a submission and the options of the resulting run. args is
// nil if there is nothing to resume.
func (x *execution) submitArgs(op operation) (args []string, opts options, err error) {
	gpu, data := x.gpuEnv != nil, x.oracle.dataset(op.options.dataset)
	switch opts = op.options; op.action {
	case submitFlags:
		args = append([]string{"submit", data}, x.oracle.flags(opts, gpu)...)
	case submitJobFile:
		lines := []string{"data: " + data}
		for _, s := range x.oracle.settings(opts, gpu) {
			lines = append(lines, s[0]+": "+s[1])
		}
		file := x.path("job.yaml")
		x.logf("printf '%s\\n' >%s", strings.Join(lines, `\n`), file)
		args, err = []string{"submit", "--job", file}, os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o644)
	case submitResume:
		flags, resumed, ok := x.resumeFlags(op.dir)
		if !ok {
			return nil, opts, nil
		}
		args, opts = append([]string{"submit"}, flags...), resumed
	}
	if op.key != "" {
		args = append(args, "--key="+op.key)
	}
	if op.sharing != "" {
		args = append(args, op.sharing)
	}
	return args, opts, err
}

// checkResubmission checks the result of a submission with the key of an earlier job.
func checkResubmission(result commandResult, op operation, opts options, earlier modelJob) error {
	if opts != earlier.options {
		if err := result.expectCode(exitcode.BadInput); err != nil {
			return fmt.Errorf("%s has this key and other options: %w", earlier.id, err)
		}
		return nil
	}
	// The same options submitted in another way may count as another job, and a resumed run may
	// have changed.
	first := earlier.submission
	sameCommand := op.action == first.action && op.sharing == first.sharing && op.action != submitResume
	if result.isRejected() && !sameCommand {
		return nil
	}
	var info server.JobInfo
	if err := result.decode(&info); err != nil {
		return err
	}
	if info.ID != earlier.id {
		return fmt.Errorf("got %s, want %s, which has this key", info.ID, earlier.id)
	}
	return nil
}

// controlJob pauses, drains, resumes or cancels a job. A rejection is not an error, because the job
// may change state at any time.
func (x *execution) controlJob(j modelJob, verb action) error {
	if verb == cancelJob {
		j.canceled = true
		x.jobs[j.submission.job] = j
	}
	if result := x.run(x.clientArgs("jobs", string(verb), j.id)...); !result.isRejected() {
		return result.expectSuccess()
	}
	return nil
}

// remove removes a job if it has finished.
func (x *execution) remove(j modelJob) error {
	listed, err := x.listJobs()
	if err != nil || listed[j.id].Ended == nil {
		return err
	}
	if err := x.run(x.clientArgs("jobs", "remove", j.id, "--yes")...).expectSuccess(); err != nil {
		return err
	}
	delete(x.jobs, j.submission.job)
	x.markFilesLost(func(other modelJob) bool { return other.submission == j.submission })
	x.guard.ignore(x.path("runs", listed[j.id].Directory)) // it is deleted in the background
	return nil
}
