package pretendgpu

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/app/doctor/devicecheck"
	"mp/cmd/cli"
	"mp/ops"
	"mp/test/testenv"
)

// rerunOnSimulator runs the calling test in a child process on a simulated GPU. It returns false in that child.
func rerunOnSimulator(t *testing.T, settings ...string) (isParent bool) {
	t.Helper()
	if os.Getenv(roleEnv) != "" {
		return false
	}
	t.Parallel()
	pattern := "^" + strings.ReplaceAll(t.Name(), "/", "$/^") + "$"
	if code, stdout, stderr := runChild(t, "test", settings, "-test.run="+pattern); code != 0 {
		t.Errorf("with %v:\n%s%s", settings, stdout, stderr)
	}
	return true
}

func openSimulatedGPU(t *testing.T) *ops.Device {
	t.Helper()
	gpu, err := cli.OpenUncheckedDevice("0", 1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(gpu.Close)
	return gpu
}

// guardCase is a call that meets a bug of libtorch, or nearly does.
type guardCase struct {
	name      string
	operation string
	args      func(s *ops.Scope) []any
	// symptom is in the mangled name of the faulty kernel or in libtorch's error. If it is empty, the call is not affected.
	symptom string
}

func listGuardCases() []guardCase {
	const (
		attention     = "scaled_dot_product_attention"
		shiftedPool   = "avg_pool2d_backward_out_cuda_frame_nhwc"
		efficient     = "fmha_cutlassF"
		roundedSums   = "batch_norm_backward_kernelIN3c108BFloat16"
		wrongGradient = "returned an invalid gradient"
		f32, bf16     = ops.Float32, ops.BFloat16
	)
	leaf := func(s *ops.Scope, d ops.DType, shape ...int64) torch.Tensor { return s.Leaf(s.Zeros(d, shape...)) }
	nhwc := func(s *ops.Scope, d ops.DType, n, h, w, c int64) torch.Tensor {
		return s.Leaf(s.Permute(s.Zeros(d, n, h, w, c), 0, 3, 1, 2))
	}
	pool := func(x torch.Tensor, padding ...int64) []any { return []any{x, []int64{3, 3}, []int64{1, 1}, padding} }
	batchNorm := func(s *ops.Scope, x torch.Tensor) []any {
		return []any{x, leaf(s, f32, 8), leaf(s, f32, 8), nil, nil, true, .1, 1e-5, true}
	}
	heads := func(x torch.Tensor, more ...any) []any { return append([]any{x, x, x}, more...) }
	sharedKeys := func(s *ops.Scope, tokens int64) []any {
		kv := s.Call("expand", s.Zeros(bf16, 1, 1, tokens, 8), []int64{1, 2, tokens, 8})
		return []any{s.Zeros(bf16, 1, 2, tokens, 8), kv, kv, s.Zeros(bf16, tokens, tokens)}
	}

	type s = *ops.Scope
	return []guardCase{
		{"padded pool", "avg_pool2d", func(s s) []any { return pool(nhwc(s, f32, 2, 5, 5, 8), 0, 1) }, shiftedPool},
		{"padded pool of one channel", "avg_pool2d", func(s s) []any { return pool(nhwc(s, f32, 2, 5, 5, 1), 1, 1) }, shiftedPool},
		{"padded pool of one pixel", "avg_pool2d", func(s s) []any { return pool(nhwc(s, f32, 2, 1, 1, 8), 1, 1) }, shiftedPool},
		{"padded pool of some channels", "avg_pool2d", func(s s) []any { return pool(s.Leaf(s.Narrow(nhwc(s, bf16, 2, 5, 5, 8), 1, 4, 4)), 1, 1) }, shiftedPool},
		{"padded pool of tokens", "avg_pool1d", func(s s) []any {
			return []any{s.Leaf(s.Permute(s.Zeros(f32, 2, 5, 8), 0, 2, 1)), []int64{3}, []int64{1}, []int64{1}}
		}, shiftedPool},
		{"unpadded pool", "avg_pool2d", func(s s) []any { return pool(nhwc(s, f32, 2, 5, 5, 8), 0, 0) }, ""},
		{"contiguous pool", "avg_pool2d", func(s s) []any { return pool(leaf(s, f32, 2, 8, 5, 5), 1, 1) }, ""},

		{"group norm", "group_norm", func(s s) []any { return []any{leaf(s, bf16, 2, 8, 5, 5), 2} }, "RowwiseMomentsCUDAKernelIN3c108BFloat16"},
		{"group norm in float32", "group_norm", func(s s) []any { return []any{leaf(s, f32, 2, 8, 5, 5), 2} }, ""},

		{"contiguous batch norm", "batch_norm", func(s s) []any { return batchNorm(s, leaf(s, bf16, 2, 8, 5, 5)) }, roundedSums},
		{"batch norm of some channels", "batch_norm", func(s s) []any {
			return batchNorm(s, s.Leaf(s.Narrow(nhwc(s, bf16, 2, 5, 5, 16), 1, 0, 8)))
		}, roundedSums},
		{"batch norm with a contiguous gradient", "batch_norm", func(s s) []any { return batchNorm(s, nhwc(s, bf16, 2, 5, 5, 8)) },
			"batch_norm_backward_reduce_kernelIN3c108BFloat16"},
		{"float16 batch norm without weights", "batch_norm", func(s s) []any {
			return []any{leaf(s, ops.Float16, 2, 8, 5, 5), nil, nil, nil, nil, true, .1, 1e-5, true}
		}, "batch_norm_backward_kernelIN3c104Half"},
		{"instance norm", "instance_norm", func(s s) []any { return batchNorm(s, nhwc(s, bf16, 2, 5, 5, 8)) }, roundedSums},
		{"cuDNN's batch norm", "batch_norm", func(s s) []any { return batchNorm(s, leaf(s, ops.Float16, 2, 8, 5, 5)) }, ""},
		{"batch norm of features", "batch_norm", func(s s) []any { return batchNorm(s, leaf(s, bf16, 4, 8)) }, ""},

		{"layer norm of many rows", "layer_norm", func(s s) []any {
			return []any{leaf(s, f32, 65537, 2, 4), []int64{2, 4}, leaf(s, f32, 2, 4)}
		}, wrongGradient},
		{"layer norm of many rows without a weight", "layer_norm", func(s s) []any {
			return []any{leaf(s, f32, 65537, 4), []int64{4}, nil, leaf(s, f32, 4)}
		}, wrongGradient},
		{"layer norm of many rows with a frozen weight", "layer_norm", func(s s) []any {
			return []any{leaf(s, f32, 65537, 4), []int64{4}, s.Zeros(f32, 4), leaf(s, f32, 4)}
		}, wrongGradient},
		{"RMS norm of many rows", "rms_norm", func(s s) []any { return []any{leaf(s, f32, 65537, 2, 4), []int64{2, 4}, leaf(s, f32, 2, 4)} }, wrongGradient},
		{"layer norm of fewer rows", "layer_norm", func(s s) []any { return []any{leaf(s, f32, 65536, 2, 4), []int64{2, 4}, leaf(s, f32, 2, 4)} }, ""},

		{"trained mask", attention, func(s s) []any { return heads(s.Zeros(bf16, 1, 2, 8, 8), leaf(s, bf16, 8, 8)) }, efficient},
		{"trained mask in float32", attention, func(s s) []any { return heads(s.Zeros(f32, 1, 2, 8, 8), leaf(s, f32, 8, 8)) }, efficient},
		{"trained mask and queries", attention, func(s s) []any { return heads(leaf(s, bf16, 1, 2, 8, 8), leaf(s, bf16, 8, 8)) }, ""},
		{"wide heads", attention, func(s s) []any { return heads(leaf(s, f32, 1, 2, 8, 256)) }, efficient},
		{"wide heads with a mask", attention, func(s s) []any { return heads(leaf(s, bf16, 1, 2, 8, 256), s.Zeros(bf16, 8, 8)) }, efficient},
		{"heads too wide for flash attention", attention, func(s s) []any { return heads(leaf(s, bf16, 1, 2, 8, 512)) }, efficient},
		{"wide heads in flash attention", attention, func(s s) []any { return heads(leaf(s, bf16, 1, 2, 8, 256)) }, ""},
		{"narrower heads", attention, func(s s) []any { return heads(leaf(s, f32, 1, 2, 8, 128)) }, ""},
		{"shared keys", attention, func(s s) []any { return sharedKeys(s, 33) }, efficient},
		{"unaligned heads", attention, func(s s) []any { return heads(s.Leaf(s.Permute(s.Zeros(f32, 2, 5, 8, 1), 0, 3, 1, 2))) }, "no kernel found"},
		{"heads of one feature", attention, func(s s) []any { return heads(s.Leaf(s.Permute(s.Zeros(bf16, 2, 5, 1, 3), 0, 3, 1, 2))) },
			"must have contiguous last dimension"},
		{"shuffle of a crop", "channel_shuffle", func(s s) []any { return []any{s.Narrow(s.Zeros(f32, 2, 8, 5, 5), 3, 0, 4), 2} }, "view size is not compatible"},
		{"shuffle", "channel_shuffle", func(s s) []any { return []any{leaf(s, f32, 2, 8, 5, 5), 2} }, ""},
		{"shared keys in full blocks", attention, func(s s) []any { return sharedKeys(s, 32) }, ""},
	}
}

// listLaunches returns the kernels and library calls of f, followed by its error.
func listLaunches(t *testing.T, gpu *ops.Device, f func(s *ops.Scope) torch.Tensor) (launches []string) {
	t.Helper()
	readLog := func() []Event {
		events, err := ReadLog(os.Getenv("PRETEND_LOG"))
		if err != nil {
			t.Fatal(err)
		}
		return events
	}
	before := len(readLog())
	err := gpu.Do(t.Context(), func(s *ops.Scope) error {
		s.WithTunedGPULayers(f)
		return s.Err()
	})
	for _, e := range readLog()[before:] {
		if e.Kind == "kernel" || e.Kind == "library" {
			launches = append(launches, e.Detail)
		}
	}
	return append(launches, fmt.Sprint("error: ", err))
}

// backward computes the gradients of y for the arguments that require grad, from a contiguous gradient.
func backward(s *ops.Scope, y torch.Tensor, args ...any) torch.Tensor {
	var leaves []torch.Tensor
	for _, arg := range args {
		x, _ := arg.(torch.Tensor)
		if info, err := ops.Describe(x); err == nil && info.RequiresGrad {
			leaves = append(leaves, x)
		}
	}
	if s.Err() == nil {
		s.Pullback(y, s.Zeros(y.Dtype(), y.Shape()...), leaves...)
	}
	return y
}

func countMatches(launches []string, part string) int {
	return len(slices.DeleteFunc(slices.Clone(launches), func(launch string) bool { return !strings.Contains(launch, part) }))
}

// With PRETEND_IDLE, libtorch's own host code chooses the kernels. The prefix aten:: bypasses the guards, which shows
// that each case meets its bug without them.
func TestGuardsAvoidFaultyKernels(t *testing.T) {
	if rerunOnSimulator(t, "PRETEND_IDLE=1", "PRETEND_CAPABILITY=89", "PRETEND_LOG="+filepath.Join(t.TempDir(), "log")) {
		return
	}
	gpu := openSimulatedGPU(t)
	const succeeded = "error: <nil>"
	for _, c := range listGuardCases() {
		t.Run(c.name, func(t *testing.T) {
			launch := func(operation string) []string {
				return listLaunches(t, gpu, func(s *ops.Scope) torch.Tensor {
					args := c.args(s)
					return backward(s, s.Call(operation, args...), args...)
				})
			}
			guarded, unguarded := launch(c.operation), launch("aten::"+c.operation)
			switch {
			case !slices.Contains(guarded, succeeded):
				t.Error(guarded[len(guarded)-1])
			case c.symptom == "" && !slices.Equal(launch(c.operation), unguarded): // the first call may set up a library
				t.Errorf("an unaffected call launches %q, want libtorch's %q", guarded, unguarded)
			case c.symptom != "" && countMatches(unguarded, c.symptom) == 0:
				t.Errorf("the case does not meet the bug: %q", unguarded)
			case c.symptom != "" && countMatches(guarded, c.symptom) > 0:
				t.Errorf("got %s despite the guard", c.symptom)
			}
		})
	}

	t.Run("built-in batch norm", func(t *testing.T) {
		launches := listLaunches(t, gpu, func(s *ops.Scope) torch.Tensor {
			x, weight := s.Leaf(s.Zeros(ops.BFloat16, 2, 8, 5, 5)), s.Leaf(s.Zeros(ops.Float32, 8))
			n := ops.Norm{Weight: weight, Bias: weight, Mean: s.Zeros(ops.Float32, 8), Var: s.Zeros(ops.Float32, 8)}
			return backward(s, s.BatchNormReLU(x, n, torch.Tensor{}, true), x, weight)
		})
		if countMatches(launches, "batch_norm_backward_kernelIN3c108BFloat16") > 0 || !slices.Contains(launches, succeeded) {
			t.Errorf("got %q, want a batch norm in float32", launches)
		}
	})

	t.Run("third derivative of a pool", func(t *testing.T) {
		launches := listLaunches(t, gpu, func(s *ops.Scope) torch.Tensor {
			s.AllowThirdDerivatives()
			x := s.Leaf(s.ChannelsLast(s.Zeros(ops.Float32, 2, 8, 5, 5)))
			y := s.Call("avg_pool2d", x, []int64{3, 3}, []int64{1, 1}, []int64{1, 1})
			for range 3 {
				y = s.RetainedGrad(s.Sum(s.Mul(s.Tanh(s.ChannelsLast(y)), x)), true, x)[0]
			}
			return y
		})
		if countMatches(launches, "avg_pool2d_backward_out_cuda_frame_nhwc") > 0 || !slices.Contains(launches, succeeded) {
			t.Errorf("got %q, want only contiguous gradients", launches)
		}
	})

	for kernel, apply := range map[string]func(s *ops.Scope, x torch.Tensor) torch.Tensor{
		"layer_norm_kernel": func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			return s.LayerNorm(x, s.Zeros(x.Dtype(), 1<<15), s.Zeros(x.Dtype(), 1<<15), 1e-5)
		},
		"SoftMaxForward": func(s *ops.Scope, x torch.Tensor) torch.Tensor { return s.Softmax(x, -1) },
		"LogSoftMaxForw": func(s *ops.Scope, x torch.Tensor) torch.Tensor { return s.LogSoftmax(x, 1) },
	} {
		t.Run("2^31 elements in "+kernel, func(t *testing.T) {
			launches := listLaunches(t, gpu, func(s *ops.Scope) torch.Tensor {
				return apply(s, s.Call("empty.memory_format", []int64{1 << 16, 1 << 15}, ops.BFloat16, nil, s.Device()))
			})
			if countMatches(launches, kernel) != 2 || !slices.Contains(launches, succeeded) {
				t.Errorf("got %q, want one launch for each half", launches)
			}
		})
	}
}

