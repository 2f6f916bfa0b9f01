package ops

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"
)

// The guards that need a GPU are tested in test/pretendgpu. The conformance suite of app/doctor/devicecheck checks their
// values there, and on the CPU it fails without guardAmbiguousLayout or guardNarrowConv.

func TestLayerNormSumsManyRowsInBFloat16(t *testing.T) {
	const rows = 4096
	withCPUScope(t, func(s *Scope) error {
		x := s.To(patternTensor(s, rows, 8), BFloat16)
		weight, bias := s.Leaf(patternTensor(s, 8)), s.Leaf(patternTensor(s, 8))
		gradient := Values[float64](s, s.Grad(s.Sum(s.LayerNorm(x, weight, bias, 1e-5)), bias)[0])
		if want := slices.Repeat([]float64{rows}, 8); !slices.Equal(gradient, want) {
			t.Errorf("the gradient of the bias is %v, want %v", gradient, want)
		}
		return s.Err()
	})
}

func TestWeightGradientsOfGuardedConvolutions(t *testing.T) {
	if rerunWithMallocChecks(t) {
		return
	}
	// Channels last, with stride 1 for sizes of 1, as after a reshaping of tokens.
	reshaped := func(s *Scope, t torch.Tensor) torch.Tensor {
		shape := t.Shape()
		strides := []int64{Numel(shape[1:]), 1, shape[1] * shape[3], shape[1]}
		for i := range shape {
			if shape[i] == 1 {
				strides[i] = 1
			}
		}
		return s.WithLayout(s.withLayout(t, true), Layout{Shape: shape, Strides: strides})
	}
	channelsLast := func(s *Scope, t torch.Tensor) torch.Tensor { return s.withLayout(t, true) }
	imageLeaf := func(s *Scope, t torch.Tensor) torch.Tensor { return s.Leaf(t) }

	for _, c := range []struct {
		name               string
		x, w               []int64
		geometry           ConvGeometry
		dtype              DType
		arrangeX, arrangeW func(*Scope, torch.Tensor) torch.Tensor
	}{
		{"grouped, of one reshaped image", []int64{1, 6, 6, 9}, []int64{8, 3, 1, 1}, ConvGeometry{Groups: 2}, Float32, reshaped, channelsLast},
		{"one reshaped filter", []int64{1, 6, 6, 9}, []int64{1, 6, 3, 3}, ConvGeometry{Padding: 1}, Float64, channelsLast, reshaped},
		{"narrow, with the gradient of images", []int64{2, 3, 6, 1}, []int64{16, 3, 7, 7}, ConvGeometry{Stride: 2, Padding: 3}, BFloat16, imageLeaf, imageLeaf},
		{"narrower than the stride", []int64{2, 28, 2, 2}, []int64{24, 28, 3, 3}, ConvGeometry{Stride: 3, Padding: 1}, BFloat16, channelsLast, channelsLast},
		{"one column", []int64{2, 28, 17, 2}, []int64{64, 28, 3, 3}, ConvGeometry{Stride: 2, Padding: 1}, BFloat16, channelsLast, channelsLast},
		{"patches of 16 channels", []int64{2, 16, 32, 32}, []int64{96, 16, 4, 4}, ConvGeometry{Stride: 4}, BFloat16, channelsLast, channelsLast},
		{"wide, with the gradient of images", []int64{1, 4, 17, 17}, []int64{96, 4, 16, 16}, ConvGeometry{Stride: 4, Padding: 8}, BFloat16, imageLeaf, imageLeaf},
		{"unpadded depthwise", []int64{1, 16, 64, 64}, []int64{16, 1, 15, 15}, ConvGeometry{Groups: 16}, BFloat16, channelsLast, channelsLast},
	} {
		t.Run(c.name, func(t *testing.T) {
			withCPUScope(t, func(s *Scope) error {
				gradient := func(x, w torch.Tensor) []float64 {
					y := s.Conv2d(x, w, torch.Tensor{}, c.geometry)
					return Values[float64](s, s.Contiguous(s.To(s.Grad(s.Sum(s.Mul(y, y)), w)[0], Float64)))
				}
				x, w := s.To(patternTensor(s, c.x...), c.dtype), s.To(patternTensor(s, c.w...), c.dtype)
				want := gradient(s.To(x, Float64), s.Leaf(s.To(w, Float64)))
				got := gradient(c.arrangeX(s, x), s.Leaf(c.arrangeW(s, w)))
				if s.Err() != nil {
					return s.Err()
				}

				tolerance := 0.05 * max(slices.Max(want), -slices.Min(want))
				for i := range want {
					if isClose := math.Abs(got[i]-want[i]) <= tolerance; !isClose {
						t.Errorf("element %d is %g, want %g", i, got[i], want[i])
						break
					}
				}
				return nil
			})
		})
	}
}

