package job

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"mp/data/input"
)

// This file resolves a job's input specification (input.Spec): the image size, resize, crop and normalization that
// turn an image into model input. Explicit options take precedence over the model's values (ForModel), and those over
// the dataset's (ForData).

// courseInput returns the validation resize and crop of the MiniPlaces course.
func courseInput() input.Spec { return input.Spec{Size: input.MiniPlacesSize, Resize: 144} }

// Input returns the job's validation preprocessing. Its Size is 0 while val-size is auto.
func (s Spec) Input() input.Spec {
	in := input.Spec{Channels: s.Channels, Interpolation: s.Interpolation, Preprocessor: s.Preprocessor, Conversion: s.Conversion().Canonical()}
	in.Orientation = s.Orientation       // An explicit exif overrides the default of evaluations on ImageNet.
	in.Size, _ = strconv.Atoi(s.ValSize) // Validate reports these errors
	in.Resize, _ = strconv.Atoi(s.Scale)
	in.Mean, _ = input.ParseValues(s.Mean)
	in.Std, _ = input.ParseValues(s.Std)
	return in.WithDefaults(input.Default(0))
}

// Conversion returns how the job converts image files to square 8-bit RGB images.
func (s Spec) Conversion() input.Conversion {
	return input.Conversion{Fit: s.Fit, Background: s.Background, PixelRange: s.PixelRange, Orientation: s.Orientation}
}

// ForPack adapts the job to an existing pack, whose images were converted to square 8-bit RGB as
// packed specifies. Those settings replace the job's defaults. A conflict with an explicit option
// wraps ErrConfig.
func (s Spec) ForPack(packed input.Conversion) (Spec, error) {
	wanted := s.Conversion()
	if wanted.Fit == input.Crop && !s.IsExplicit("fit") {
		wanted.Fit = ""
	}
	if wanted.Background == input.White && !s.IsExplicit("background") {
		wanted.Background = ""
	}

	if conflict := wanted.Conflict(packed); conflict != "" {
		return s, fmt.Errorf("%w: the images were packed with %s: pass the same option to `mp data pack` or `mp worker`, or remove it",
			ErrConfig, conflict)
	}

	if s.PixelRange == Auto {
		s.PixelRange = ""
	}
	c := packed.WithDefaults(s.Conversion())
	s.Fit = c.Fit
	s.Background = c.Background
	s.PixelRange = c.PixelRange
	s.Orientation = c.Orientation
	return s, nil
}

func (s *Spec) setNormalization(in input.Spec) {
	s.Channels = in.Channels
	s.Mean = input.FormatValues(in.Mean)
	s.Std = input.FormatValues(in.Std)
}

// ForModel returns the Layer that applies the preprocessing stored in a model's file. It must be
// the first layer. explicit holds the values that the other layers set.
func ForModel(in input.Spec, explicit Spec) Layer {
	return func(s *Spec) error {
		s.setNormalization(in.WithDefaults(s.Input()))
		s.Interpolation = cmp.Or(in.Interpolation, s.Interpolation)
		s.Preprocessor = in.Preprocessor
		// The pixel range and orientation belong to a dataset, so they are not copied.
		s.Fit = cmp.Or(in.Fit, s.Fit)
		s.Background = cmp.Or(in.Background, s.Background)
		if in.Size == 0 {
			return nil
		}

		size := in.Size
		if sizes, err := ParseSizes(explicit.ImageSize); err == nil {
			size = sizes.Max()
		} else {
			s.ImageSize = s.defaultImageSize(size)
			s.ValSize = strconv.Itoa(size)
		}
		if n, err := strconv.Atoi(explicit.ValSize); err == nil {
			size = n
		}
		if in.Resize != 0 {
			s.ValSize = strconv.Itoa(size)
			s.Scale = strconv.Itoa(in.WithSize(size).Resize)
		}
		return nil
	}
}

// HasAutoSize reports whether the job has a size that ForData must resolve.
func (s Spec) HasAutoSize() bool { return s.ImageSize == Auto || s.ValSize == Auto }

// ForData resolves the options that are still auto from the dataset's properties. It does not
// change a resolved job.
func (s Spec) ForData(d input.DatasetInfo) Spec {
	autoValSize := s.ValSize == Auto
	if s.ImageSize == Auto {
		size := cmp.Or(FindModel(s.Model).ImageSize, input.DefaultSize(d))
		// A short run, a few epochs of the recipe fast, may train at a reduced size, and then validates at that
		// size.
		s.ImageSize = s.defaultImageSize(size)
		if autoValSize && !s.isShortRun() {
			s.ValSize = strconv.Itoa(size)
		} else if autoValSize && s.ImageSize != strconv.Itoa(size) && !s.IsExplicit("interpolation") {
			s.Interpolation = input.Bicubic // it keeps more detail at half the size
		}
	}

	if sizes, err := ParseSizes(s.ImageSize); err == nil && s.ValSize == Auto {
		s.ValSize = strconv.Itoa(sizes.valSize(d.MiniPlaces && s.Recipe != RecipeFast))
	}
	size := cmp.Or(s.Input().Size, input.MiniPlacesSize)
	if s.Scale == Auto {
		s.Scale = strconv.Itoa(courseInput().WithSize(size).Resize)
	}
	matchesCourse := size == input.MiniPlacesSize && d.ImageSize == size
	if autoValSize && s.Interpolation == input.Random && !matchesCourse { // Random, a filter chosen per image, is only for the course
		s.Interpolation = input.Bilinear
	}

	// Antialiasing applies only if validation may shrink the images. Workers check the pack's actual size.
	isRequested := s.Antialias && s.IsExplicit("antialias")
	s.Antialias = s.Antialiases(s.estimateStoredSize()) || isRequested
	return s
}

