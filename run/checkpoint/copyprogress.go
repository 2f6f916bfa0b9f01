package checkpoint

import (
	"context"
	"fmt"
	"path"

	"mp/internal/badinput"
	"mp/internal/rundir"
)

// This file compares a run with its copies, which are ahead of it after the restore of an older state.

// ErrContinued is wrapped, with ErrOtherRun, by the error of Sync if the copies belong to a run that was resumed from them.
var ErrContinued = badinput.New("was resumed from this one")

// ReadProgress returns the progress of a run's copies. isOwn is false unless the job with this unique ID wrote them.
func (c *Copies) ReadProgress(ctx context.Context, run, uid string) (p Progress, isOwn bool, err error) {
	all, pointers, err := c.listCheckpoints(ctx, run)
	if err != nil {
		return p, false, err
	}

	writer := ""
	for _, o := range all {
		isBest := o.name == pointers[BestFile]
		if isBest {
			p.Add(o.manifest.Meta.Step, true)
		}
		if o.manifest.isResumable() && p.Latest == 0 {
			p.Add(o.manifest.Meta.Step, false)
			writer = o.manifest.Meta.JobUID
		}
	}
	return p, writer == uid, nil
}

// checkReplaceable returns an error if the copies are newer than the run, or CheckOverwrite protects them. The
// latter is checked before every upload, because a disk that was unmounted may return with other copies.
func (c *Copies) checkReplaceable(ctx context.Context, run, runDir string) error {
	if c.hasOwnLatest(ctx, run) {
		return nil
	}
	all, pointers, err := c.listCheckpoints(ctx, run)
	if err != nil || len(all) == 0 || all[0].err != nil {
		return err
	}

	stored := all[0].manifest
	_, local, _ := readTarget(checkpointsDir(runDir), LatestFile) // without one, any copy is newer
	if c.CheckOverwrite != nil && stored.isResumable() && stored.Digest != local.Digest {
		if err := c.CheckOverwrite(ctx, runDir, stored.Meta, stored.Digest); err != nil {
			return err
		}
	}
	if c.runs[run] != nil || all[0].name != pointers[LatestFile] {
		return nil
	}
	return checkNotAhead(run, stored.Meta, local.Meta)
}

// hasOwnLatest reports whether the latest copy is still the one that this process wrote.
func (c *Copies) hasOwnLatest(ctx context.Context, run string) bool {
	folder := path.Join(run, rundir.CheckpointsFolder)
	written := c.written[path.Join(folder, LatestFile)]
	if written == "" {
		return false
	}
	pointer, err := c.getBytes(ctx, path.Join(folder, LatestFile), 256)
	if err != nil || string(pointer) != written+"\n" {
		return false
	}

	stored, err := c.getManifest(ctx, path.Join(folder, written))
	return err == nil && stored.Digest == c.runs[run].latestDigest
}

// checkNotAhead returns an error if the latest copy is newer than the run's latest checkpoint.
func checkNotAhead(run string, stored, local Meta) error {
	sameBatches := stored.JobUID == local.JobUID // another job may have renumbered the updates
	laterInEpoch := stored.Epoch == local.Epoch && sameBatches && stored.Step > local.Step
	if stored.Epoch > local.Epoch || laterInEpoch {
		return fmt.Errorf("the folder %s there %w (update %d, compared with %d): copying resumes when the run has passed them",
			run, ErrNewerState, stored.Step, local.Step)
	}
	return nil
}
