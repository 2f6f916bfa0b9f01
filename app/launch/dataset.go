package launch

import (
	"cmp"
	"context"
	"fmt"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/data/symmetry"
	"mp/internal/fspath"
	"mp/internal/host"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
	"mp/worker/packs"
)

// WorkersDataset is Spec.Data of a cluster job that trains on the dataset of its first worker.
const WorkersDataset = job.WorkersDataset

// openDataset is the third stage of Prepare. It packs the images if necessary, resolves the options
// that depend on them, and sets b.Data to the open packs and b.DataID to their hashes. Throughout
// this file, b is the Plan under construction, and b.previous is the run that it resumes, or nil.
func (b *builder) openDataset(ctx context.Context) error {
	if !b.resumesInPlace() { // before packing, which may take minutes
		if err := checkInitialCheckpoint(b.Spec); err != nil {
			return err
		}
	}
	dataExists := b.Spec.Data != WorkersDataset && fspath.Exists(b.Spec.Data)
	isLocal := b.Request.Local != nil || b.Request.Data != "" || dataExists
	if !isLocal {
		b.forgetReading()
		b.recordValRole(nil)
		return b.identifyRemoteDataset()
	}

	defer host.LimitGarbage()()
	root, err := b.openPacks(ctx)
	if err != nil {
		return err
	}

	b.PacksOnly = root == nil
	b.recordClassNumbers(root)
	b.recordValRole(root)
	b.noteSkippedImages()
	b.fitToDataset()
	b.warnOfRunsInDataset()
	if err := b.warnOfDuplicates(ctx, root); err != nil {
		return err
	}

	b.host.warn(b.Spec.DataWarning(b.trainImages().DatasetInfo(), len(b.trainImages().Classes())))
	if err := checkWeightsAfterHoldOut(b.Spec, b.trainImages()); err != nil {
		return err
	}
	sampler, err := newSampler(b.Spec, b.trainImages())
	if err != nil {
		return err
	}
	b.host.warn(b.Spec.EMAWarning(sampler.Steps()))

	if b.listed != nil {
		return b.checkExtraDataExists()
	}
	if err := b.chooseFlip(ctx, root); err != nil {
		return err
	}
	if err := b.openExtraData(ctx); err != nil {
		return err
	}
	if root != nil {
		b.groups = root.Groups()
	}
	b.DataID = identifyDataset(b.Data, b.Spec.Data)
	return b.warnOfTrainedValidation(ctx, root)
}

// openPacks opens the training and validation packs into b.Data. It returns the dataset's layout
// (its classes and image files), which is nil if there are only packs, or if the files differ from
// a resumed run's packs. It fails if neither packs nor files have the images that the run used.
func (b *builder) openPacks(ctx context.Context) (*layout.Root, error) {
	requested := b.Spec
	found, findErr := b.findJobPacks(ctx, b.chooseReading())
	if layout.NeedsChoices(findErr) && b.mayIgnoreLabels(ctx) {
		b.addNote("note: found no clear labels, and the training method reads none: using --labels none")
		requested.Labels = reading.None
		b.Spec = requested
		found, findErr = b.findJobPacks(ctx, b.chooseReading())
	}
	if b.keepsImages() {
		found, findErr = b.recoverReading(ctx, requested, found, findErr)
	}
	if b.resumesOnOtherPath() {
		found, findErr = b.rereadOtherDataset(ctx, requested, found, findErr)
	}
	if b.keepsImages() { // a resumed run may have its packs even if the dataset is unusable
		isOpen, err := b.openRecordedPacks(ctx, found, requested)
		if err != nil {
			return nil, err
		}
		if isOpen {
			return nil, cmp.Or(ctx.Err(), b.Spec.Validate())
		}
	}
	if findErr != nil && b.usesResumedDataset() && !fspath.Exists(b.Spec.Data) {
		return nil, data.Errorf("the run's dataset %s does not exist: resume in the directory in which you trained, or pass its new path as DATA", b.Spec.Data)
	}
	if findErr != nil {
		return nil, findErr
	}

	if b.keepsImages() {
		b.preferRecorded(&found)
	}
	if found.Root != nil {
		b.LeftOut = found.Root.CountSkipped()
	}
	if found.Root != nil && b.host.OnImagesFound != nil {
		b.host.OnImagesFound(b.Spec.Data, found.Root)
	}
	if found.Root != nil && b.previous == nil && b.Spec.ClassWeights != "" {
		if err := checkClassWeights(b.Spec, found.Root); err != nil {
			return nil, err
		}
	}

	if b.listLargeDataset(found.Root) {
		return found.Root, nil
	}
	var err error
	if b.Data.Train, b.Data.Val, err = found.OpenTrainVal(ctx); err != nil {
		return nil, err
	}

	if b.Spec.PixelRange == job.Auto {
		b.Spec.PixelRange = b.Data.Train.Conversion().PixelRange
	}
	// The path in a run's job file may now refer to other images, or be relative to another
	// directory.
	if b.usesResumedDataset() && b.keepsTrainingPack(requested) && !b.previous.usedPack(b.Data.Train) {
		return nil, data.Errorf("%s does not have the training images that %s was trained on: "+
			"pass the run's dataset as DATA, or pass %[1]s to continue on these", b.Spec.Data, b.previous.dir)
	}

	if b.keepsImages() {
		b.warnOfOtherImages(requested)
	}
	if b.Request.Cluster != nil {
		b.warnOfSecondResize(found)
	}
	return found.Root, nil
}

