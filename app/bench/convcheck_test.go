package bench

import (
	"errors"
	"math"
	"os"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
	"mp/run/job"
	"mp/run/result"
)

func TestOwnConvolutionPassesCheck(t *testing.T) {
	for _, o := range []ConvOptions{
		{Layout: LayoutContiguous, Precision: job.FP32},
		{Layout: LayoutChannelsLast, Precision: job.FP32},
		{Layout: LayoutChannelsLast, Precision: job.BF16},
	} {
		t.Run(o.Layout+" "+o.Precision, func(t *testing.T) {
			o.Threads = 1
			o.Shapes = ConvShapes{KernelSizes: []int{1, 4, 4}, Strides: []int{1, 5}, Paddings: []int{0, 2}, InChannels: []int{3}, OutChannels: []int{2}}

			got, err := recordConvCheck(t.Context(), o, (*ops.Scope).OwnConv2d)
			if err != nil {
				t.Fatalf("%v: %+v", err, got.Checks)
			}
			if len(got.Checks) != 8 {
				t.Errorf("got %d checks, want 8", len(got.Checks))
			}
		})
	}
}

// plantGradientFault returns a convolution with the right output, but 0.1 % too much gradient for one operand.
func plantGradientFault(operand int) convFunc {
	return func(s *ops.Scope, x, w, b torch.Tensor, g ops.ConvGeometry) torch.Tensor {
		all := []torch.Tensor{x, w, b}
		zero := s.Call("sub.Tensor", all[operand], s.Call("detach", all[operand]))
		all[operand] = s.Call("add.Tensor", all[operand], s.Call("mul.Scalar", zero, 0.001))
		return s.OwnConv2d(all[0], all[1], all[2], g)
	}
}

func plantOutputFault(offset float64) convFunc {
	return func(s *ops.Scope, x, w, b torch.Tensor, g ops.ConvGeometry) torch.Tensor {
		return s.Call("add.Scalar", s.OwnConv2d(x, w, b, g), offset)
	}
}

func listMismatches(e result.ConvErrors) string {
	var names []string
	for i, value := range []float64{e.Output, e.InputGrad, e.WeightGrad, e.BiasGrad} {
		if value > toleranceFP32 {
			names = append(names, []string{"y", "dx", "dw", "db"}[i])
		}
	}
	return strings.Join(names, " ")
}

func TestConvCheckFindsPlantedFaults(t *testing.T) {
	transposeKernel := func(s *ops.Scope, x, w, b torch.Tensor, g ops.ConvGeometry) torch.Tensor {
		return s.OwnConv2d(x, s.Call("transpose.int", w, 2, 3), b, g)
	}
	ignorePadding := func(s *ops.Scope, x, w, b torch.Tensor, g ops.ConvGeometry) torch.Tensor {
		return s.OwnConv2d(x, w, b, ops.ConvGeometry{Stride: g.Stride})
	}

	for name, c := range map[string]struct {
		conv               convFunc
		library, numerical string
	}{
		"input gradient":    {conv: plantGradientFault(operandInput), library: "dx", numerical: "dx"},
		"weight gradient":   {conv: plantGradientFault(operandWeight), library: "dw", numerical: "dw"},
		"bias gradient":     {conv: plantGradientFault(operandBias), library: "db", numerical: "db"},
		"output":            {conv: plantOutputFault(0.01), library: "y", numerical: "y"},
		"NaN":               {conv: plantOutputFault(math.NaN()), library: "y", numerical: "y dx dw db"},
		"transposed kernel": {conv: transposeKernel, library: "y dx dw", numerical: "y"},
		"wrong shape":       {conv: ignorePadding, library: "y dx dw db", numerical: "y dx dw db"},
	} {
		t.Run(name, func(t *testing.T) {
			o := ConvOptions{Threads: 1, Layout: LayoutChannelsLast, Precision: job.FP32, Run: t.TempDir()}
			o.Shapes = ConvShapes{KernelSizes: []int{3}, Strides: []int{2}, Paddings: []int{1}, InChannels: []int{3}, OutChannels: []int{4}}

			if _, err := recordConvCheck(t.Context(), o, c.conv); !errors.Is(err, ErrConvMismatch) {
				t.Fatalf("got %v, want a mismatch", err)
			}
			check := readOnlyCheck(t, o.Run)
			if got := listMismatches(check.Library); got != c.library {
				t.Errorf("%q differ from the library, want %q", got, c.library)
			}
			if got := listMismatches(check.Numerical); got != c.numerical {
				t.Errorf("%q differ from the numerical results, want %q", got, c.numerical)
			}

			if _, err := recordConvCheck(t.Context(), o, (*ops.Scope).OwnConv2d); err != nil {
				t.Fatal(err)
			}
			if !readOnlyCheck(t, o.Run).Passed {
				t.Error("the check of the corrected convolution does not supersede the failure")
			}
		})
	}
}

func readOnlyCheck(t *testing.T, dir string) result.ConvCheck {
	t.Helper()
	records := result.Read(dir, os.DirFS(dir)).Current()
	if len(records) != 1 {
		t.Fatalf("the run has %d current records, want 1", len(records))
	}
	return records[0].Convolution.Checks[0]
}
