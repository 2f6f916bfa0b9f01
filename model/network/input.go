package network

import (
	"fmt"
	"slices"

	"mp/data/imagenet"
	"mp/data/input"
	"mp/internal/arch"
	"mp/run/job"
)

// This file has what evaluation, --teacher and --init assume and report about a network's input.

// miniPlacesClasses identifies the MiniPlaces course's checkpoints, which record neither class
// names nor an image size.
const miniPlacesClasses = 100

// IsCourseCheckpoint reports whether the network seems to be from the MiniPlaces course.
func (n Network) IsCourseCheckpoint() bool {
	isBuiltIn := n.Graph == nil && !arch.HasCIFARStem(n.Arch)
	return isBuiltIn && n.Classes == nil && n.Outputs() == miniPlacesClasses
}

// IsPlainImageNetCheckpoint reports whether the network is someone else's ImageNet model without an input size.
func (n Network) IsPlainImageNetCheckpoint() bool {
	takesPhotos := n.FixedSize() == 0 && !arch.HasCIFARStem(n.Arch)
	return takesPhotos && n.Input.Size == 0 && n.Meta.Job == nil && n.Outputs() == imagenet.Classes
}

// FixedSize returns the only image size that the network accepts, or 0 if it accepts any.
func (n Network) FixedSize() int {
	if n.Graph == nil {
		return job.FindModel(n.Arch).ImageSize
	}
	if n.Graph.AnySize {
		return 0
	}
	return n.Graph.ImageSize
}

// UsualSize returns the input size of a well-known kind of checkpoint that records none, and otherwise 0.
func (n Network) UsualSize() int {
	switch {
	case n.IsPlainImageNetCheckpoint():
		return imagenet.Size
	case n.IsCourseCheckpoint() && n.Input.Size == 0 && n.FixedSize() == 0:
		return input.MiniPlacesSize
	}
	return 0
}

// LacksNormalization reports whether neither the file nor a job in it specifies the normalisation.
func (n Network) LacksNormalization() bool {
	_, hasJob := n.Job()
	return n.Input.Mean == nil && !hasJob
}

// DescribeDefaultNormalization returns the message for a network that LacksNormalization.
func (n Network) DescribeDefaultNormalization() string {
	return n.Path + " records no normalization: using ImageNet's mean and standard deviation"
}

// HasNormalization reports whether the network's normalisation, or else the default, equals mean and std.
func (n Network) HasNormalization(mean, std []float64) bool {
	rgb := input.Default(0)
	a := input.Spec{Mean: n.Input.Mean, Std: n.Input.Std}.WithDefaults(rgb)
	b := input.Spec{Mean: mean, Std: std}.WithDefaults(rgb)
	return slices.Equal(a.Mean, b.Mean) && slices.Equal(a.Std, b.Std)
}

// FormatOverrideWarning returns a warning if the file records another normalisation than mean and std, and otherwise "".
func (n Network) FormatOverrideWarning(mean, std []float64) string {
	if n.Input.Mean == nil || n.HasNormalization(mean, std) {
		return ""
	}
	return fmt.Sprintf("--mean %s --std %s override the normalization recorded in %s (mean %s, std %s)",
		input.FormatValues(mean), input.FormatValues(std), n.Path, input.FormatValues(n.Input.Mean), input.FormatValues(n.Input.Std))
}
