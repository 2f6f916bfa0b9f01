package launch

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/job"
)

// This file keeps the splits and classes of a run that is resumed, repeated or verified.

// chooseWithheldRevisions returns the revisions without which the job's dataset is read.
func (b *builder) chooseWithheldRevisions() reading.Revisions {
	if b.isRepacking {
		return reading.ListUnrecorded(b.Spec.ReadingRevisions)
	}
	var without reading.Revisions
	if earlier, ok := b.findEarlierJob(); ok && !b.hasOtherDataset {
		without = reading.ListUnrecorded(earlier.ReadingRevisions)
		if !hasSameSplitFlags(earlier, b.Spec) {
			without &^= reading.ReservedTest
		}
		if earlier.DatasetOverrides != b.Spec.DatasetOverrides {
			without &^= reading.NamedTable | reading.ResolvedColumns
		}
	}

	isRecorded := reading.ListUnrecorded(b.Spec.ReadingRevisions)&reading.ReservedTest == 0
	if !hasOwnValSplit(b.Spec) && !needsValidationImages(b.Spec) && !isRecorded {
		without |= reading.ReservedTest
	}
	return without
}

// recordRevisions adds to the revisions that the job records.
func (b *builder) recordRevisions(more reading.Revisions) {
	recorded := reading.AllRevisions &^ reading.ListUnrecorded(b.Spec.ReadingRevisions)
	b.Spec.ReadingRevisions = (recorded | more).String()
}

// hasOwnValSplit reports whether the user has chosen --val-split, if only by editing a run's job file.
func hasOwnValSplit(s job.Spec) bool {
	return s.IsExplicit("val-split") || !hasSameFraction(s, job.Spec{})
}

func hasSameFraction(a, b job.Spec) bool {
	x, _ := reading.Options{ValSplit: a.ValSplit}.ValFraction() // validation reports errors
	y, _ := reading.Options{ValSplit: b.ValSplit}.ValFraction()
	return x == y
}

// hasSameSplitFlags reports whether next asks for the same images, labels and splits as earlier.
func hasSameSplitFlags(earlier, next job.Spec) bool {
	return earlier.DatasetOverrides == next.DatasetOverrides && hasSameFraction(earlier, next)
}

// findEarlierJob returns the job of the run that is resumed, or that --job repeats on the same images.
func (b *builder) findEarlierJob() (job.Spec, bool) {
	if b.previous != nil {
		return b.previous.spec, true
	}
	for _, path := range slices.Backward(b.Request.JobFiles) {
		if content, err := run.ReadJobFile(path); err == nil && job.IsRunFile(content) {
			s, err := job.Resolve(job.RunFile(path, content))
			s.ValData = run.LocateValData(filepath.Dir(path), s)
			return s, err == nil && isSamePath(s.Data, b.Spec.Data) && hasSameSplitFlags(s, b.Spec)
		}
	}
	return job.Spec{}, false
}

// wasPackUsed reports whether the resumed run, or the one that is being verified, used a pack.
func (b *builder) wasPackUsed(p *pack.Pack) bool {
	if fspath.Exists(filepath.Join(b.previous.dir, rundir.ReplayedPacksFile)) {
		return slices.Contains(readPackHashes(b.previous.dir).list(), fmt.Sprintf("%x", p.Hash()))
	}
	return b.previous.usedPack(p)
}

// mayLackRevisions reports whether the resumed run may have used revisions without recording them, as a job
// does that got its packs from a worker or from a folder without images. root may be nil.
func (b *builder) mayLackRevisions(root *layout.Root) bool {
	if b.previous == nil || root == nil || b.previous.spec.ReadingRevisions != "" || b.isDryRun() {
		return false
	}
	mayBeElsewhere := b.Spec.Replay != "" || !isSamePath(b.previous.spec.Data, b.Spec.Data)
	return mayBeElsewhere && root.WithheldRevisions()&reading.DefaultRevisions != 0
}

// inferRevisions returns the packs with the default revisions if the resumed run used those, and otherwise unrevised.
func (b *builder) inferRevisions(ctx context.Context, unrevised pack.Packs) (pack.Packs, error) {
	if b.wasReadingUsed(ctx, unrevised) {
		return unrevised, nil
	}

	spec := b.Spec
	earlier := reading.ListEarlierReadings()
	for _, without := range append([]reading.Revisions{0}, earlier[:len(earlier)-1]...) { // the oldest is unrevised
		revised, err := b.findJobPacks(ctx, b.chooseWithheldRevisions()&^reading.DefaultRevisions|without)
		if err != nil && without != 0 { // the latest rules may refuse what an earlier release has read
			return revised, err
		}
		if err == nil && revised.Root != nil && b.wasReadingUsed(ctx, revised) {
			return revised, nil
		}
		b.Spec = spec
	}
	return unrevised, nil
}

// wasReadingUsed reports whether the resumed run has trained on exactly the images and labels of packs.Root.
func (b *builder) wasReadingUsed(ctx context.Context, packs pack.Packs) bool {
	b.preferRecorded(&packs)
	packs.Log = nil
	p, err := packs.Open(ctx, data.Train)
	if err != nil {
		return false // opening it again reports the error
	}
	defer p.Close()
	return b.wasPackUsed(p) && p.HasEntriesOf(packs.Root)
}

func (b *builder) resumesOnOtherPath() bool {
	return b.previous != nil && b.Spec.Replay == "" && !isSamePath(b.previous.spec.Data, b.Spec.Data)
}

// rereadOtherDataset reads DATA by the current rules, unless it is the resumed run's dataset at another path.
// found and err are the result of the run's reading, and requested is the job before it.
func (b *builder) rereadOtherDataset(ctx context.Context, requested job.Spec, found pack.Packs, err error) (pack.Packs, error) {
	if err != nil || found.Root == nil || !b.mayBeResumedImages(ctx, found.Root) {
		b.Spec = requested
		b.hasOtherDataset = true
		return b.findJobPacks(ctx, b.chooseWithheldRevisions())
	}

	// The same images keep their split, but may have another table.
	mayHaveOtherLabels := found.Root.WithheldRevisions()&reading.ResolvedColumns != 0
	if !mayHaveOtherLabels || b.isDryRun() || b.wasReadingUsed(ctx, found) {
		return found, nil
	}
	b.Spec = requested
	return b.findJobPacks(ctx, b.chooseWithheldRevisions()&^reading.ResolvedColumns)
}

// warnOfKeptReading warns if a flag has no effect because it had none in the earlier run. root may be nil.
func (b *builder) warnOfKeptReading(root *layout.Root) {
	if root == nil || b.isRepacking {
		return
	}
	const advice = "; it keeps its split, so start a new run from flags to change that"
	if root.WithheldRevisions()&reading.ReservedTest != 0 && hasOwnValSplit(b.Spec) {
		b.host.warn("--val-split has no effect, because the run has validated on the test split" + advice)
	}
	if root.WithheldRevisions()&reading.ResolvedColumns != 0 {
		b.host.warn("the run may have taken other labels or images from its files than a new run would: " + root.Layout() + advice)
	}
	if root.WithheldRevisions()&(reading.PhotoVersions|reading.IdenticalFiles) != 0 {
		b.host.warn("the run may validate on copies or other versions of its training photos" + advice)
	}
	if root.WithheldRevisions()&reading.NamedTable != 0 {
		b.host.warn("the run may have taken its splits from other tables than --labels, --split-column and --val-data name: " + root.Layout() + advice)
	}
}
