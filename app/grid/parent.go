package grid

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"mp/app/launch"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/internal/tempdir"
	"mp/run/checkpoint"
	"mp/run/job"
)

// A run of a later stage is planned twice: from an untrained stand-in for its parent, which gives its ID and its errors
// before anything trains, and then from the parent itself.

const (
	// spareCheckpoints is the number of interruptions, each of which saves one, that the checkpoint of fromEpochKey survives.
	spareCheckpoints = 8
	// maxKeptCheckpoints keeps a run within the number of files that coordinators store for a job.
	maxKeptCheckpoints = 500
)

// previewChild plans c, and then its own children, from a stand-in for its parent.
func (g *Grid) previewChild(ctx context.Context, host launch.Host, c *cell) error {
	if err := c.locateStart(); err != nil {
		return err
	}
	dir, err := tempdir.New("stage")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	standIn, err := c.parent.plan.WriteStandIn(ctx, dir, c.startEpoch())
	if err != nil {
		return c.wrapError(err)
	}

	request := c.linkRequest(standIn, standIn)
	host.Out = io.Discard // Its messages would describe the stand-in.
	host.Warnings = io.Discard
	if c.plan, err = g.prepareJob(ctx, host, request); err != nil {
		return c.wrapError(err)
	}
	if c.plan.Spec.Epochs <= c.startEpoch() {
		return c.own.find(resumeKey).node.errorf("stage %s starts after epoch %d, so \"epochs: %d\" leaves nothing to train: "+
			"raise epochs, which includes those of %s, or set an earlier %s", c.stage, c.startEpoch(), c.plan.Spec.Epochs, c.parent.stage, fromEpochKey)
	}
	c.inputs = c.listOwnInputs(c.plan)
	return g.completePlan(ctx, host, c)
}

// startEpoch returns the number of epochs that c takes over from its parent.
func (c *cell) startEpoch() int {
	if !c.resumesParent() {
		return 0
	}
	return cmp.Or(c.fromEpoch, c.parent.plan.Spec.Epochs)
}

// locateStart checks c.fromEpoch against the parent's plan, and sets c.fromCheckpoint.
func (c *cell) locateStart() (err error) {
	parent := c.parent
	if parent.plan.Data.Train == nil {
		return fmt.Errorf("%w: stages are planned on this machine: pass DATA", job.ErrConfig)
	}
	if c.fromEpoch == 0 {
		return nil
	}
	if c.fromEpoch <= parent.startEpoch() || c.fromEpoch > parent.plan.Spec.Epochs {
		return c.own.find(fromEpochKey).node.errorf("%s %d: stage %s trains epochs %d to %d",
			fromEpochKey, c.fromEpoch, parent.stage, parent.startEpoch()+1, parent.plan.Spec.Epochs)
	}
	c.fromCheckpoint, err = parent.plan.FormatCheckpointName(c.fromEpoch)
	return err
}

// linkRequest returns the request of c with the parent's run, and the checkpoint to resume, for the stage's name.
func (c *cell) linkRequest(parentDir, resumed string) launch.Request {
	r := c.request
	r.Flags = r.Flags.Clone()
	if c.own.namesStage(initKey) {
		r.Flags.Copy(job.Spec{Init: parentDir}, initKey)
	}
	if c.own.namesStage(teacherKey) {
		r.Flags.Copy(job.Spec{MethodOptions: job.MethodOptions{Teacher: parentDir}}, teacherKey)
	}
	if !c.resumesParent() {
		return r
	}

	// What is not part of the parent's ID may have changed since the checkpoint was written.
	parent := c.parent.plan.Spec
	r.Data = cmp.Or(r.Data, parent.Data)
	r.Flags.Copy(job.Spec{Resume: resumed}, resumeKey)
	for _, o := range job.Options() {
		isTracedAgain := o.Name == "training-method" && c.own.hasHyperparameters()
		mayBeOutdated := o.Name == "device" || o.OnlyReports() || isTracedAgain
		if mayBeOutdated && !r.Flags.Set[o.Name] {
			r.Flags.Copy(parent, o.Name)
		}
	}
	return r
}