// recordClassNumbers sets Spec.ClassNumbers. root is nil if the images come from packs, which lack the numbers.
func (b *builder) recordClassNumbers(root *layout.Root) {
	if root == nil {
		b.forgetReading()
		return
	}
	b.Spec.ClassNumbers = job.FormatClassNumbers(root.ClassOfNumber(), b.trainImages().Classes())
}

// forgetReading clears Spec.ClassNumbers and Spec.DatasetDescription, unless they come from a run on the same dataset.
func (b *builder) forgetReading() {
	if _, isRepeated := b.findEarlierJob(); !isRepeated || b.hasOtherDataset {
		b.Spec.ClassNumbers = ""
		b.Spec.DatasetDescription = ""
	}
}

// usesResumedDataset reports whether the dataset is named only by the resumed run.
func (b *builder) usesResumedDataset() bool {
	return b.previous != nil && b.Request.Data == "" && b.Spec.Data == b.previous.spec.Data
}

// identifyRemoteDataset sets b.DataID for a cluster job whose dataset is not on this machine. It
// uses the hashes of a resumed run, and leaves it nil for the first worker's dataset. Any other
// dataset is an error.
func (b *builder) identifyRemoteDataset() error {
	if b.Spec.ExtraData != "" {
		return fmt.Errorf("%w: --extra-data needs DATA, whose classes it must have", job.ErrConfig)
	}
	if b.usesResumedDataset() {
		b.DataID = b.previous.recordedDataset()
	}
	switch {
	case b.DataID != nil:
		b.Spec.ValFrom = b.previous.spec.ValFrom
		b.addNote(fmt.Sprintf("using the dataset of %s (SHA-256 %.8s), which a coordinator or a worker must have; otherwise pass it as DATA",
			b.previous.dir, b.DataID.TrainSha256))
	case b.Spec.Data != WorkersDataset:
		return fmt.Errorf("%w: the job's dataset %s is not on this machine: pass its path as DATA, "+
			"or remove `data:` from the job file to train on the dataset of the first worker", job.ErrConfig, b.Spec.Data)
	}
	return nil
}

// recordedDataset returns the hashes of the run's packs from its event log. It returns nil if the
// log has none, or if the run validated on an evaluation pack that it did not upload.
func (p *previousRun) recordedDataset() *mppb.Dataset {
	if p.spec.ValFrom != job.ValFromPack && !p.wasSubmitted() {
		return nil
	}
	start := metrics.LastStart(p.dir)
	if start == nil || start.TrainSHA256 == "" || start.ValSHA256 == "" {
		return nil
	}
	return &mppb.Dataset{TrainSha256: start.TrainSHA256, ValSha256: start.ValSHA256, Directory: p.spec.Data}
}

