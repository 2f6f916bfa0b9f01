package launch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"mp/data"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/glob"
	"mp/internal/rundir"
	"mp/run/job"
	"mp/run/metrics"
)

// This file finds the packs of a resumed run by their hashes, whatever its dataset's folder has now.

// packHashes has the hexadecimal hashes of a run's packs. Each is empty if it is unknown.
type packHashes struct{ train, val, extra string }

func (h packHashes) list() []string { return strings.Fields(h.train + " " + h.val + " " + h.extra) }

// readPackHashes returns the packs with which the run in dir last started, or which `mp verify` replays there.
func readPackHashes(dir string) (h packHashes) {
	if text, err := os.ReadFile(filepath.Join(dir, rundir.ReplayedPacksFile)); err == nil {
		_, _ = fmt.Sscan(string(text), &h.train, &h.val, &h.extra) // most runs have no extra data
		return h
	}
	if start := metrics.LastStart(dir); start != nil {
		return packHashes{train: start.TrainSHA256, val: start.ValSHA256, extra: start.ExtraSHA256}
	}
	return h
}

// listAllPackFolders is PackFolders with the folders of extra data. path may also be a pack.
func listAllPackFolders(path string) (all []string) {
	if pack.IsPack(path) {
		return []string{filepath.Dir(path)}
	}
	for _, folder := range PackFolders(path) {
		extra := filepath.Join(folder, pack.ExtraFolder)
		pools, _ := glob.In(extra, "pool-*") // most folders have none
		all = append(append(all, folder, extra), pools...)
	}
	return all
}

// listJobPackFolders returns where the packs of a job's dataset and extra data may be.
func listJobPackFolders(s job.Spec) []string {
	folders := listAllPackFolders(s.Data)
	for _, path := range job.SplitPaths(s.ExtraData) {
		folders = append(folders, listAllPackFolders(path)...)
	}
	return folders
}

// keepsImages reports whether the job resumes a run, and asks for the same images, labels and splits.
func (b *builder) keepsImages() bool {
	return b.previous != nil && b.previous.canIdentifyPacks() && hasSameSplitFlags(b.previous.spec, b.Spec)
}

// preferRecorded makes found use the resumed run's packs, even if they are out of date.
func (b *builder) preferRecorded(found *pack.Packs) {
	found.Recorded = readPackHashes(b.previous.dir).list()
	found.KeepStale = b.wasPackUsed
}

// openRecordedPacks sets b.Data to the resumed run's packs if the job can use them, but the dataset
// would not give them again. found is the dataset as it is now, and requested is the job before it was
// adapted to that. It fails if a pack exists but cannot be restored, rather than let the run change its images.
func (b *builder) openRecordedPacks(ctx context.Context, found pack.Packs, requested job.Spec) (isOpen bool, err error) {
	hashes := readPackHashes(b.previous.dir)
	if err := found.Restore(ctx, hashes.train); err != nil {
		return false, err
	}
	if err := found.Restore(ctx, hashes.val); err != nil {
		return false, err
	}

	var own pack.Dataset
	defer func() {
		if !isOpen {
			own.Close()
		}
	}()
	if own.Train, err = pack.FindByHash(PackFolders(requested.Data), data.Train, hashes.train); err != nil {
		return false, err
	}
	if own.Val, err = pack.FindByHash(PackFolders(requested.Data), data.Val, hashes.val); err != nil {
		return false, err
	}
	if own.Train == nil || own.Val == nil {
		return false, nil
	}
	changes := describeDatasetChanges(ctx, found, own)
	if changes == "" {
		return false, nil
	}

	spec := requested.ForData(own.Train.DatasetInfo())
	if !needsSamePacks(b.previous.spec, spec) {
		b.host.warn(fmt.Sprintf("%s has changed since the run started (%s). Any pack that the new options need gets its current images, "+
			"so the run may validate on images that it has trained on", spec.Data, changes))
		return false, nil
	}
	b.Spec = spec
	b.Spec.ValFrom = b.previous.spec.ValFrom
	b.Data = own
	fmt.Fprintf(b.host.Warnings, "note: %s has changed (%s). The resumed run keeps its original images; "+
		"--init starts a new run from its weights.\n", spec.Data, changes)
	return true, nil
}

// describeDatasetChanges returns how the dataset differs from a run's packs, or "".
func describeDatasetChanges(ctx context.Context, found pack.Packs, own pack.Dataset) string {
	found.Log = nil // its messages are for new runs
	var changes []string
	for _, p := range own.Packs() {
		change := ""
		err := found.RootErr
		if found.Root != nil {
			change, err = found.DescribeChanges(ctx, p)
		}

		lacksImages := found.Root == nil || err != nil
		switch {
		case errors.Is(err, reading.ErrLabels):
			return "its labels or its validation images are now missing, invalid or ambiguous"
		case change != "":
			changes = append(changes, fmt.Sprintf("%s: %s", p.Split(), change))
		case lacksImages && pack.IsReplaced(p.Path()):
			changes = append(changes, fmt.Sprintf("%s: another pack", p.Split()))
		}
	}
	return strings.Join(changes, "; ")
}

// needsSamePacks reports whether next would pack the same images as earlier did.
func needsSamePacks(earlier, next job.Spec) bool {
	if haveSamePackSize(earlier, next) {
		next.ImageSize = earlier.ImageSize
	}
	if next.Store == job.StoreAuto {
		next.Store = earlier.Store
	}
	next.SkipBad = earlier.SkipBad
	return earlier.SamePacking(next) && earlier.Interpolation == next.Interpolation
}

// haveSamePackSize reports whether the image sizes of two valid jobs need the same size in a pack.
func haveSamePackSize(a, b job.Spec) bool {
	first, _ := PackOptionsFor(a)
	second, _ := PackOptionsFor(b)
	return max(first.MaxImageSize, data.ImageSize) == max(second.MaxImageSize, data.ImageSize)
}

// keepsTrainingPack reports whether the command's options leave the resumed run's training pack as it is. requested is
// the job before it was adapted to the dataset, because other images may change its options.
func (b *builder) keepsTrainingPack(requested job.Spec) bool {
	earlier := b.previous.spec
	requested.ValSize = earlier.ValSize
	requested.Scale = earlier.Scale
	if haveSamePackSize(earlier, b.Spec) {
		requested.ImageSize = earlier.ImageSize
	}
	return earlier.SamePacking(requested)
}

// warnOfOtherImages reports that a resumed run gets other images under the path that it had, because its packs are gone.
func (b *builder) warnOfOtherImages(requested job.Spec) {
	earlier := b.previous.spec
	asksForSame := isSamePath(earlier.Data, b.Spec.Data) && b.keepsTrainingPack(requested) && needsSamePacks(earlier, requested)
	if !asksForSame || earlier.ValFrom != b.Spec.ValFrom {
		return
	}
	for _, p := range b.Data.Packs() {
		if !b.wasPackUsed(p) {
			b.host.warn(fmt.Sprintf("the run's %s pack is missing, so it continues with the different images that %s has now", p.Split(), b.Spec.Data))
		}
	}
}
