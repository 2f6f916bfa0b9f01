package sequences

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/app/localcluster"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// This file checks invariant 5: whatever mp reported as stored can be fetched, resumed and verified while one
// intact copy exists.

// fetchStored fetches a job into a new directory. isComplete is false if the command rightly reported lost files.
func (x *execution) fetchStored(j modelJob, dir string, f diskFault) (isComplete bool, err error) {
	listed, err := x.listJobs()
	if err != nil {
		return false, err
	}
	result := x.runOnDisk(f, x.clientArgs("jobs", "fetch", j.id, "--out", dir)...)
	if result.code > exitcode.Done && j.explainsLoss(result.stderr) {
		return false, nil
	}
	if err := result.expectSuccess(); err != nil {
		return false, err
	}
	if info := listed[j.id]; isTrained(info) {
		return true, checkFinishedRun(j, info, dir)
	}
	return true, nil
}

// checkFinishedRun checks that a directory has the results of a job that is done.
func checkFinishedRun(j modelJob, info server.JobInfo, dir string) error {
	valid, err := checkpoint.ListValid(dir)
	if err != nil {
		return err
	}
	steps := map[string]int{}
	for _, saved := range valid {
		steps[saved.Name] = saved.Meta.Step
	}
	if latest := readPointer(dir, checkpoint.LatestFile); steps[latest] != j.options.epochs()*stepsPerEpoch {
		return fmt.Errorf("%s is done, but %s has the valid checkpoints %v, and the latest is %q", j.id, dir, steps, latest)
	}
	if best := readPointer(dir, checkpoint.BestFile); best != info.Outcome.Checkpoint || steps[best] == 0 {
		return fmt.Errorf("%s is done with %s, but %s has the valid checkpoints %v, and the best is %q", j.id, info.Outcome.Checkpoint, dir, steps, best)
	}
	for epoch := 1; j.options.keepsEpochs && epoch <= j.options.epochs(); epoch++ {
		if steps[nameEpochCheckpoint(epoch)] == 0 {
			return fmt.Errorf("%s keeps epoch %d, but %s has only the valid checkpoints %v", j.id, epoch, dir, steps)
		}
	}
	if got := len(match(dir, rundir.SampleImagesFolder+"/.*")); got < j.pictures {
		return fmt.Errorf("%s has %d of the %d pictures of %s", dir, got, j.pictures, j.id)
	}
	return nil
}

// fetchToNewDir fetches a job as a run that later operations may resume.
func (x *execution) fetchToNewDir(j modelJob, op operation) error {
	isComplete, err := x.fetchStored(j, x.path(op.dir), op.fault)
	if err != nil || !isComplete || j.mayHaveLostMetadata() {
		return err
	}
	x.userRuns[op.dir] = userRun{job: op.job, options: j.options}
	return x.guard.freeze(x.path(op.dir))
}

// mayHaveLostMetadata reports whether a log or the job file may have been lost, which have no checksum while a job runs.
func (j modelJob) mayHaveLostMetadata() bool {
	return slices.ContainsFunc(j.lostFiles(""), func(name string) bool { return !strings.Contains(name, "/") })
}

// hasIntactCopy reports whether a finished job must be complete in the bucket.
func (x *execution) hasIntactCopy(j modelJob) bool {
	isAffected := func(r *damageRecord) bool { return r.copyDamaged || r.mayBeLost }
	return x.bucket != nil && !slices.ContainsFunc(slices.Collect(maps.Values(j.damaged)), isAffected)
}

// checkCopy checks the bucket's copy of a job that is done.
func (x *execution) checkCopy(j modelJob, info server.JobInfo) error {
	if !x.hasIntactCopy(j) {
		return nil
	}
	dir, err := os.MkdirTemp(x.dir, "copy")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	j.pictures = 0
	return errors.Join(x.bucket.download(j.directory, dir), checkFinishedRun(j, info, dir))
}

// awaitCopy repairs the bucket, waits until a trained job is done, and checks its copy.
func (x *execution) awaitCopy(j modelJob, info server.JobInfo) error {
	if x.bucket != nil {
		x.bucket.set(diskFault{})
	}
	if !x.hasIntactCopy(j) {
		return nil
	}
	err := x.poll("the copy of "+j.id, func() (bool, error) {
		time.Sleep(listInterval)
		listed, err := x.listJobs()
		return listed[j.id].State == "done", err
	})
	return errors.Join(err, x.checkCopy(j, info))
}

