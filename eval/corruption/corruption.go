// Package corruption changes images as cameras, weather and compression do: the common corruptions of ImageNet-C (Hendrycks &
// Dietterich, "Benchmarking neural network robustness to common corruptions and perturbations", 2019), each at five severities.
//
// It owns their constants and computes on pixels alone: it must never import libtorch. What is random is a function of a key,
// so that an image is changed in the same way whatever else is changed beside it.
//
// ImageNet-C is made of images of 224 pixels a side. Constants that are lengths in pixels are scaled with the side of other images;
// shares of the side, colours and the noise of a pixel are not. Images of 32 pixels get the milder constants of CIFAR-10-C.
//
// Start reading at Table, then picture.go.
package corruption

import (
	"fmt"
	"slices"
	"strings"

	"mp/internal/badinput"
)

// ErrConfig is wrapped by errors that the same call would give again: an unknown corruption or severity.
var ErrConfig = badinput.New("invalid corruption settings")

// Severities is the number of severities, counted from 1.
const Severities = 5

// The image sizes for which the constants of ImageNet-C and CIFAR-10-C were chosen.
const reference, cifarSide = 224, 32

// Constants names the benchmark whose constants are used at an image size.
func Constants(side int) string {
	if side == cifarSide {
		return "CIFAR-10-C"
	}
	return "ImageNet-C"
}

// Entry is a row of the table of corruptions.
type Entry struct {
	Name    string // as ImageNet-C calls it
	Group   string // noise, blur, weather, digital; extra: not part of the benchmark's mean
	Summary string // for people

	// change returns the changed picture; p may be overwritten. level is 0 to 4 for ImageNet-C's severities, 5 to 9 for CIFAR-10-C's.
	change func(p picture, level int, r *stream) (picture, error)
}

// Extra is the group of corruptions that ImageNet-C keeps apart, for choosing settings.
const Extra = "extra"

// Table is the table of corruptions in the paper's order.
func Table() []Entry {
	return []Entry{
		{"gaussian_noise", "noise", "Gaussian noise, as in low light", gaussianNoise},
		{"shot_noise", "noise", "Poisson (photon) noise", shotNoise},
		{"impulse_noise", "noise", "salt-and-pepper noise", impulseNoise},
		{"defocus_blur", "blur", "out-of-focus lens", defocusBlur},
		{"glass_blur", "blur", "frosted glass", glassBlur},
		{"motion_blur", "blur", "sideways camera motion", motionBlur},
		{"zoom_blur", "blur", "forward camera motion", zoomBlur},
		{"snow", "weather", "falling snow", snow},
		{"frost", "weather", "ice crystals on the lens", frost},
		{"fog", "weather", "uneven fog", fog},
		{"brightness", "weather", "overexposure", brightness},
		{"contrast", "digital", "reduced contrast", contrast},
		{"elastic_transform", "digital", "local stretching and shifting", elasticTransform},
		{"pixelate", "digital", "downsampling and upsampling", pixelate},
		{"jpeg_compression", "digital", "strong JPEG compression", jpegCompression},
		{"speckle_noise", Extra, "multiplicative noise", speckleNoise},
		{"gaussian_blur", Extra, "Gaussian blur", gaussianBlur},
		{"saturate", Extra, "under- or oversaturated colors", saturate},
	}
}

// Find returns the corruptions of these names, in their order; "all" stands for the fifteen of the benchmark. The error says which there are.
func Find(names []string) ([]Entry, error) {
	table := Table()
	var found []Entry
	take := func(e Entry) {
		if !slices.ContainsFunc(found, func(f Entry) bool { return f.Name == e.Name }) {
			found = append(found, e)
		}
	}
	for _, name := range names {
		name = strings.TrimSpace(name)
		if name == "all" {
			for _, e := range table {
				if e.Group != Extra {
					take(e)
				}
			}
			continue
		}
		i := slices.IndexFunc(table, func(e Entry) bool { return e.Name == name })
		if i < 0 {
			var all []string
			for _, e := range table {
				all = append(all, e.Name)
			}
			return nil, fmt.Errorf("%w: unknown corruption %q: must be one of %s, or all", ErrConfig, name, strings.Join(all, ", "))
		}
		take(table[i])
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%w: no corruption given: list some, or use all", ErrConfig)
	}
	return found, nil
}

// Apply returns an image of side x side RGB pixels, changed at a severity from 1 to Severities; pixels stay as they are. The key is
// from Key: equal keys give equal changes, and a greater severity the same ones, only stronger. It is safe for concurrent use.
func (e Entry) Apply(pixels []byte, side, severity int, key uint64) ([]byte, error) {
	if severity < 1 || severity > Severities {
		return nil, fmt.Errorf("%w: severity %d: must be 1 to %d", ErrConfig, severity, Severities)
	}
	if side < 2 || len(pixels) != 3*side*side {
		return nil, fmt.Errorf("%w: %d bytes do not match an RGB image of %d x %[3]d pixels", ErrConfig, len(pixels), side)
	}
	level := severity - 1
	if side == cifarSide {
		level += Severities
	}
	p, err := e.change(fromBytes(pixels, side), level, newStream(key, e.Name))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", e.Name, err)
	}
	return p.bytes(), nil
}
