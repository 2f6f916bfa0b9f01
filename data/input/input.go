// Package input describes a model's input and derives its defaults from a dataset. It does no I/O
// and imports only badinput from this module, so that jobs, checkpoints, loaders and evaluation can
// share its types. Package augment applies a Spec to pixels.
package input

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/internal/badinput"
)

// ErrSpec is wrapped by every error about an invalid Spec or Conversion. badinput marks it as an
// error in the input, which retrying cannot fix.
var ErrSpec = badinput.New("bad input specification")

// MinSize and MaxSize bound Size and Resize, in pixels.
const (
	MinSize = 16
	MaxSize = 1024
)

// The values of Interpolation.
const (
	Nearest  = "nearest"
	Bilinear = "bilinear"
	Bicubic  = "bicubic"
	Random   = "random" // as in the MiniPlaces course code: one of the three per image and epoch; Bilinear at other image sizes
)

// The values of Preprocessor. Both resize like Pillow, even where the MiniPlaces course code uses
// OpenCV.
const (
	Timm         = "timm"
	Transformers = "transformers" // rounds the offset of the centre crop down
)

// Interpolations lists the values of Interpolation.
func Interpolations() []string { return []string{Random, Nearest, Bilinear, Bicubic} }

// Spec is a model's input at evaluation. In torchvision's terms: Resize(Resize, Interpolation), CenterCrop(Size), Grayscale() for one
// channel, ToTensor() and Normalize(Mean, Std). A zero field is unspecified.
type Spec struct {
	Size          int       `json:"size"`             // width and height of the model's input in pixels
	Channels      int       `json:"channels"`         // 1 or 3
	Mean          []float64 `json:"mean"`             // per channel, of pixel values from 0 to 1
	Std           []float64 `json:"std"`              // likewise
	Resize        int       `json:"resize,omitempty"` // short side before the centre crop in pixels; 0: Size
	Interpolation string    `json:"interpolation"`
	Preprocessor  string    `json:"preprocessor,omitempty"` // the library whose preprocessing is matched; empty: torchvision
	Conversion              // from an image file to square 8-bit RGB; applied first
}

// Default returns the Spec for RGB images of the given size, resized bilinearly and normalised with
// ImageNet's statistics.
func Default(size int) Spec {
	return Spec{Size: size, Channels: 3, Mean: []float64{0.485, 0.456, 0.406}, Std: []float64{0.229, 0.224, 0.225}, Interpolation: Bilinear}
}

// WithDefaults returns s with its unspecified fields taken from d. Resize is scaled to keep d's crop ratio. A
// single mean or standard deviation is repeated for three channels, and d's three values are
// averaged for one channel.
func (s Spec) WithDefaults(d Spec) Spec {
	s.Size = cmp.Or(s.Size, d.Size)
	s.Channels = cmp.Or(s.Channels, d.Channels)
	s.Resize = cmp.Or(s.Resize, d.WithSize(s.Size).Resize)
	s.Interpolation = cmp.Or(s.Interpolation, d.Interpolation)
	s.Conversion = s.Conversion.WithDefaults(d.Conversion)
	s.Preprocessor = cmp.Or(s.Preprocessor, d.Preprocessor)
	s.Mean = expandToChannels(s.Mean, d.Mean, s.Channels)
	s.Std = expandToChannels(s.Std, d.Std, s.Channels)
	return s
}

// expandToChannels returns values, or fallback if there are none, adapted to the number of
// channels.
func expandToChannels(values, fallback []float64, channels int) []float64 {
	if len(values) == 0 {
		values = fallback
		if channels == 1 && len(values) == 3 {
			milli := (values[0] + values[1] + values[2]) / 3 * 1000
			return []float64{float64(int(milli+0.5)) / 1000}
		}
	}
	if len(values) == 1 && channels == 3 {
		return slices.Repeat(values, 3)
	}
	return values
}