// Released runs of these layers must keep their bits, and the others need the guards on processors that a test may lack.
func TestOnlyUnusualConvolutionsAreGuarded(t *testing.T) {
	for _, c := range []struct {
		name            string
		x, w            []int64
		stride, padding int64
		isGuarded       bool
	}{
		{"ViT-B/16", []int64{1, 3, 64, 64}, []int64{8, 3, 16, 16}, 16, 0, false},
		{"ViT-B/32", []int64{1, 3, 64, 64}, []int64{8, 3, 32, 32}, 32, 0, false},
		{"grey patches", []int64{1, 1, 64, 64}, []int64{8, 1, 16, 16}, 16, 0, false},
		{"AlexNet", []int64{1, 3, 64, 64}, []int64{8, 3, 11, 11}, 4, 2, false},
		{"MNIST network", []int64{1, 16, 14, 14}, []int64{32, 16, 4, 4}, 2, 1, false},
		{"ResNet down to one pixel", []int64{1, 32, 2, 2}, []int64{8, 32, 3, 3}, 2, 1, false},
		{"RepLKNet", []int64{1, 8, 14, 14}, []int64{8, 1, 31, 31}, 1, 15, false},
		{"PVT's reduction", []int64{1, 32, 56, 56}, []int64{32, 32, 8, 8}, 8, 0, false},
		{"Visformer", []int64{1, 16, 32, 32}, []int64{8, 16, 4, 4}, 4, 0, true},
		{"one column", []int64{1, 32, 17, 2}, []int64{8, 32, 3, 3}, 2, 1, true},
		{"padded patches", []int64{1, 96, 28, 28}, []int64{8, 96, 14, 14}, 14, 6, true},
		{"unpadded depthwise", []int64{1, 8, 16, 16}, []int64{8, 1, 15, 15}, 1, 0, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			withCPUScope(t, func(s *Scope) error {
				x, w := s.Zeros(BFloat16, c.x...), s.Leaf(s.Zeros(BFloat16, c.w...))
				if got := s.needsConvGuard(x, w, ConvGeometry{Stride: c.stride, Padding: c.padding}); got != c.isGuarded {
					t.Errorf("guarded: got %t, want %t", got, c.isGuarded)
				}
				return s.Err()
			})
		})
	}
}

func TestSplitCallsKeepTheirResults(t *testing.T) {
	const limit = 50
	for name, rest := range map[string][]any{
		"softmax.int":        {int64(0)},
		"log_softmax.int":    {int64(-3)},
		"layer_norm":         {[]int64{4, 2}},
		"upsample_nearest2d": {[]int64{8, 6}},
	} {
		t.Run(name, func(t *testing.T) {
			withCPUScope(t, func(s *Scope) error {
				x := s.Leaf(s.To(patternTensor(s, 3, 5, 4, 2), Float64))
				call := operationCall{name: name, args: append([]any{x}, rest...)}
				valuesAndGradient := func(y torch.Tensor) []float64 {
					return append(Values[float64](s, y), Values[float64](s, s.Grad(s.Sum(s.Tanh(y)), x)[0])...)
				}
				want := valuesAndGradient(call.run(s))

				var largest int64
				c := s.Child()
				defer c.Close()
				var y torch.Tensor
				c.Record(func(called string, _ []any, result torch.Tensor) {
					if called == name {
						largest = max(largest, Numel(result.Shape()))
					}
				}, func() { y = splitAbove(call, limit)(c) })
				if largest == 0 || largest > limit {
					t.Errorf("the largest part has %d elements, want 1 to %d", largest, limit)
				}
				if got := valuesAndGradient(y); !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) < 1e-12 }) {
					t.Errorf("got %v, want %v", got, want)
				}
				return c.Err()
			})
		})
	}
}

