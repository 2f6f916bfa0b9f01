package augment

import (
	"cmp"
	"fmt"

	"mp/data"
	"mp/data/input"
	"mp/ops/pixel"
)

// View is the preprocessing of every evaluation, up to normalisation: it turns an image into the pixels that a model's input is made of.
// It resamples an image once, or not at all if its short side has the right size. Results are RGB; for one channel, R = G = B.
type View struct {
	Input input.Spec
	Seed  uint64 // of random interpolation,
	Epoch int    // and its epoch, from 0
	// WithoutPillow resizes as the validation of jobs without val-size did, so that their runs resume and verify to the bit.
	WithoutPillow bool
}

// Recipe returns the view as a loader's recipe.
func (v View) Recipe() (Recipe, error) {
	if err := v.Input.Validate(); err != nil && !v.WithoutPillow {
		return Recipe{}, err
	}
	r, err := NewValRecipe(v.Input.Resize, v.Input.Interpolation)
	r.val.pillow, r.val.gray = !v.WithoutPillow, v.Input.Channels == 1
	if r.val.hub = v.Input.Preprocessor != ""; v.Input.Preprocessor == input.Transformers && v.Input.Canonical().Fit == "" {
		r.val.aspect = pixel.CropFloor
	}
	return r, err
}

// Show returns the view of a square image of from x from pixels, such as a pack's record, which stays as it is. id is its index in its split.
func (v View) Show(record []byte, from int, id int32) ([]byte, error) {
	size := v.Input.Size
	recipe, err := v.Recipe()
	if err != nil {
		return nil, err
	}
	recipe.From = from
	to, warps := make([]byte, data.ImageBytes(size)), []pixel.Warp{recipe.Draw(v.Seed, v.Epoch, id, size)}
	if recipe.ScalesFirst(size) {
		err = recipe.ScaleFirst(to, record, []int32{0}, warps, size)
	} else {
		err = pixel.GatherBytes(to, record, []int32{0}, warps, pixel.OutSpec{From: from, Size: size})
	}
	if err != nil {
		return nil, fmt.Errorf("preprocess image %d: %w", id, err)
	}
	return to, nil
}

// Decode returns the view of an image file's content: the same pixels as Show of its record in the pack of Packs.OpenFor.
func (v View) Decode(file []byte, id int32) ([]byte, error) {
	recipe, err := v.Recipe()
	if err != nil {
		return nil, err
	}
	size := v.Input.Size
	window := Converted(recipe.val.window(size), v.Input.Conversion)
	if recipe.val.isCourse(data.ImageSize, size) {
		if m, err := window.Conversion.Decode(file); err == nil && m.W == data.ImageSize && m.H == data.ImageSize {
			return v.Show(m.Pix, data.ImageSize, id)
		}
	}
	to := make([]byte, data.ImageBytes(size))
	if errs := window.Decode([][]byte{file}, to); errs != nil {
		return nil, errs[0]
	}
	if recipe.val.gray {
		pixel.Gray(to)
	}
	return to, nil
}

// Converted returns a window with a conversion.
func Converted(w pixel.Window, c input.Conversion) pixel.Window {
	w.Aspect = cmp.Or(map[string]pixel.Aspect{input.Pad: pixel.Pad, input.Squash: pixel.Squash}[c.Fit], w.Aspect)
	w.Conversion.Background, w.Conversion.Composite = c.Colour()
	w.Conversion.Low, w.Conversion.High = c.Range()
	return w
}

// Window returns the resize and centre crop that the view applies to an image file, without its conversion.
func (v View) Window() (pixel.Window, error) {
	recipe, err := v.Recipe()
	return recipe.val.window(v.Input.Size), err
}