// WithSize returns s for another size with the same crop ratio: Size 224 and Resize 256 become 112 and 128.
func (s Spec) WithSize(size int) Spec {
	if s.Resize != 0 && s.Size != 0 {
		s.Resize = min((2*s.Resize*size+s.Size)/(2*s.Size), max(MaxSize, size))
	}
	s.Size = size
	return s
}

// ShortSide returns the short side of an image after resizing, in pixels.
func (s Spec) ShortSide() int { return cmp.Or(s.Resize, s.Size) }

// Validate reports the first unspecified or invalid field by the name of its flag.
func (s Spec) Validate() error {
	var problem string
	switch {
	case s.Size < MinSize || s.Size > MaxSize:
		problem = fmt.Sprintf("--val-size %d: choose %d to %d pixels", s.Size, MinSize, MaxSize)
	case s.Channels != 1 && s.Channels != 3:
		problem = fmt.Sprintf("%d channels: a model takes 1 or 3", s.Channels)
	case s.ShortSide() < s.Size || s.ShortSide() > MaxSize:
		problem = fmt.Sprintf("--scale %d: a crop of %d pixels needs none, or %[2]d to %d pixels", s.Resize, s.Size, MaxSize)
	case !slices.Contains(Interpolations(), s.Interpolation):
		problem = fmt.Sprintf("--interpolation %q: choose %s", s.Interpolation, strings.Join(Interpolations(), ", "))
	case len(s.Mean) != s.Channels || len(s.Std) != s.Channels:
		problem = fmt.Sprintf("--mean %s --std %s: the model has %d channel(s); give one number each, or one per channel",
			FormatValues(s.Mean), FormatValues(s.Std), s.Channels)
	case !allInRange(s.Mean, 0) || !allInRange(s.Std, 1e-6):
		problem = fmt.Sprintf("--mean %s --std %s: give numbers from 0 to 1 (divide pixel values by 255), and a --std above 0",
			FormatValues(s.Mean), FormatValues(s.Std))
	default:
		return s.Conversion.Validate()
	}
	return fmt.Errorf("%w: %s", ErrSpec, problem)
}

// allInRange reports whether all values are in [low, 1]. NaN is out of range.
func allInRange(values []float64, low float64) bool {
	return !slices.ContainsFunc(values, func(v float64) bool { return !(v >= low && v <= 1) })
}

// String describes s in one line.
func (s Spec) String() string {
	color := "RGB"
	resize := s.Interpolation
	if s.Channels == 1 {
		color = "grayscale"
	}
	if s.ShortSide() != s.Size {
		resize = fmt.Sprintf("to %d, %s, centre crop", s.Resize, s.Interpolation)
	}
	c := s.Canonical()
	for _, field := range [][2]string{{"fit", c.Fit}, {"background", c.Background}, {"pixel range", c.PixelRange}, {"orientation", c.Orientation}} {
		if field[1] != "" && field[1] != White {
			resize += ", " + field[0] + " " + field[1]
		}
	}
	return fmt.Sprintf("%dx%[1]d %s (resize %s), mean %s, std %s", s.Size, color, resize, FormatValues(s.Mean), FormatValues(s.Std))
}

// FormatValues formats a mean or standard deviation in the syntax of ParseValues.
func FormatValues(values []float64) string {
	fields := make([]string, len(values))
	for i, v := range values {
		fields[i] = strconv.FormatFloat(v, 'g', -1, 64)
	}
	return strings.Join(fields, ",")
}

// ParseValues parses numbers separated by commas or spaces, optionally written as a Python list or
// tuple. It returns nil for empty text.
func ParseValues(text string) ([]float64, error) {
	var values []float64
	for field := range strings.FieldsSeq(strings.ReplaceAll(strings.Trim(text, " []()"), ",", " ")) {
		v, err := strconv.ParseFloat(field, 64)
		if err != nil {
			return nil, fmt.Errorf("%q: want one number or three, such as 0.5,0.5,0.5", text)
		}
		values = append(values, v)
	}
	return values, nil
}
