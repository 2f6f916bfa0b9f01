package launch

import (
	"fmt"

	"mp/data"
	"mp/data/pack"
	"mp/run/job"
)

// chooseStorage resolves --store auto to whole images for a new job that crops photos, and lets a cluster job
// validate as a local one does. The job of an earlier run keeps both as they were.
func (b *builder) chooseStorage(found *pack.Packs) {
	s := &b.Spec
	cluster := b.Request.Cluster
	// Workers may depend on packs that `mp data pack` or `mp data push` made without knowing the job.
	needsPlainPacks := cluster != nil && cluster.NoUpload
	earlier, isNew := b.findEarlierStore()
	switch {
	case !s.PrefersWholeImages():
	case isNew && needsPlainPacks && found.HasPhotos():
		b.host.warn("with --upload=false, random crops come from the center square of each photo; --store whole crops as `mp train` does")
	case isNew && found.HasPhotos(), earlier == job.StoreWhole:
		s.Store = job.StoreWhole
		found.Store = pack.StoreWhole
	case b.previous != nil && b.previous.spec.Augment != s.Augment && found.HasPhotos():
		b.host.warn("the run keeps its pack, so random crops come from the center square of each photo; --store whole crops as a new run does")
	}

	if cluster != nil && !needsPlainPacks && b.Explicit.ValFrom != job.ValFromPack && !keepsValPixels(*found) {
		s.ValFrom = job.ValFromFiles
	}
}

// findEarlierStore returns --store of the run or job that this job continues or repeats. isNew is set if there is none.
func (b *builder) findEarlierStore() (store string, isNew bool) {
	hasRunFile := b.Explicit.ValFrom != "" // only runs write this option
	switch {
	case b.previous != nil:
		return b.previous.spec.Store, false
	case hasRunFile || b.isRepacking:
		return b.Spec.Store, false
	}
	return "", b.Spec.Resume == "" // a PyTorch checkpoint has no job
}

// keepsValPixels reports whether the plain validation pack has the pixels of the files.
func keepsValPixels(found pack.Packs) bool {
	d, err := found.DatasetInfo(data.Val)
	areSmallSquares := err == nil && d.Uniform && d.ImageSize <= data.ImageSize
	keepsSize := found.ImageSize == 0 || found.ImageSize == d.ImageSize
	return areSmallSquares && found.Store != pack.StoreJPEG && keepsSize
}

// warnOfSecondResize reports that cluster workers resize validation images that packing has already resized.
func (b *builder) warnOfSecondResize(found pack.Packs) {
	if b.Spec.ValFrom != job.ValFromPack || b.Data.Val.HasWholeImages() {
		return
	}
	stored := b.Data.Val.ImageSize()
	wanted := b.Spec.Input().ShortSide()
	if files, err := found.DatasetInfo(data.Val); err == nil && files.ImageSize > stored && wanted != stored {
		fmt.Fprintf(b.host.Out, "warning: workers resize validation images twice, to --store-size %d and then to %d; "+
			"`mp evaluate` and --store whole use the original files\n", stored, wanted)
	}
}
