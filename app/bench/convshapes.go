package bench

import (
	"fmt"
	"slices"

	"mp/run/job"
	"mp/run/result"
)

// Limits of the convolution's check.
const (
	maxConvShapes   = 1000
	maxConvLength   = 64 // of a kernel, a stride and a padding
	maxConvChannels = 4096
	maxConvElements = 1 << 24 // of an operand or the output
	maxConvProducts = 1 << 32 // multiplications in a forward pass
)

// minCheckedHeight is the size at which the course checks its convolution.
const minCheckedHeight = 12

// ConvShapes lists the values of which every combination is checked.
type ConvShapes struct {
	KernelSizes []int
	Strides     []int
	Paddings    []int
	InChannels  []int
	OutChannels []int
}

// convAxis is one list of ConvShapes.
type convAxis struct {
	flag        string
	values      []int
	least, most int
	set         func(*result.ConvShape, int)
}

func (c ConvShapes) listAxes() []convAxis {
	return []convAxis{
		{flag: "in-channels", values: c.InChannels, least: 1, most: maxConvChannels, set: func(s *result.ConvShape, v int) { s.InChannels = v }},
		{flag: "out-channels", values: c.OutChannels, least: 1, most: maxConvChannels, set: func(s *result.ConvShape, v int) { s.OutChannels = v }},
		{flag: "kernel-size", values: c.KernelSizes, least: 1, most: maxConvLength, set: func(s *result.ConvShape, v int) { s.KernelSize = v }},
		{flag: "stride", values: c.Strides, least: 1, most: maxConvLength, set: func(s *result.ConvShape, v int) { s.Stride = v }},
		{flag: "padding", values: c.Paddings, least: 0, most: maxConvLength, set: func(s *result.ConvShape, v int) { s.Padding = v }},
	}
}

// expand validates c, and returns the distinct combinations in ascending order.
func (c ConvShapes) expand() (shapes []result.ConvShape, err error) {
	shapes = []result.ConvShape{{}}
	for _, axis := range c.listAxes() {
		if shapes, err = axis.combineWith(shapes); err != nil {
			return nil, err
		}
	}

	for i := range shapes {
		s := &shapes[i]
		s.Height = max(minCheckedHeight, s.KernelSize+s.Stride) // at least two rows of output
		s.Width = s.Height + 1                                  // reveals swapped dimensions
		if isTooLarge(*s) {
			return nil, fmt.Errorf("%w: the convolution %v is too large for numerical gradients: use fewer channels, or a smaller kernel or padding",
				job.ErrConfig, *s)
		}
	}
	return shapes, nil
}

func (a convAxis) combineWith(shapes []result.ConvShape) (combined []result.ConvShape, err error) {
	values := slices.Compact(slices.Sorted(slices.Values(a.values)))
	if len(values) == 0 || values[0] < a.least || slices.Max(values) > a.most {
		return nil, fmt.Errorf("%w: --%s: expected numbers from %d to %d", job.ErrConfig, a.flag, a.least, a.most)
	}
	if len(shapes)*len(values) > maxConvShapes {
		return nil, fmt.Errorf("%w: the shapes have more than %d combinations: divide them among several commands", job.ErrConfig, maxConvShapes)
	}

	for _, shape := range shapes {
		for _, value := range values {
			a.set(&shape, value)
			combined = append(combined, shape)
		}
	}
	return combined, nil
}

func isTooLarge(s result.ConvShape) bool {
	height, width := computeOutputSize(s)
	patch := s.InChannels * s.KernelSize * s.KernelSize
	inputs := checkBatch * s.InChannels * s.Height * s.Width
	outputs := checkBatch * s.OutChannels * height * width
	return max(inputs, outputs, patch*s.OutChannels) > maxConvElements || outputs*patch > maxConvProducts
}

func computeOutputSize(s result.ConvShape) (height, width int) {
	height = (s.Height+2*s.Padding-s.KernelSize)/s.Stride + 1
	width = (s.Width+2*s.Padding-s.KernelSize)/s.Stride + 1
	return height, width
}