// fitToDataset adapts the default batch size and number of held-out images (AdvWatchImages) to the
// number of training images.
func (b *builder) fitToDataset() {
	if b.Explicit.BatchSize == 0 {
		b.Spec.AdaptBatchSize(b.trainImages().Len())
	}
	isDefault := b.Explicit.AdvWatchImages == 0
	if b.previous != nil {
		// A resumed run keeps its held-out images, unless its new options change their default
		// number.
		isDefault = b.previous.holdOutChanged
	}
	if isDefault {
		b.addNote(shrinkHoldOut(&b.Spec, b.trainImages()))
	} else if b.named["adv-watch-images"] && !b.Request.Flags.Set["adv-watch-images"] { // a job file may serve several datasets
		b.host.warn(shrinkHoldOut(&b.Spec, b.trainImages()))
	}
}

// chooseFlip turns the default mirroring of a new job off if the classes depend on direction. root may be nil.
func (b *builder) chooseFlip(ctx context.Context, root *layout.Root) error {
	if _, isRepeated := b.findEarlierJob(); isRepeated || !b.Spec.LeavesFlipOpen() {
		return nil
	}
	isDirected, err := layout.Remember(root, fmt.Sprintf("direction %x", b.Data.Train.HeaderHash()), func() (bool, error) {
		return symmetry.DependsOnDirection(ctx, b.Data.Train)
	})
	if isDirected {
		b.Spec.Flip = false
		b.addNote(job.NoFlipNote)
	}
	return err
}

// shrinkHoldOut lowers the number of held-out images, --adv-watch-images, to a tenth of the images
// or less, if the dataset is too small for the default. It returns a note for the user, or "".
func shrinkHoldOut(s *job.Spec, images data.Labeled) string {
	usual := s.AdvWatchImages
	if _, err := data.HoldOut(images, usual); err == nil {
		return ""
	}
	for n := images.Len() / 10; n > 0; n /= 2 {
		if _, err := data.HoldOut(images, n); err == nil {
			s.AdvWatchImages = n
			return fmt.Sprintf("using --adv-watch-images %d instead of %d: there are only %d training images", n, usual, images.Len())
		}
	}
	return ""
}

// warnOfDuplicates reports validation images that are also training images. root may be nil.
func (b *builder) warnOfDuplicates(ctx context.Context, root *layout.Root) error {
	if root == nil || b.listed != nil {
		return nil
	}
	n, err := pack.CountValDuplicates(ctx, root, b.Data.Train)
	if n > 0 {
		val, _ := root.Count(data.Val)
		b.host.warn(pack.DuplicatesWarning(n, val, "validation", root.Dir()))
	}
	return err
}

// identifyDataset returns the hashes and sizes of a dataset's packs.
func identifyDataset(d pack.Dataset, dir string) *mppb.Dataset {
	id := packs.Describe(d)
	id.Directory = dir
	return id
}

// Repack packs the plan's images with the options of another job, and returns the hashes and sizes
// of those packs. It returns nil if these are the plan's own options, if the images are not on this
// machine, or if packing fails.
func (p Plan) Repack(ctx context.Context, host Host, other job.Spec) *mppb.Dataset {
	b := builder{Plan: Plan{Spec: p.Spec.WithPackingOf(other)}, host: host, isRepacking: true}
	b.Spec.ValFrom = other.ValFrom
	if b.Spec == p.Spec || p.Data.Train == nil {
		return nil
	}
	defer func() { b.Data.Close() }()
	if _, err := b.openPacks(ctx); err != nil || b.openExtraData(ctx) != nil {
		return nil
	}
	return identifyDataset(b.Data, b.Spec.Data)
}

// DatasetHashes lists the hashes that enter a job's fingerprint, the hash of its options and
// inputs. d may be nil.
func DatasetHashes(d *mppb.Dataset) []string {
	return []string{d.GetTrainSha256(), d.GetValSha256(), d.GetExtraSha256()}
}
