package result

import (
	"fmt"
	"strings"
)

// BenchRow is a row of the output of `mp bench --json`.
type BenchRow struct {
	Name  string  `json:"name"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit"`
	Ratio float64 `json:"ratio"` // Value divided by the baseline's value; 0 without a baseline
	// what the benchmark is compared with
	Baseline string `json:"peer"`
}

// Convolution is the result of `mp bench conv`. Earlier releases wrote only Rows.
type Convolution struct {
	Rows   []BenchRow  `json:"rows"` // time and memory; empty with --check-only
	Checks []ConvCheck `json:"checks,omitempty"`
	// Setup describes the conditions, such as "fp32, channels_last, batch 64, 8 threads".
	Setup string `json:"setup,omitempty"`
}

// ConvShape is the shape of a convolution with a square kernel, and of its input.
type ConvShape struct {
	KernelSize  int `json:"kernel_size"`
	Stride      int `json:"stride"`
	Padding     int `json:"padding"`
	InChannels  int `json:"in_channels"`
	OutChannels int `json:"out_channels"`
	Height      int `json:"height"`
	Width       int `json:"width"`
}

func (s ConvShape) String() string {
	return fmt.Sprintf("%d->%d k%d s%d p%d %dx%d", s.InChannels, s.OutChannels, s.KernelSize, s.Stride, s.Padding, s.Height, s.Width)
}

// ConvCheck compares the custom convolution with two references, for one shape.
type ConvCheck struct {
	ConvShape
	Library ConvErrors `json:"library"` // against libtorch's convolution
	// Numerical compares the output with the sum that defines it, and the gradients with central
	// differences.
	Numerical ConvErrors `json:"numerical"`
	Tolerance float64    `json:"tolerance"` // of every error
	Passed    bool       `json:"passed"`
}

// ConvErrors holds, for each tensor, the largest difference from a reference, relative to the
// tensor's magnitude. It is 1 for a wrong shape or a non-finite value.
type ConvErrors struct {
	Output     float64 `json:"output"`
	InputGrad  float64 `json:"input_grad"`
	WeightGrad float64 `json:"weight_grad"`
	BiasGrad   float64 `json:"bias_grad"`
}

// Max returns the largest of the errors.
func (e ConvErrors) Max() float64 {
	return max(e.Output, e.InputGrad, e.WeightGrad, e.BiasGrad)
}

// CountFailed returns the number of checks that found a mismatch.
func (c Convolution) CountFailed() int {
	failed := 0
	for _, check := range c.Checks {
		if !check.Passed {
			failed++
		}
	}
	return failed
}

// Summary describes the result in one line.
func (c Convolution) Summary() string {
	var parts []string
	if len(c.Checks) > 0 {
		parts = append(parts, fmt.Sprintf("%d of %d shapes pass the check", len(c.Checks)-c.CountFailed(), len(c.Checks)))
	}

	for _, row := range c.Rows {
		switch row.Name {
		case ConvTimeRow:
			parts = append(parts, fmt.Sprintf("%.2fx the library's time", row.Ratio))
		case ConvMemoryRow:
			parts = append(parts, fmt.Sprintf("%.2fx the library's memory", row.Ratio))
		}
	}
	return strings.Join(parts, ", ")
}

// Names of the rows of a Convolution that summarize all layers.
const (
	ConvTimeRow   = "all convolutions"
	ConvMemoryRow = "largest layer's tensors"
)
