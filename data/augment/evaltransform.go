package augment

import (
	"cmp"
	"fmt"

	"mp/data"
	"mp/data/input"
	"mp/ops/pixel"
)

// EvalTransform is the preprocessing of all evaluation, excluding normalisation. It resamples an image once,
// or not at all if its short side already has the right size. Results are RGB; for a one-channel
// model, R = G = B.
type EvalTransform struct {
	Input input.Spec
	Seed  uint64 // seed of random interpolation
	Epoch int    // epoch of random interpolation, from 0
}

// Recipe returns the transform as a recipe for a loader.
func (v EvalTransform) Recipe() (Recipe, error) {
	if err := v.Input.Validate(); err != nil {
		return Recipe{}, err
	}
	r, err := NewValRecipe(v.Input.Resize, v.Input.Interpolation)
	r.val.gray = v.Input.Channels == 1
	r.eval = &v
	r.val.hubPreprocessor = v.Input.Preprocessor != ""
	if v.Input.Preprocessor == input.Transformers && v.Input.Canonical().Fit == "" {
		r.val.aspect = pixel.CropFloor
	}
	return r, err
}

// Apply transforms a square image of from x from pixels, such as a pack's record, without modifying
// it. id is the image's index in its split.
func (v EvalTransform) Apply(record []byte, from int, id int32) ([]byte, error) {
	size := v.Input.Size
	recipe, err := v.Recipe()
	if err != nil {
		return nil, err
	}
	recipe.SourceSize = from

	dst := make([]byte, data.ImageBytes(size))
	warps := []pixel.Warp{recipe.SampleWarp(v.Seed, v.Epoch, id, size)}
	if recipe.NeedsResize(size) {
		err = recipe.ResizeAndCrop(dst, record, []int32{0}, warps, size)
	} else {
		err = pixel.GatherBytes(dst, record, []int32{0}, warps, pixel.OutSpec{RecordSize: from, Size: size})
	}
	if err != nil {
		return nil, fmt.Errorf("preprocess image %d: %w", id, err)
	}
	return dst, nil
}

// Decode decodes and transforms an image file. The result equals that of Apply on the image's
// record in a pack from pack.Packs.OpenForEval.
func (v EvalTransform) Decode(file []byte, id int32) ([]byte, error) {
	recipe, err := v.Recipe()
	if err != nil {
		return nil, err
	}
	size := v.Input.Size
	window := WithConversion(recipe.val.window(size), v.Input.Conversion)
	if recipe.val.isCourse(data.ImageSize, size) {
		if m, err := window.Conversion.Decode(file); err == nil && m.W == data.ImageSize && m.H == data.ImageSize {
			return v.Apply(m.Pix, data.ImageSize, id)
		}
	}

	dst := make([]byte, data.ImageBytes(size))
	if errs := window.Decode([][]byte{file}, dst); errs != nil {
		return nil, errs[0]
	}
	if recipe.val.gray {
		pixel.Gray(dst)
	}
	return dst, nil
}

// WithConversion returns w with the fit, background, pixel range and orientation of c.
func WithConversion(w pixel.Window, c input.Conversion) pixel.Window {
	w.Aspect = cmp.Or(map[string]pixel.Aspect{input.Pad: pixel.Pad, input.Squash: pixel.Squash}[c.Fit], w.Aspect)
	w.Conversion.Background, w.Conversion.Composite = c.Color()
	w.Conversion.Low, w.Conversion.High = c.Range()
	w.Conversion.IgnoreExif = c.IgnoresExif()
	return w
}

// Window returns the resize and centre crop for an image file, without the options that
// WithConversion adds.
func (v EvalTransform) Window() (pixel.Window, error) {
	recipe, err := v.Recipe()
	return recipe.val.window(v.Input.Size), err
}
