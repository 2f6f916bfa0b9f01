package sequences

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// execution is a sequence in progress: the real cluster, and the model of what it must contain.
type execution struct {
	*cluster
	oracle           *oracle
	hasStorageFaults bool // the coordinators' files may change and their jobs go back

	jobs       map[int]modelJob            // those in the cluster, by the number of their submission
	backups    map[string]map[int]modelJob // jobs by backup file
	userRuns   map[string]userRun          // by directory name
	replays    []func() error              // run once the cluster has stopped, which would slow them down
	replayDisk *disk                       // nil: it is not slow
	guard      fileGuard
}

// modelJob is the expected state of a job.
type modelJob struct {
	submission    operation // that created it
	id, directory string
	damaged       map[string]*damageRecord // by path in the run
	pictures      int                      // that addPictures wrote
	results       []modelResult            // oldest first
	options       options
	firstStep     int  // of the checkpoint that it resumes
	canceled      bool // a cancel was requested; the job may have finished first
	restored      bool // from a backup
	filesLost     bool // its directory was deleted after the backup, which omits the files of finished jobs

	finishedBefore time.Time // a restore at which the bucket had its final weights; it must not train afterwards
}

// execute runs the operations, checking the invariants after each, and then finishes and verifies all jobs.
func (x *execution) execute(operations []operation) error {
	if err := x.startCoordinators(x.nodes...); err != nil {
		return err
	}
	for _, op := range operations {
		if err := x.apply(op); err != nil {
			return fmt.Errorf("%s: %w", op.action, err)
		}
		if !x.canWork() {
			x.repairSoon()
		}
		if err := x.check(); err != nil {
			return fmt.Errorf("after %q: %w", op.action, err)
		}
	}
	numbers := slices.Sorted(maps.Keys(x.jobs))
	for _, n := range numbers {
		if err := x.await(x.jobs[n], awaitEnd); err != nil {
			return err
		}
	}
	if err := x.check(); err != nil {
		return err
	}
	for _, n := range numbers {
		if err := x.verify(x.jobs[n]); err != nil {
			return err
		}
	}
	err := x.check()
	x.close()
	for _, replay := range x.replays {
		err = errors.Join(err, replay())
	}
	return err
}

func (x *execution) apply(op operation) error {
	switch op.action {
	case submitFlags, submitJobFile, submitResume:
		return x.submit(op)
	case submitStages:
		return x.submitStages(op)
	case trainLocally:
		return x.trainLocally(op)
	case resumeLocally:
		return x.resumeLocally(op.dir, op.fault)
	case backUp:
		return x.backUp(op)
	case restore:
		return x.restore(op)
	case recoverCluster:
		return x.recoverCluster(op)
	case endOutages:
		return x.endOutages()
	case wipe:
		return x.wipe(op)
	case restart:
		return x.restart(op)
	case failDisk:
		return x.failDisk(op)
	case repairDisks:
		x.repairDisks()
		return nil
	case damageState:
		return x.damageState(op)
	case damagePack:
		return x.damagePack(op)
	case addMembers:
		return x.addMembers(op)
	case removeMember:
		return x.removeMember(op)
	case shutDown:
		return x.shutDown()
	case tryBackup:
		return x.tryBackup(op)
	case startOutage:
		return x.startOutage(op)
	case awaitDeliveries:
		return x.awaitDeliveries()
	case restartLeader:
		return x.restartLeader(op)
	case archiveJobs:
		return x.archiveJobs()
	case slowDisks:
		x.slowDisks(op.target, op.delay)
		return nil
	case idle:
		x.logf("sleep %.0f", op.delay.Seconds())
		time.Sleep(op.delay)
		return nil
	case addWorker, killWorker, replaceWorker, corruptCache, damageScratch:
		return x.applyToWorker(op)
	}
	j, exists := x.jobs[op.job]
	if !exists {
		return nil
	}
	switch op.action {
	case damageRun:
		return x.damageRun(j, op)
	case fetchToNewDir:
		return x.fetchToNewDir(j, op)
	case resumeCopy:
		return x.resumeCopy(j)
	case resumeEpoch:
		return x.resumeEpoch(j, op.choice)
	case finishStages:
		return x.finishStages(j)
	case addPictures:
		return x.addPictures(j)
	case attackJob:
		return x.attack(j)
	case withdrawResult:
		return x.withdraw(j)
	case preemptWorkers:
		return x.preemptWorkers(j, op)
	case awaitSave, awaitNextSave, awaitPause, awaitEnd:
		return x.await(j, op.action)
	case removeJob:
		return x.remove(j)
	case fetchJob:
		return x.fetch(j, op.dir)
	default:
		return x.controlJob(j, op.action)
	}
}

func (x *execution) applyToWorker(op operation) error {
	w, data := x.workers[op.worker], ""
	if op.data != "" {
		data = x.oracle.dataset(op.data)
	}
	switch {
	case w == nil && op.action == addWorker:
		return x.startWorker(op.worker, data)
	case w == nil, op.action == addWorker:
		return nil
	case op.action == killWorker:
		return x.killAndRestart(w)
	case op.action == damageScratch:
		return x.damageScratch(w, op)
	case op.action == corruptCache:
		return x.corruptCache(w, op.offset)
	}
	if err := x.stopProcess(w.Process, false); err != nil {
		return err
	}
	return x.startWorker(op.worker, data)
}

// check compares the cluster's jobs and all run directories with the model.
func (x *execution) check() error {
	if err := x.checkProcesses(); err != nil {
		return err
	}
	listed, err := x.listJobs()
	if err != nil {
		return err
	}
	if len(listed) != len(x.jobs) {
		return fmt.Errorf("the cluster has the jobs %v, want %d jobs", slices.Sorted(maps.Keys(listed)), len(x.jobs))
	}
	for _, j := range x.jobs {
		info, exists := listed[j.id]
		if !exists {
			return fmt.Errorf("%s has disappeared", j.id)
		}
		if err := x.checkResult(j, info); err != nil {
			return err
		}
	}
	if x.hasStorageFaults {
		return x.guard.check()
	}
	return x.checkFiles(listed)
}
