package sequences

import (
	"fmt"
	"maps"
	"os"

	"mp/internal/glob"
)

func (x *execution) restart(op operation) error {
	if err := x.stop(x.coordinator, op.kill); err != nil {
		return err
	}
	return x.startCoordinator()
}

// wipe replaces the coordinator by an empty one. The workers keep running.
func (x *execution) wipe(op operation) error {
	if err := x.loseCoordinator(op); err != nil {
		return err
	}
	x.jobs = map[int]modelJob{}
	return x.startCoordinator()
}

// loseCoordinator stops the coordinator and deletes its state. The runs that remain must not change unless a restore resumes them.
func (x *execution) loseCoordinator(op operation) error {
	if err := x.stop(x.coordinator, op.kill); err != nil {
		return err
	}
	if err := x.guard.check(); err != nil {
		return err
	}
	runs, err := x.clusterRuns()
	if err != nil {
		return err
	}
	for _, dir := range runs {
		if op.loseRuns {
			x.guard.forget(dir)
		} else if err := x.guard.freeze(dir); err != nil {
			return err
		}
	}
	if op.loseRuns {
		x.markFilesLost(func(modelJob) bool { return true })
		if err := x.deleteDir("runs"); err != nil {
			return err
		}
	}
	return x.deleteDir("coordinator")
}

// markFilesLost notes in all backups that the directories of some jobs were deleted.
func (x *execution) markFilesLost(lost func(modelJob) bool) {
	for _, jobs := range x.backups {
		for n, j := range jobs {
			j.filesLost = j.filesLost || lost(j)
			jobs[n] = j
		}
	}
}

func (x *execution) deleteDir(name string) error {
	x.note("rm -r %s", x.path(name))
	return os.RemoveAll(x.path(name))
}

// clusterRuns lists the run directories in the coordinator's --runs.
func (x *execution) clusterRuns() ([]string, error) { return glob.In(x.path("runs"), "[0-9]*") }

func (x *execution) backUp(file string) error {
	x.backups[file] = maps.Clone(x.jobs)
	return x.run(x.client("coordinator", "backup", x.path(file), "--data-dir="+x.path("coordinator"))...).succeeded()
}

// restore replaces the coordinator by one from a backup. The workers keep running.
func (x *execution) restore(op operation) error {
	jobs, exists := x.backups[op.backup]
	if !exists {
		return nil
	}
	if err := x.loseCoordinator(op); err != nil {
		return err
	}
	kept, err := x.clusterRuns()
	if err != nil {
		return err
	}
	if err := x.run("coordinator", "restore", x.path(op.backup), "--data-dir="+x.path("coordinator"), "--runs="+x.path("runs")).succeeded(); err != nil {
		return err
	}
	for _, dir := range kept {
		if err := x.guard.checkRestored(dir); err != nil {
			return err
		}
	}
	if err := x.startCoordinator(); err != nil {
		return err
	}
	return x.adoptRestored(jobs)
}

// adoptRestored makes the jobs of a backup the model's, and lets the cluster write to their directories again.
func (x *execution) adoptRestored(jobs map[int]modelJob) error {
	listed, err := x.listJobs()
	if err != nil {
		return err
	}
	x.jobs = map[int]modelJob{}
	for n, j := range jobs {
		info, exists := listed[j.id]
		if !exists {
			return fmt.Errorf("%s was not restored", j.id)
		}
		dir := x.path("runs", info.Directory)
		x.note("# %s is %s in runs/%s", j.id, info.State, info.Directory)
		j.restored, j.filesLost = true, j.filesLost && info.Ended != nil
		x.jobs[n] = j
		x.guard.thaw(dir)
	}
	return nil
}