// planChild returns the plan with which c is trained, once its parent has finished in parentDir.
func (g *Grid) planChild(ctx context.Context, host launch.Host, c *cell, parentDir string) (launch.Plan, error) {
	resumed, err := c.findStart(parentDir)
	if err != nil {
		return launch.Plan{}, err
	}

	plan, err := g.prepareJob(ctx, host, c.linkRequest(parentDir, resumed))
	if err != nil {
		return plan, err
	}
	if !slices.Equal(c.listOwnInputs(plan), c.inputs) {
		return plan, errors.New("one of its files has changed since the grid was started")
	}
	return plan, nil
}

// findStart returns the checkpoint of the parent's run that c would resume.
func (c *cell) findStart(parentDir string) (string, error) {
	last, err := checkpoint.ReadHeader(os.DirFS(parentDir), checkpoint.WeightsLast)
	if err != nil {
		return "", fmt.Errorf("read the last checkpoint of %s: %w", c.parent.status.Name, err)
	}
	if last.Meta.Epoch < c.fromEpoch {
		return "", fmt.Errorf("%s stopped early, after epoch %d: lower %s", c.parent.status.Name, last.Meta.Epoch, fromEpochKey)
	}
	path := filepath.Join(parentDir, rundir.CheckpointsFolder, cmp.Or(c.fromCheckpoint, last.Name))
	if !fspath.Exists(path) {
		return "", fmt.Errorf("%s has not kept its checkpoint of epoch %d: raise keep-checkpoints, and the grid trains it again", c.parent.status.Name, c.fromEpoch)
	}
	return path, nil
}

// listOwnInputs identifies the files of a plan of c that do not come from its parent.
func (c *cell) listOwnInputs(plan launch.Plan) []string {
	inputs := launch.DatasetHashes(plan.DataID)
	if !c.resumesParent() && !c.own.namesStage(initKey) {
		inputs = plan.HashInputs()
	}
	if !c.namesStage(teacherKey) {
		inputs = append(inputs, plan.Spec.TeacherSHA256)
	}
	return append(inputs, plan.Spec.MethodSHA256, plan.Spec.ClassWeights)
}

// describeLink returns how c uses its parent, for its ID.
func (c *cell) describeLink() string {
	return fmt.Sprintf("%s %d %t %t", c.parent.id, c.startEpoch(), c.own.namesStage(initKey), c.own.namesStage(teacherKey))
}

// countKeptCheckpoints returns how many checkpoints c must keep for its children, or 0 if they need only its last.
func (c *cell) countKeptCheckpoints() (int, error) {
	kept := 0
	for _, child := range c.children {
		if child.fromEpoch == 0 {
			continue
		}
		later, err := c.plan.CountCheckpointsAfter(child.fromEpoch)
		if err != nil {
			return 0, err
		}
		kept = max(kept, 1+later+spareCheckpoints)
		if kept > maxKeptCheckpoints {
			return 0, child.own.find(fromEpochKey).node.errorf("%s %d: stage %s would have to keep %d checkpoints, and the limit is %d: "+
				"choose a later epoch, or raise checkpoint-every", fromEpochKey, child.fromEpoch, c.stage, kept, maxKeptCheckpoints)
		}
	}
	return kept, nil
}

// adaptPlan returns a plan of c with the run's name, and with the checkpoints that its children need.
func (c *cell) adaptPlan(plan launch.Plan) launch.Plan {
	plan.Spec.Name = c.status.Name
	plan.Explicit.Name = c.status.Name
	if c.keptCheckpoints > 0 {
		plan.Spec.KeepCheckpoints = max(plan.Spec.KeepCheckpoints, c.keptCheckpoints)
		// The number of timed checkpoints is unknown, and they would displace the one that is needed.
		plan.Spec.CheckpointInterval = cmp.Or(c.explicit.CheckpointInterval, "0")
	}
	return plan
}

// lacksStartOf reports whether the finished run has deleted the checkpoint that child resumes.
func (r *storedRun) lacksStartOf(child *cell) bool {
	last, ok := r.results.Checkpoint(checkpoint.WeightsLast)
	hasReachedStart := ok && child.fromEpoch > 0 && last.Meta.Epoch >= child.fromEpoch
	return r.isDone && hasReachedStart && !slices.Contains(r.checkpoints, child.fromCheckpoint)
}
