// Package augment implements the augmentation recipes of training and the preprocessing of
// evaluation. Every random choice is a pure function of (seed, epoch, sample), and the package does
// no I/O. Start reading at Recipe, then evaltransform.go.
package augment

import (
	"cmp"
	"fmt"
	"strings"

	"mp/data"
	"mp/ops/pixel"
)

// Recipe is a named augmentation pipeline, as opposed to a job's recipe of options. Its sampling
// methods are pure functions of their arguments, so results do not depend on the worker or
// goroutine. A Recipe is safe for concurrent use.
type Recipe struct {
	Name string
	// SourceSize is the width and height of the source records in pixels; 0 means data.ImageSize. Shifts
	// and crops scale with it. The warps for data.ImageSize must never change.
	SourceSize int
	// Mixup and Cutmix are the alpha of the Beta(alpha, alpha) distribution of mixing weights
	// (Zhang et al., "mixup", 2018; Yun et al., "CutMix", 2019); 0 disables the method. If both are
	// set, each shard uses one of them at random.
	Mixup, Cutmix float64
	NoFlip        bool // never mirror; all other random choices are unaffected

	PadCrop   int     // pixels of padding around the output before a random crop; replaces the shift of the recipe "flip"
	Reflect   bool    // pad by reflection instead of zeros
	CropScale float64 // minimum area of a random resized crop; 0: the recipe's default
	Bicubic   bool    // interpolate crops and RandAugment's geometry bicubically
	// Antialias is the filter for downscaling: pixel.SmoothBilinear or pixel.SmoothBicubic; 0:
	// none.
	Antialias   pixel.Interpolation
	RandAugment float64 // magnitude, up to 10; 0: none
	Erase       float64 // probability of random erasing
	// EraseNoise, if set, selects timm's random erasing, with noise of its Mean and Std.
	EraseNoise  *pixel.OutSpec
	ColorJitter float64 // strength of torchvision's ColorJitter, which replaces the recipe's; 0: none
	Lighting    float64 // standard deviation of the weights of PCA lighting noise
	MixPerShard bool    // mix as timm's batch mode does

	kind   recipeKind
	policy policy         // for kindPolicy
	val    valTransform   // for kindValidation
	eval   *EvalTransform // for kindValidation on whole images
}

// recipeKind selects a recipe's transform. A function value instead would make every random stream
// escape to the heap.
type recipeKind int

const (
	kindUnknown    recipeKind = iota
	kindNone                  // no augmentation
	kindMirror                // horizontal flip
	kindFlip                  // horizontal flip and a small shift
	kindCourse                // the transform of the MiniPlaces course code
	kindPolicy                // random resized crop, flip and colour changes
	kindValidation            // resize and centre crop
)

// trainingRecipes returns the named recipes for training.
func trainingRecipes() []Recipe {
	return []Recipe{
		{Name: "none", kind: kindNone},
		{Name: "mirror", kind: kindMirror},
		{Name: "flip", kind: kindFlip},
		{Name: "course", kind: kindCourse},
		{Name: "best", kind: kindPolicy, policy: bestPolicy()},
		{Name: "strong", kind: kindPolicy, policy: strongPolicy(), Erase: 0.25, Mixup: 0.2, Cutmix: 1},
		{Name: "crop", kind: kindPolicy, policy: policy{minArea: 0.08, maxRatio: 4. / 3}},
	}
}

// RecipeNames lists the names that NewRecipe accepts.
func RecipeNames() []string {
	var names []string
	for _, r := range trainingRecipes() {
		names = append(names, r.Name)
	}
	return names
}

// NewRecipe returns the named training recipe:
//   - none: no augmentation;
//   - mirror: horizontal flip with probability 0.5;
//   - flip: mirror, and a shift of up to 1/16 of the image size;
//   - course: the transform of the MiniPlaces course code, with its parameters;
//   - crop: random resized crop and flip, as for ImageNet;
//   - best: larger crops, flip and colour jitter;
//   - strong: best with TrivialAugment, random erasing, mixup and cutmix, for long runs.
//
// It returns ErrData for an unknown name.
func NewRecipe(name string) (Recipe, error) {
	for _, r := range trainingRecipes() {
		if r.Name == name {
			return r, nil
		}
	}
	return Recipe{}, data.Errorf("unknown augmentation %q: choose one of %s", name, strings.Join(RecipeNames(), ", "))
}

