package sequences

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"mp/coordinator/server"
)

// This file checks invariant 3: every job finishes once the remedy named in its wait reason is
// applied.

// listInterval is the minimum time between job listings during a wait. Checkpoints are detected sooner,
// from their pointer file.
const listInterval = 50 * time.Millisecond

var jobIDs = regexp.MustCompile(`job-\d+`)

// await waits until a job has finished or, depending on until, has a checkpoint or is paused. It applies only the
// remedies that the cluster's output suggests.
func (x *execution) await(j modelJob, until action) error {
	x.logf("# %s of %s", until, j.id)
	var info server.JobInfo
	var listedAt time.Time
	start := time.Now()
	savedBefore := 0
	if until == awaitNextSave {
		savedBefore = x.findSavedUpdate(j)
	}
	awaitsCheckpoint := until == awaitSave || until == awaitNextSave
	reached := func() bool {
		hasCheckpoint := awaitsCheckpoint && x.findSavedUpdate(j) > savedBefore
		return info.Ended != nil || hasCheckpoint || until == awaitPause && info.State == "paused"
	}
	err := x.poll(j.id, func() (bool, error) {
		if reached() || time.Since(listedAt) < max(listInterval, time.Since(start)/5) {
			return reached(), nil
		}
		listed, err := x.listJobs()
		if info, listedAt = listed[j.id], time.Now(); err != nil || reached() {
			return true, err
		}
		return false, x.applyRemedy(info, listed)
	})
	if err != nil {
		return fmt.Errorf("%w\n%s is %s at update %d; reason: %q; waiting: %q", err, j.id, info.State, info.Update, info.Reason, info.Waiting)
	}
	return nil
}

// findSavedUpdate returns the update of a job's latest checkpoint on any coordinator.
func (c *cluster) findSavedUpdate(j modelJob) (update int) {
	for _, n := range c.nodes {
		update = max(update, savedUpdate(n.runs.path(j.directory)))
	}
	return update
}

// applyRemedy resumes a paused job and the paused jobs that it waits for, and starts a worker if it waits for one and none is running.
// It repairs the disks if a job's workers cannot save, and a paused job may keep their replacements.
func (x *execution) applyRemedy(info server.JobInfo, listed map[string]server.JobInfo) error {
	for _, j := range x.jobs {
		blocks := j.id == info.ID || slices.Contains(jobIDs.FindAllString(info.Waiting, -1), j.id)
		if blocks && listed[j.id].State == "paused" {
			return x.controlJob(j, resumeJob)
		}
		keepsWorkers := listed[j.id].State == "paused" && listed[j.id].View != 0 // a drained job has no view
		if keepsWorkers && x.hasOnlyBrokenWorkers(info) {
			x.repairSoon()
		}
	}
	if strings.Contains(info.Waiting, "mp worker") && x.workers == [maxWorkers]*worker{} {
		return x.startWorker(0, "")
	}
	return nil
}

// hasOnlyBrokenWorkers reports whether a job has workers, all of whose disks fail.
func (c *cluster) hasOnlyBrokenWorkers(info server.JobInfo) bool {
	broken := 0
	for _, w := range c.runningWorkers() {
		isOwnName := func(name string) bool { return strings.HasPrefix(name, w.Name+" ") }
		if w.isBroken() && slices.ContainsFunc(info.WorkerNames, isOwnName) {
			broken++
		}
	}
	return broken > 0 && broken == len(info.WorkerNames)
}