// estimateStoredSize returns the largest size that the images in the job's pack can have.
func (s Spec) estimateStoredSize() int {
	if stored, err := strconv.Atoi(s.StoreSize); err == nil {
		return stored
	}
	sizes, _ := ParseSizes(s.ImageSize)
	return max(input.MiniPlacesSize, sizes.Max())
}

// Antialiases reports whether training uses an antialiasing filter. It does if Antialias is set and validation
// shrinks the pack's images with such a filter. stored is the size of those images in pixels.
func (s Spec) Antialiases(stored int) bool {
	in := s.Input()
	valShrinks := in.Size > 0 && cmp.Or(in.Resize, in.Size) < stored
	return s.Antialias && valShrinks && in.Interpolation != input.Nearest
}

// valSize returns the validation size, which is the largest training size. MiniPlaces is validated
// at its benchmark size, unless training uses less than half of that.
func (s Sizes) valSize(miniPlaces bool) int {
	if miniPlaces && 2*s.Max() >= input.MiniPlacesSize {
		return max(s.Max(), input.MiniPlacesSize)
	}
	return s.Max()
}

// RecommendedValSize returns the largest training size if the job validates at over twice that, although the user did not
// choose so. Otherwise it returns 0.
func (s Spec) RecommendedValSize() int {
	sizes, _ := ParseSizes(s.ImageSize) // nil for auto
	if s.IsExplicit("val-size") || s.Input().Size <= 2*sizes.Max() {
		return 0
	}
	return sizes.Max()
}

// ValSizeWarning returns a warning if there is a RecommendedValSize, and otherwise "".
func (s Spec) ValSizeWarning() string {
	if s.RecommendedValSize() == 0 {
		return ""
	}
	return fmt.Sprintf("the run trains at %d px but validates at %s px, so the reported accuracy may be misleading: use --val-size %[1]d",
		s.RecommendedValSize(), s.ValSize)
}

// defaultImageSize returns the recipe's image-size for a given validation size. At the size of
// MiniPlaces, scenenet trains at 64 pixels and then at 96: small images make early epochs cheaper,
// and random crops enlarge objects (Touvron et al., "FixRes", 2019).
func (s Spec) defaultImageSize(size int) string {
	if s.Recipe == RecipeRobust32 {
		return s.robust32ImageSize(size)
	}
	if size != input.MiniPlacesSize || s.Recipe == RecipeCourse || !FindModel(s.Model).progressiveResize {
		return strconv.Itoa(size)
	}
	if s.isShortRun() {
		return "64"
	}
	smallEpochs := s.Epochs * 3 / 5
	if s.Recipe == RecipeRobust || s.Recipe == RecipeFast {
		smallEpochs = s.Epochs * 3 / 4
	}
	if smallEpochs == 0 {
		return "96"
	}
	return fmt.Sprintf("64:0-%d,96:%d-", smallEpochs-1, smallEpochs)
}

// WithSizesOf returns s, a recipe's defaults, resolved for the validation size and the images of
// another job, so that the two can be compared.
func (s Spec) WithSizesOf(other Spec) Spec {
	if other.Background == "" {
		s.Background = ""
	}
	if !other.IsExplicit("pixel-range") {
		s.PixelRange = other.PixelRange
	}
	if other.ImageSize == Auto {
		return s
	}
	size := cmp.Or(other.Input().Size, input.MiniPlacesSize)
	if s.ImageSize == Auto {
		s.ImageSize = s.defaultImageSize(size)
	}
	if other.Scale != Auto {
		s = s.ForData(input.DatasetInfo{ImageSize: size, Uniform: true})
	}
	s.ValSize = other.ValSize
	s.ValFrom = other.ValFrom
	s.Channels = other.Channels
	return s
}

// checkInput reports the first error in the resolved part of the input specification.
func (s Spec) checkInput(report func(string, ...any)) {
	isSize := func(text string) bool {
		n, err := strconv.Atoi(text)
		inRange := err == nil && n >= input.MinSize && n <= input.MaxSize
		return text == Auto || inRange
	}
	_, meanErr := input.ParseValues(s.Mean)
	_, stdErr := input.ParseValues(s.Std)
	in := s.Input()
	fixedSize := FindModel(s.Model).ImageSize

	switch {
	case !isSize(s.ValSize):
		report("--val-size %q: must be auto, or %d to %d pixels", s.ValSize, input.MinSize, input.MaxSize)
	case s.Scale != ScaleNone && !isSize(s.Scale):
		report("--scale %q: must be none, or %d to %d pixels", s.Scale, input.MinSize, input.MaxSize)
	case meanErr != nil:
		report("--mean %v", meanErr)
	case stdErr != nil:
		report("--std %v", stdErr)
	case fixedSize != 0 && in.Size != 0 && in.Size != fixedSize:
		report("--val-size %d: %s supports only %d px images: remove --val-size", in.Size, s.Model, fixedSize)
	case s.Channels == 1 && !IsExported(s.Model):
		report("channels 1: %s requires RGB images: export a model with channels=1 (see `mp help own-networks`)", s.Model)
	default:
		in.Size = cmp.Or(in.Size, input.MinSize)
		in.Interpolation = input.Bilinear // the option table checks the interpolation
		in.Conversion = input.Conversion{Background: s.Background, PixelRange: s.PixelRange}
		if err := in.Validate(); errors.Is(err, input.ErrSpec) {
			report("%s", strings.TrimPrefix(err.Error(), input.ErrSpec.Error()+": "))
		}
	}
}
