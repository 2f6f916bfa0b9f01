package launch

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/propose"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/job"
	"mp/run/metrics"
)

// This file keeps the splits and classes of a run that is resumed, repeated or verified.

// chooseReading returns the options with which the job's dataset is read. A run that is resumed or repeated keeps its conventions.
func (b *builder) chooseReading() reading.Options {
	o := reading.Options{Choices: reading.Choices(b.Spec.DatasetOverrides), ValSplit: b.Spec.ValSplit}
	o.Legacy, o.PrefersTest = reading.ParseRecord(b.Spec.ReadingRevisions)
	if b.isRepacking {
		return o
	}

	o.Legacy = 0
	o.PrefersTest = o.PrefersTest && !hasOwnValSplit(b.Spec) && !needsValidationImages(b.Spec)
	if earlier, ok := b.findEarlierJob(); ok && !b.hasOtherDataset {
		var prefersTest bool
		o.Legacy, prefersTest = reading.ParseRecord(earlier.ReadingRevisions)
		o.PrefersTest = o.PrefersTest || prefersTest && hasSameSplitFlags(earlier, b.Spec)
		o.IsRecorded = b.previous != nil && earlier.DatasetOverrides == b.Spec.DatasetOverrides
	}
	return o
}

// recordReading stores in the job how root was read.
func (b *builder) recordReading(root *layout.Root, o reading.Options) {
	reservesTest := o.ReservesTest() && !root.HasValidation() && slices.Contains(root.Splits(), data.Test)
	b.Spec.ReadingRevisions = reading.FormatRecord(o.Legacy, !reservesTest)
	b.Spec.DatasetDescription = root.DescriptionLine()
	if o.PrefersTest && root.ValidatesOnTest() && hasOwnValSplit(b.Spec) && !b.isRepacking {
		b.host.warn("--val-split has no effect, because the run has validated on the test split; it keeps its split, so start a new run from flags to change that")
	}
}

// recoverReading returns the packs of the resumed run's own reading, if the rules give another one or none. found and
// err are their result, and requested is the job before it was adapted to that.
func (b *builder) recoverReading(ctx context.Context, requested job.Spec, found pack.Packs, err error) (pack.Packs, error) {
	stored := b.previous.spec.DatasetDescription
	hasImages := found.Root != nil || layout.NeedsChoices(found.RootErr)
	if !hasImages || found.Root != nil && found.Root.DescriptionLine() == stored {
		return found, err
	}

	own := pack.OpenByHash(PackFolders(requested.Data), data.Train, readPackHashes(b.previous.dir).train)
	if own != nil {
		defer own.Close()
	}
	classes := 0
	if start := metrics.LastStart(b.previous.dir); start != nil {
		classes = start.Classes
	}

	current := b.Spec
	find := func(o reading.Options) (pack.Packs, error) {
		b.Spec = requested
		return b.findJobPacks(ctx, o)
	}
	accepts := func(o reading.Options, root *layout.Root) bool {
		if own != nil {
			return own.HasEntriesOf(root)
		}
		hasOtherClasses := classes > 0 && classes != len(root.Classes())
		if b.isDryRun() || hasOtherClasses || !b.mayBeResumedImages(ctx, root) { // packing takes long
			return false
		}
		packs, err := find(o)
		return err == nil && b.wasReadingUsed(ctx, packs)
	}

	b.Spec = requested
	o := b.chooseReading()
	if recovered, ok := propose.Recover(ctx, propose.Run{Dir: requested.Data, Options: o, Description: stored, Accepts: accepts}); ok {
		return find(recovered)
	}
	if found.Root == nil && stored != "" { // the images were edited too
		if described, err := find(o.WithDescription(stored)); err == nil {
			return described, nil
		}
	}
	b.Spec = current
	return found, err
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
	for _, f := range slices.Backward(b.jobFiles) {
		if f.isRunFile {
			s, err := job.Resolve(job.RunFile(f.path, f.content))
			s.ValData = run.LocateValData(filepath.Dir(f.path), s)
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

// rereadOtherDataset reads DATA as for a new run, unless it is the resumed run's dataset at another path.
// found and err are the result of the run's reading, and requested is the job before it.
func (b *builder) rereadOtherDataset(ctx context.Context, requested job.Spec, found pack.Packs, err error) (pack.Packs, error) {
	if err == nil && found.Root != nil && b.mayBeResumedImages(ctx, found.Root) {
		return found, nil
	}
	b.Spec = requested
	b.hasOtherDataset = true
	return b.findJobPacks(ctx, b.chooseReading())
}
