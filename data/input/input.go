// Package input describes what a model takes as input, and how defaults follow from a dataset. It does no I/O and imports nothing of the
// module but the error marker, so that jobs, checkpoints, loaders and evaluation share one type. data.View applies a Spec to pixels.
package input

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"mp/internal/badinput"
)

// ErrSpec is wrapped by every error about an impossible specification.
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
	Random   = "random" // the course's: one of the three per image and epoch. It applies to MiniPlaces-sized images; others get Bilinear
)

// The values of Preprocessor. Both resize as Pillow does, also where the course would use OpenCV.
const (
	Timm         = "timm"
	Transformers = "transformers" // rounds the offset of the centre crop down
)

// Interpolations lists the values of Interpolation.
func Interpolations() []string { return []string{Random, Nearest, Bilinear, Bicubic} }

// Spec is a model's input at evaluation. In torchvision's terms: Resize(Resize, Interpolation), CenterCrop(Size), Grayscale() for one
// channel, ToTensor() and Normalize(Mean, Std). A zero field is unspecified; Or fills it in.
type Spec struct {
	Size          int       `json:"size"`             // width and height of the model's input in pixels
	Channels      int       `json:"channels"`         // 1 or 3
	Mean          []float64 `json:"mean"`             // per channel, of pixel values from 0 to 1
	Std           []float64 `json:"std"`              // likewise
	Resize        int       `json:"resize,omitempty"` // short side before the centre crop in pixels; 0: Size
	Interpolation string    `json:"interpolation"`
	Preprocessor  string    `json:"preprocessor,omitempty"` // the library whose preprocessing is matched; empty: torchvision
	Conversion              // applied first
}

// Default is RGB at a size, resized bilinearly and normalised with ImageNet's statistics.
func Default(size int) Spec {
	return Spec{Size: size, Channels: 3, Mean: []float64{0.485, 0.456, 0.406}, Std: []float64{0.229, 0.224, 0.225}, Interpolation: Bilinear}
}

// Or returns s with its unspecified fields taken from d. Resize belongs to a size, so it comes from d only with d's crop ratio. One mean
// or standard deviation is repeated for three channels; those of d are averaged for one.
func (s Spec) Or(d Spec) Spec {
	s.Size, s.Channels = cmp.Or(s.Size, d.Size), cmp.Or(s.Channels, d.Channels)
	s.Resize, s.Interpolation = cmp.Or(s.Resize, d.WithSize(s.Size).Resize), cmp.Or(s.Interpolation, d.Interpolation)
	s.Conversion, s.Preprocessor = s.Conversion.Or(d.Conversion), cmp.Or(s.Preprocessor, d.Preprocessor)
	s.Mean, s.Std = perChannel(s.Mean, d.Mean, s.Channels), perChannel(s.Std, d.Std, s.Channels)
	return s
}

func perChannel(values, fallback []float64, channels int) []float64 {
	if len(values) == 0 {
		if values = fallback; channels == 1 && len(values) == 3 {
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

// ShortSide is the short side of an image after resizing, in pixels.
func (s Spec) ShortSide() int { return cmp.Or(s.Resize, s.Size) }

// Validate reports the first field that is unspecified or impossible, by the name of its flag.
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
		problem = fmt.Sprintf("--mean %s --std %s: the model has %d channel(s); give one number each, or one per channel", FormatValues(s.Mean), FormatValues(s.Std), s.Channels)
	case !within(s.Mean, 0) || !within(s.Std, 1e-6):
		problem = fmt.Sprintf("--mean %s --std %s: give numbers from 0 to 1 (divide pixel values by 255), and a --std above 0", FormatValues(s.Mean), FormatValues(s.Std))
	default:
		return s.Conversion.Validate()
	}
	return fmt.Errorf("%w: %s", ErrSpec, problem)
}

func within(values []float64, least float64) bool {
	return !slices.ContainsFunc(values, func(v float64) bool { return !(v >= least && v <= 1) })
}

// String describes s in one line.
func (s Spec) String() string {
	colour, resize := "RGB", s.Interpolation
	if s.Channels == 1 {
		colour = "grayscale"
	}
	if s.ShortSide() != s.Size {
		resize = fmt.Sprintf("to %d, %s, centre crop", s.Resize, s.Interpolation)
	}
	c := s.Canonical()
	for _, field := range [][2]string{{"fit", c.Fit}, {"background", c.Background}, {"pixel range", c.PixelRange}} {
		if field[1] != "" && field[1] != White {
			resize += ", " + field[0] + " " + field[1]
		}
	}
	return fmt.Sprintf("%dx%[1]d %s (resize %s), mean %s, std %s", s.Size, colour, resize, FormatValues(s.Mean), FormatValues(s.Std))
}

// FormatValues writes a mean or standard deviation as ParseValues reads it.
func FormatValues(values []float64) string {
	words := make([]string, len(values))
	for i, v := range values {
		words[i] = strconv.FormatFloat(v, 'g', -1, 64)
	}
	return strings.Join(words, ",")
}

// ParseValues reads numbers separated by commas or spaces, also in the brackets of a Python list or tuple. Empty text gives nil.
func ParseValues(text string) ([]float64, error) {
	var values []float64
	for _, word := range strings.Fields(strings.ReplaceAll(strings.Trim(text, " []()"), ",", " ")) {
		v, err := strconv.ParseFloat(word, 64)
		if err != nil {
			return nil, fmt.Errorf("%q: want one number or three, such as 0.5,0.5,0.5", text)
		}
		values = append(values, v)
	}
	return values, nil
}