func TestOneHugeRowIsRefused(t *testing.T) {
	withCPUScope(t, func(s *Scope) error {
		call := operationCall{name: "softmax.int", args: []any{patternTensor(s, 2, 60), int64(1)}}
		err := s.Try(func(c *Scope) { splitAbove(call, 50)(c) })
		if err == nil || !strings.Contains(err.Error(), "at most 50 elements") {
			t.Errorf("got %v, want the limit", err)
		}
		return s.Err()
	})
}

// The reference is a central difference of libtorch's second derivative, which is correct.
func TestThirdDerivativesOfNorms(t *testing.T) {
	for name, rest := range map[string]func(w torch.Tensor) []any{
		"layer_norm":    func(w torch.Tensor) []any { return []any{[]int64{3}, w, w, .01} },
		"batch_norm":    func(w torch.Tensor) []any { return []any{w, w, nil, nil, true, .1, .01, true} },
		"instance_norm": func(w torch.Tensor) []any { return []any{w, w, nil, nil, true, .1, .01, true} },
		"group_norm":    func(w torch.Tensor) []any { return []any{1, w, w, .01} },
		"rms_norm":      func(w torch.Tensor) []any { return []any{[]int64{3}, w, .01} },
	} {
		t.Run(name, func(t *testing.T) {
			withCPUScope(t, func(s *Scope) error {
				start := s.To(patternTensor(s, 2, 3, 4, 3), Float64)
				direction := s.Call("sin", s.Scale(start, 7))
				weight := s.To(patternTensor(s, 3), Float64)
				derivative := func(s *Scope, order int, at float64) float64 {
					step := s.Leaf(s.Offset(s.Zeros(Float64, 1), at))
					x := s.Add(start, s.Mul(step, direction))
					y := s.Sum(s.Tanh(s.Call(name, append([]any{x}, rest(weight)...)...)))
					for range order {
						y = s.RetainedGrad(y, true, step)[0]
					}
					return s.Item(y)
				}
				const h = 1e-5
				want := (derivative(s, 2, h) - derivative(s, 2, -h)) / (2 * h)
				s.AllowThirdDerivatives()
				if got := derivative(s, 3, 0); !(math.Abs(got-want) <= 1e-6*math.Abs(want)) {
					t.Errorf("got %g, want %g", got, want)
				}
				return s.Err()
			})
		})
	}
}

func TestFaultyCuBLASIsRefused(t *testing.T) {
	for _, c := range []struct {
		capability int
		cublas     string
		isRefused  bool
	}{{120, "13.5.1", true}, {120, "13.1.0", false}, {120, "13.6.1", false}, {90, "13.5.1", false}} {
		withCPUScope(t, func(s *Scope) error {
			s.device.computeCapability = c.capability
			s.device.libraries.CuBLAS = c.cublas
			err := s.Try(func(c *Scope) {
				c.Conv2d(patternTensor(c, 1, 2, 3, 3), patternTensor(c, 2, 2, 1, 1), torch.Tensor{}, ConvGeometry{})
			})
			if errors.Is(err, ErrNoDevice) != c.isRefused {
				t.Errorf("%+v: got %v", c, err)
			}
			return s.Err()
		})
	}
}
