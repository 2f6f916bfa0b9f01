package ops

import (
	"os"
	"os/exec"
	"testing"

	torch "github.com/wangkuiyi/gotorch"
)

// rerunWithMallocChecks runs the test again with glibc's debugging malloc, which aborts on an overflow and fills new
// memory with huge values. It returns false in that second process.
func rerunWithMallocChecks(t *testing.T) bool {
	t.Helper()
	if os.Getenv("MALLOC_CHECK_") != "" {
		return false
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "LD_PRELOAD=libc_malloc_debug.so.0", "MALLOC_CHECK_=3", "MALLOC_PERTURB_=1")
	if out, err := child.CombinedOutput(); err != nil {
		t.Fatalf("with malloc checks: %v: %.600s", err, out)
	}
	return true
}

// libtorch's gradient of strided 1 x 1 kernels overflows its buffer.
func TestStridedPointwiseConvDoesNotOverflow(t *testing.T) {
	if rerunWithMallocChecks(t) {
		return
	}
	for _, c := range []struct {
		name     string
		convolve func(s *Scope, x, w torch.Tensor) torch.Tensor
	}{
		{"layer", func(s *Scope, x, w torch.Tensor) torch.Tensor {
			return s.Conv2d(x, w, torch.Tensor{}, ConvGeometry{Stride: 2})
		}},
		{"call", func(s *Scope, x, w torch.Tensor) torch.Tensor {
			return s.Call("conv2d", x, w, nil, []int64{2, 2}, []int64{0, 0})
		}},
	} {
		withCPUScope(t, func(s *Scope) error {
			gradient := func(s *Scope, d DType, channelsLast bool) []float64 {
				x, w := s.To(patternTensor(s, 2, 5, 32, 32), d), s.Leaf(s.To(patternTensor(s, 48, 5, 1, 1), d))
				if channelsLast {
					x = s.ChannelsLast(x)
				}
				y := c.convolve(s, x, w)
				return Values[float64](s, s.To(s.Grad(s.Sum(s.Mul(y, y)), w)[0], Float64))
			}
			want := gradient(s, Float64, false)
			for range 20 {
				step := s.Child()
				got := gradient(step, Float32, true)
				step.Close()
				for i := range want {
					if d := got[i] - want[i]; d > 1e-2 || d < -1e-2 {
						t.Fatalf("%s: gradient %d is %g, want %g", c.name, i, got[i], want[i])
					}
				}
			}
			return s.Err()
		})
	}
}

// patternTensor returns a tensor of deterministic values in [-1, 1].
func patternTensor(s *Scope, shape ...int64) torch.Tensor {
	v := make([]float32, Numel(shape))
	for i := range v {
		v[i] = float32((i*37+11)%101)/50 - 1
	}
	return From(s, v, shape...)
}