// resumeCopy trains a finished job for one more epoch, from the bucket alone.
func (x *execution) resumeCopy(j modelJob) error {
	listed, err := x.listJobs()
	if err != nil || !isTrained(listed[j.id]) || !x.hasIntactCopy(j) {
		return err
	}
	if err := x.awaitCopy(j, listed[j.id]); err != nil {
		return err
	}
	runs, err := os.MkdirTemp(x.dir, "restored")
	if err != nil {
		return err
	}
	var got localcluster.Result
	opts := j.options.extended()
	args := x.trainArgs("--resume", bucketURL+"/"+j.directory, "--runs", runs, "--checkpoints", runs+"-copies", fmt.Sprint("--epochs=", opts.epochs()))
	if err := x.runChild(nil, args...).decode(&got); err != nil {
		return err
	}
	return x.checkWeights("the copy of "+j.id, opts, got.SHA256, got.OptimizerSHA256)
}

func nameEpochCheckpoint(epoch int) string { return fmt.Sprintf("update-%08d", epoch*stepsPerEpoch) }

// resumeEpoch repeats the end of a finished job from the bucket's checkpoint of an epoch, as a stage with from-epoch does.
func (x *execution) resumeEpoch(j modelJob, epoch int) error {
	dir, err := os.MkdirTemp(x.dir, "stage")
	if err != nil {
		return err
	}
	if err := errors.Join(x.awaitDeliveries(), x.bucket.download(j.directory, dir)); err != nil {
		return err
	}
	var got localcluster.Result
	args := x.trainArgs("--resume", filepath.Join(dir, rundir.CheckpointsFolder, nameEpochCheckpoint(epoch)), "--runs", dir+"-runs", "--checkpoints", dir+"-copies")
	if err := x.runChild(nil, args...).decode(&got); err != nil {
		return err
	}
	return x.checkWeights(fmt.Sprintf("%s from epoch %d", j.id, epoch), j.options, got.SHA256, got.OptimizerSHA256)
}

// tryBackup checks that a backup can be restored, unless the command rightly reports a lost file.
func (x *execution) tryBackup(op operation) error {
	file := x.path(op.backup)
	result := x.runOnDisk(op.fault, x.clientArgs("coordinator", "backup", file, "--data-dir="+x.nodes[0].data)...)
	for _, j := range x.jobs {
		if result.code > exitcode.Done && j.explainsLoss(result.stderr) {
			return nil
		}
	}
	if err := result.expectSuccess(); err != nil {
		return err
	}
	return x.run("coordinator", "restore", file, "--data-dir="+file+".data", "--runs="+file+".runs").expectSuccess()
}

// addPictures gives a job more files than a run of 700 epochs has.
func (x *execution) addPictures(j modelJob) error {
	if len(x.nodes) > 1 {
		return nil
	}
	j.pictures = 2100
	x.jobs[j.submission.job] = j
	dir := x.nodes[0].runs.path(path.Join(j.directory, rundir.SampleImagesFolder))
	x.logf("# write %d files to %s", j.pictures, dir)
	err := os.MkdirAll(dir, 0o755)
	for i := 0; i < j.pictures && err == nil; i++ {
		err = os.WriteFile(filepath.Join(dir, fmt.Sprintf("%08d-image-train.png", i)), []byte("picture"), 0o644)
	}
	return err
}

// awaitReplicas waits until every coordinator has the checkpoints of the run that was fetched to dir.
func (x *execution) awaitReplicas(j modelJob, dir string) error {
	for _, name := range match(dir, rundir.CheckpointsFolder+"/.*") {
		want := folder(dir).read(name)
		lacksFile := func(n *node) bool {
			return !n.isBroken() && !bytes.Equal(n.runs.read(path.Join(j.directory, name)), want)
		}
		err := x.poll("all coordinators to have "+name+" of "+j.id, func() (bool, error) { return !slices.ContainsFunc(x.nodes, lacksFile), nil })
		if err != nil {
			return err
		}
	}
	return nil
}
