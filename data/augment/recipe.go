// Package augment decides how each image is transformed: the augmentation recipes of training and the preprocessing of evaluation.
// Every draw is a pure function of (seed, epoch, sample), so it does no I/O. Start reading at Recipe, then View.
package augment

import (
	"cmp"
	"fmt"
	"strings"

	"mp/data"
	"mp/ops/pixel"
)

// Recipe says how images are varied. Draw and Mix are pure: what they return depends on their arguments alone, never on
// the worker or the goroutine that asks. A Recipe may be used from any number of goroutines.
type Recipe struct {
	Name string
	// From is the side of the records that are varied, in pixels; 0: ImageSize. What recipes do grows with it, and with ImageSize is always
	// what it was.
	From int
	// Mixup and Cutmix are the parameter alpha of the Beta(alpha, alpha) from which shares are drawn (Zhang et al.,
	// "mixup", 2018; Yun et al., "CutMix", 2019); 0: never. With both, each batch takes one of them.
	Mixup, Cutmix float64
	NoFlip        bool // never mirror; all other draws stay the same

	PadCrop   int     // pixels of padding around the output before a random crop; replaces the shift of flip
	Reflect   bool    // pad by reflection instead of zeros
	CropScale float64 // minimum area of a random resized crop; 0: the recipe's own
	Bicubic   bool    // interpolate crops and RandAugment's geometry bicubically
	// Antialias is the filter for images that shrink: pixel.SmoothBilinear or pixel.SmoothBicubic; 0: none.
	Antialias   pixel.Interpolation
	RandAugment float64 // magnitude, up to 10; 0: none
	Erase       float64 // probability of random erasing

	kind kind
	vary variation  // of kind varied
	val  validation // of kind validated
}

// kind is which transform a recipe draws. A function in its place would send every stream of random numbers to the heap.
type kind int

const (
	unknown kind = iota
	unchanged
	mirrored
	flipped
	coursed
	varied
	validated
)

// recipes is the table of names for training.
func recipes() []Recipe {
	return []Recipe{
		{Name: "none", kind: unchanged},
		{Name: "mirror", kind: mirrored},
		{Name: "flip", kind: flipped},
		{Name: "course", kind: coursed},
		{Name: "best", kind: varied, vary: bestVariation()},
		{Name: "strong", kind: varied, vary: strongVariation(), Erase: 0.25, Mixup: 0.2, Cutmix: 1},
		{Name: "crop", kind: varied, vary: variation{leastArea: 0.08, ratio: 4. / 3}},
	}
}

// RecipeNames lists the names that NewRecipe knows.
func RecipeNames() []string {
	var names []string
	for _, r := range recipes() {
		names = append(names, r.Name)
	}
	return names
}

// NewRecipe returns the training recipe of a name:
//   - none: the image as it is;
//   - mirror: mirrored half the time;
//   - flip: the same, shifted by up to a sixteenth of the side;
//   - course: the reference's, to the number;
//   - crop: random resized crop and flip, as for ImageNet;
//   - best: larger crops, flip, colour jitter;
//   - strong: the same with TrivialAugment, random erasing, mixup and cutmix, for long runs.
//
// An unknown name is ErrData.
func NewRecipe(name string) (Recipe, error) {
	for _, r := range recipes() {
		if r.Name == name {
			return r, nil
		}
	}
	return Recipe{}, data.Errorf("unknown augmentation %q: choose one of %s", name, strings.Join(RecipeNames(), ", "))
}

// NewValRecipe returns the recipe of a validation: the short side scaled to scale pixels and the middle cut out, or
// with scale 0 the whole image. interpolation, by which images are enlarged, is nearest, bilinear, bicubic, or random: one of the
// three for each image and epoch, as the reference does. Records larger than what is wanted are made smaller smoothly instead, as
// torchvision's Resize does; only those of ImageSize are interpolated there too, as they always were.
func NewValRecipe(scale int, interpolation string) (Recipe, error) {
	if scale != 0 && (scale < 1 || scale > 1024) {
		return Recipe{}, data.Errorf("invalid validation resize of %d pixels: choose 1 to 1024, or none", scale)
	}
	v := validation{scale: scale}
	switch interpolation {
	case "nearest":
		v.how = pixel.Nearest
	case "bilinear":
		v.how = pixel.Bilinear
	case "bicubic":
		v.how = pixel.Bicubic
	case "random":
		v.random = true
	default:
		return Recipe{}, data.Errorf("unknown interpolation %q: choose nearest, bilinear, bicubic or random", interpolation)
	}
	return Recipe{Name: "val", kind: validated, val: v}, nil
}

// Draw returns what happens to image sample in an epoch, for an output of size x size pixels, but for its mixing.
func (p *Recipe) Draw(seed uint64, epoch int, sample int32, size int) pixel.Warp {
	r := data.Seeded([]uint64{seed, uint64(epoch), uint64(sample), data.PurposeAugment})
	w := p.draw(&r, size)
	if p.Erase > 0 && r.Float64() < p.Erase {
		erase(&r, size, &w)
	}
	if p.Bicubic {
		w.Interpolation = pixel.Bicubic
	}
	if m := w.Map; p.Antialias != 0 && max(m[0], -m[0], m[1], -m[1], m[3], -m[3], m[4], -m[4]) > pixel.One {
		w.Interpolation = p.Antialias
	}
	if m := &w.Map; p.NoFlip && int64(m[0])*int64(m[4]) < int64(m[1])*int64(m[3]) { // mirror the record back
		m[0], m[1], m[2] = -m[0], -m[1], int32(p.recordSide()-1)*pixel.One-m[2]
	}
	return w
}

func (p *Recipe) draw(r *data.Rand, size int) pixel.Warp {
	from := p.recordSide()
	switch p.kind {
	case mirrored:
		return padCrop(from, size, 0, 0, r.Float64() < 0.5, true)
	case flipped:
		if pad := p.PadCrop; pad > 0 {
			return padCrop(from, size, r.IntN(2*pad+1)-pad, r.IntN(2*pad+1)-pad, r.Float64() < 0.5, p.Reflect)
		}
		return drawFlip(r, from, size)
	case coursed:
		return drawCourse(r, from, size)
	case varied:
		v := p.vary
		v.leastArea = cmp.Or(p.CropScale, v.leastArea)
		return v.draw(r, from, size)
	case validated:
		return p.val.draw(r, from, size)
	}
	return pixel.IdentityOf(from, size)
}

// recordSide is From with its zero value filled in.
func (p *Recipe) recordSide() int {
	if p.From == 0 {
		return data.ImageSize
	}
	return p.From
}

// recordBytes is the size of a record.
func (p *Recipe) recordBytes() int { return p.recordSide() * p.recordSide() * 3 }

// Mixes says whether the recipe gives images soft targets.
func (p *Recipe) Mixes() bool { return p.Mixup > 0 || p.Cutmix > 0 }

// String is the recipe in a few words.
func (p *Recipe) String() string {
	if !p.Mixes() {
		return p.Name
	}
	return fmt.Sprintf("%s, mixup %g, cutmix %g", p.Name, p.Mixup, p.Cutmix)
}
