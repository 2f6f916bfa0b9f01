package launch

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"mp/app/localcluster"
	"mp/internal/transfer"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
)

// TrainLocally runs a local plan until it finishes or ctx is cancelled. It creates a run directory
// unless the plan resumes one in place, and removes it again if training never starts, except with
// Local.KeepFailed. c configures the services and the output; the plan fills in the rest. onStart
// is called with the run directory.
func (p Plan) TrainLocally(ctx context.Context, c localcluster.Config, onStart func(dir string)) (result localcluster.Result, err error) {
	// Spec is submitted to the coordinator, and Recorded is written to job.yaml.
	c.Spec = p.Spec
	c.Recorded = p.Spec
	if err := OmitLargeGraph(&c.Spec); err != nil {
		return result, err
	}

	if p.resumesInPlace() {
		c.Directory = p.previous.dir
		copyInitOptions(&c.Recorded, p.previous.spec)
	} else {
		c.Fresh = true
		if c.Directory, err = localcluster.NewRunDirectory(p.Request.Local.Runs, p.Spec); err != nil {
			return result, err
		}
	}
	onStart(c.Directory)

	// The fingerprint is a hash of the job's options, its packs (DataID) and its initial
	// checkpoint.
	c.Data = p.DataID
	c.Fingerprint = c.Spec.Fingerprint(nil, p.HashInputs())
	c.Devices = p.Devices.Workers
	c.MixedDevices = p.Devices.Mixed
	c.AllReduce = p.Request.Local.AllReduce
	c.Skipped = len(p.Data.Train.Skipped()) + len(p.Data.Val.Skipped())
	c.LeftOut = p.LeftOut + c.Skipped
	for _, pack := range p.Data.Packs() {
		c.Packs = append(c.Packs, pack.File())
	}

	if err = p.storeInputs(&c); err != nil {
		err = fmt.Errorf("%w: %w", localcluster.ErrNotStarted, err)
	} else {
		trainer := localcluster.Trainer{Config: c}
		finishRecord := p.startSplitRecord(ctx, c.Directory, c.Out)
		p.claimPacks(c.Directory)
		result, err = p.trainOnCurrentImages(ctx, trainer.Train)
		finishRecord(err != nil)
	}

	hasNeverStarted := errors.Is(err, localcluster.ErrNotStarted) && c.Fresh
	_, isOutdated := errors.AsType[OutdatedError](err)
	if err == nil || hasNeverStarted || isOutdated {
		p.releasePacks(c.Directory)
	}

	if isOutdated {
		return result, cmp.Or(run.RemoveCreated(c.Directory), err)
	}
	isKept := p.Request.Local.KeepFailed && ctx.Err() == nil && run.Exists(c.Directory)
	if hasNeverStarted && !isKept { // leave no empty run
		err = errors.Join(err, run.RemoveCreated(c.Directory))
	}
	return result, err
}

// storeInputs copies the job's inputs into its run, and makes the workers read the teacher there.
func (p Plan) storeInputs(c *localcluster.Config) (err error) {
	if c.Fresh {
		if err := run.StoreInitial(c.Directory, p.Spec); err != nil {
			return err
		}
		if err := p.writeParentRecord(c.Directory); err != nil {
			return err
		}
	}
	if p.replacedBestEpoch > 0 {
		if err := run.KeepBest(c.Directory, p.replacedBestEpoch); err != nil {
			return err
		}
	}

	if isReplay := p.Spec.Replay != ""; isReplay || p.Spec.Teacher == "" { // mp verify must not change the run's inputs
		return nil
	}
	c.Spec.Teacher, err = run.StoreTeacher(c.Directory, p.Spec)
	if old := p.previous; p.resumesInPlace() && isSamePath(p.Spec.Teacher, old.localSpec.Teacher) {
		c.Recorded.Teacher = old.spec.Teacher // by which --resume auto recognizes the run
	}
	return err
}

// hashInitialCheckpoint returns the SHA-256 of each file of the job's initial checkpoint. It ignores
// errors, because workers replace a corrupt checkpoint by an earlier one.
func hashInitialCheckpoint(s job.Spec) (hashes []string) {
	if hashes := checkpoint.ListHashesBeforeSlimming(cmp.Or(s.Resume, s.Init)); hashes != nil {
		return hashes // or a grid that starts from it would train again
	}
	paths, _ := checkpoint.Files(cmp.Or(s.Resume, s.Init))
	for _, path := range paths {
		_, sum, _ := transfer.SumFile(context.Background(), path)
		hashes = append(hashes, sum)
	}
	return hashes
}