// checkOperationsUntil runs the conformance suite on the simulated GPU up to the given operation, or else up to the first
// other group. It returns the rows that failed.
func checkOperationsUntil(t *testing.T, last string) (failed []devicecheck.Row) {
	t.Helper()
	gpu := openSimulatedGPU(t)
	host, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer host.Close()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	onRow := func(r devicecheck.Row) {
		isConformance := strings.HasPrefix(r.Group, "operations, ") || strings.HasPrefix(r.Group, "gradients, ")
		if isConformance && !r.Passed() {
			failed = append(failed, r)
		}
		if !isConformance || strings.HasPrefix(r.Name, last) {
			cancel() // the operation's other rows still arrive
		}
	}
	if _, err := devicecheck.Run(ctx, devicecheck.Config{Device: gpu, Host: host, OnRow: onRow}); !errors.Is(err, context.Canceled) {
		t.Fatalf("the suite ended with %v", err)
	}
	return failed
}

func TestConformanceSuiteFindsPlantedFaults(t *testing.T) {
	for _, c := range []struct {
		fault, operation string
		group            string // of the row that must fail; empty: none may
	}{
		{"pool", "avg_pool2d", ""}, // as in the real libtorch
		{"pool-any", "avg_pool2d", "gradients, float32"},
		{"channel", "Conv2d", "operations, bfloat16"},
		{"nan", "Conv2d", "operations, bfloat16"},
		{"gradient", "Conv2d", "gradients, bfloat16"},
	} {
		t.Run(c.fault, func(t *testing.T) {
			if rerunOnSimulator(t, "PRETEND_WRONG_OPERATION="+c.fault) {
				return
			}
			failed := checkOperationsUntil(t, c.operation)
			if c.group == "" && len(failed) > 0 {
				t.Errorf("got failures despite the guard: %+v", failed)
			}
			isExpected := func(r devicecheck.Row) bool { return r.Group == c.group && strings.HasPrefix(r.Name, c.operation+"(") }
			if c.group != "" && !slices.ContainsFunc(failed, isExpected) {
				t.Errorf("got the failures %+v, want one of %s in %q", failed, c.operation, c.group)
			}
		})
	}
}

// libtorch's host code rejects some dtypes and layouts that the CPU accepts, which would be false alarms on a real GPU.
func TestCUDAHostCodeAcceptsConformanceSuite(t *testing.T) {
	testenv.Long(t)
	for _, capability := range []string{"75", "89"} {
		t.Run(capability, func(t *testing.T) {
			if rerunOnSimulator(t, "PRETEND_IDLE=1", "PRETEND_CAPABILITY="+capability) {
				return
			}
			for _, r := range checkOperationsUntil(t, "none") {
				if r.Error != "" { // the values are all 0
					t.Errorf("%s: %s: %s", r.Group, r.Name, r.Error)
				}
			}
		})
	}
}