// NewValRecipe returns a validation recipe that resizes the short side to scale pixels and takes
// the centre crop. If scale is 0, it uses the entire image.
//
// interpolation is the upscaling method: nearest, bilinear, bicubic, or random, which picks one of
// the three per image and epoch like the MiniPlaces course code. Downscaling is antialiased like
// torchvision's Resize.
func NewValRecipe(scale int, interpolation string) (Recipe, error) {
	if scale != 0 && (scale < 1 || scale > 1024) {
		return Recipe{}, data.Errorf("invalid validation resize of %d pixels: choose 1 to 1024, or none", scale)
	}
	v := valTransform{resize: scale}
	switch interpolation {
	case "nearest":
		v.interpolation = pixel.Nearest
	case "bilinear":
		v.interpolation = pixel.Bilinear
	case "bicubic":
		v.interpolation = pixel.Bicubic
	case "random":
		v.randomInterpolation = true
	default:
		return Recipe{}, data.Errorf("unknown interpolation %q: choose nearest, bilinear, bicubic or random", interpolation)
	}
	return Recipe{Name: "val", kind: kindValidation, val: v}, nil
}

// SampleWarp samples the warp of one image in an epoch, for an output of size x size pixels. It includes
// everything except mixing; see Mix.
func (p *Recipe) SampleWarp(seed uint64, epoch int, sample int32, size int) pixel.Warp {
	r := data.MakeRand([]uint64{seed, uint64(epoch), uint64(sample), data.PurposeAugment})
	w := p.sampleBaseWarp(&r, size)
	if p.Erase > 0 && p.EraseNoise == nil && r.Float64() < p.Erase {
		randomErase(&r, size, &w)
	}

	if p.Bicubic {
		w.Interpolation = pixel.Bicubic
	}
	m := &w.Map
	if p.Antialias != 0 && isDownscaling(m) {
		w.Interpolation = p.Antialias
	}
	if p.NoFlip && isMirroring(m) { // undo the flip
		m[0] = -m[0]
		m[1] = -m[1]
		m[2] = int32(p.recordSize()-1)*pixel.One - m[2]
	}
	return w
}

// isDownscaling reports whether adjacent output pixels are more than one source pixel apart along
// an axis.
func isDownscaling(m *[6]int32) bool {
	return max(m[0], -m[0], m[1], -m[1], m[3], -m[3], m[4], -m[4]) > pixel.One
}

// isMirroring reports whether the affine map has a negative determinant.
func isMirroring(m *[6]int32) bool {
	return int64(m[0])*int64(m[4]) < int64(m[1])*int64(m[3])
}

// sampleBaseWarp samples the transform that p.kind selects.
func (p *Recipe) sampleBaseWarp(r *data.Rand, size int) pixel.Warp {
	from := p.recordSize()
	switch p.kind {
	case kindMirror:
		return padCropWarp(from, size, 0, 0, r.Float64() < 0.5, true)
	case kindFlip:
		if pad := p.PadCrop; pad > 0 {
			return padCropWarp(from, size, r.IntN(2*pad+1)-pad, r.IntN(2*pad+1)-pad, r.Float64() < 0.5, p.Reflect)
		}
		return sampleFlip(r, from, size)
	case kindCourse:
		return sampleCourse(r, from, size)
	case kindPolicy:
		v := p.policy
		v.minArea = cmp.Or(p.CropScale, v.minArea)
		if p.ColorJitter > 0 {
			v.jitter = colorJitter{}
		}
		return v.sample(r, from, size)
	case kindValidation:
		return p.val.sample(r, from, size)
	}
	return pixel.IdentityOf(from, size)
}

// recordSize returns the width and height of a source record in pixels.
func (p *Recipe) recordSize() int {
	if p.SourceSize == 0 {
		return data.ImageSize
	}
	return p.SourceSize
}

// recordBytes returns the number of bytes in a source record.
func (p *Recipe) recordBytes() int { return p.recordSize() * p.recordSize() * 3 }

// Mixes reports whether the recipe uses mixup or cutmix, and so produces soft targets.
func (p *Recipe) Mixes() bool { return p.Mixup > 0 || p.Cutmix > 0 }

// String returns the recipe's name and its mixing parameters.
func (p *Recipe) String() string {
	if !p.Mixes() {
		return p.Name
	}
	return fmt.Sprintf("%s, mixup %g, cutmix %g", p.Name, p.Mixup, p.Cutmix)
}
