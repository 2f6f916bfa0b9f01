package augment

import (
	"mp/data"
	"mp/data/input"
	"mp/ops/pixel"
)

// drawLight crops half of the image or more. Small images are only shifted by whole pixels, because resampling would blur them.
func drawLight(r *data.Rand, from, size int, mirror bool) pixel.Warp {
	w, reach, side := pixel.IdentityOf(from, size), from/16, float64(from)
	crop := window{float64(r.IntN(2*reach+1) - reach), float64(r.IntN(2*reach+1) - reach), side, side}
	if from > input.SmallSize {
		crop = resizedCrop(r, side, 0.5, 4./3)
	}
	m := crop.zoom(size)
	if mirror {
		m = m.Then(pixel.Mirror(from))
	}
	w.Map = m.Fixed()
	return w
}

// mirrored alternates from epoch to epoch, so that any two epochs in a row show both forms of an image (Jordan, "94% on CIFAR-10 in 3.29
// seconds on a single GPU", 2024).
func mirrored(seed uint64, epoch int, sample int32) bool {
	r := data.Seeded([]uint64{seed, uint64(sample), data.PurposeAugment})
	return (r.IntN(2)+epoch)%2 == 1
}
