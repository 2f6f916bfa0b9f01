package pretendgpu

import (
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/app/localcluster"
	"mp/cmd/cli"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/model"
	"mp/ops"
	"mp/run/job"
)

// TestDeviceChecksPass compares each fused layer with libtorch's, for many shapes and options.

// onSimulator reports whether this process has simulated GPUs. If not, it runs the test in one that has.
func onSimulator(t *testing.T, settings ...string) bool {
	t.Helper()
	const role = "test"
	if os.Getenv(roleEnv) == role {
		return true
	}
	t.Parallel()
	code, stdout, stderr := runChild(t, role, settings, "-test.v", "-test.run=^"+t.Name()+"$")
	t.Log(stdout, stderr)
	if code != 0 {
		t.Errorf("on the simulator the test exited with %d", code)
	}
	return false
}

func openDevices(t *testing.T) (gpu, host *ops.Device) {
	t.Helper()
	open := func(name string) *ops.Device {
		d, err := cli.OpenDevice(name, 1)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(d.Close)
		if d.Warning() != "" {
			t.Fatal(d.Warning())
		}
		return d
	}
	return open("0"), open(job.DeviceCPU)
}

func traceGraph(t *testing.T, host *ops.Device, arch string, classes int) *model.Graph {
	t.Helper()
	g, err := model.Trace(t.Context(), host, arch, classes, 32)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// computeOn returns the values of the tensors that f computes with fused layers allowed.
func computeOn(t *testing.T, d *ops.Device, f func(s *ops.Scope) []torch.Tensor) (values [][]float32) {
	t.Helper()
	err := d.Do(t.Context(), func(s *ops.Scope) error {
		s.WithTunedGPULayers(func(c *ops.Scope) torch.Tensor {
			for _, result := range f(c) {
				values = append(values, ops.Values[float32](c, result))
			}
			return torch.Tensor{}
		})
		return s.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	return values
}

// randomImages returns seeded channels-last values in [-1, 1). edit may change them, in the order N H W C.
func randomImages(s *ops.Scope, seed uint64, shape [4]int64, edit func([]float32)) torch.Tensor {
	r, values := rand.New(rand.NewPCG(seed, 0)), make([]float32, ops.Numel(shape[:]))
	for i := range values {
		values[i] = 2*r.Float32() - 1
	}
	if edit != nil {
		edit(values)
	}
	return s.Permute(ops.From(s, values, shape[0], shape[2], shape[3], shape[1]), 0, 3, 1, 2)
}

func newNorm(s *ops.Scope, dtype ops.DType, channels int64) ops.Norm {
	full := func(v float64) torch.Tensor { return s.Offset(s.Zeros(dtype, channels), v) }
	return ops.Norm{Weight: s.Leaf(full(1.5)), Bias: s.Leaf(full(.25)), Mean: full(0), Var: full(1)}
}

// agrees reports whether got is within a relative tolerance of want, and non-finite in the same places.
func agrees(got, want []float32, tolerance float64) bool {
	isFinite := func(v float32) bool { return v-v == 0 }
	if !slices.EqualFunc(got, want, func(a, b float32) bool { return isFinite(a) == isFinite(b) }) {
		return false
	}
	finite := func(all []float32) []float32 {
		return slices.DeleteFunc(slices.Clone(all), func(v float32) bool { return !isFinite(v) })
	}
	got, want = finite(got), finite(want)
	return slices.Equal(got, want) || maxRelativeError(got, want) <= tolerance
}

// The reference is libtorch on the CPU, in float64.
func TestFusedLayersWithUnusualInputs(t *testing.T) {
	if !onSimulator(t) {
		return
	}
	gpu, host := openDevices(t)
	type tensors = []torch.Tensor
	type layer func(s *ops.Scope, x torch.Tensor, n ops.Norm) torch.Tensor
	small, nan, inf := [4]int64{2, 8, 5, 7}, float32(math.NaN()), float32(math.Inf(1))
	norm := func(s *ops.Scope, x torch.Tensor, n ops.Norm) torch.Tensor { return s.BatchNorm(x, n, true) }
	normReLU := func(s *ops.Scope, x torch.Tensor, n ops.Norm) torch.Tensor {
		return s.BatchNormReLU(x, n, torch.Tensor{}, true)
	}
	pool := func(window int64) layer {
		return func(s *ops.Scope, x torch.Tensor, _ ops.Norm) torch.Tensor {
			return s.MaxPool2d(x, window, 2, window/2)
		}
	}
	for _, c := range []struct {
		name      string
		shape     [4]int64
		edit      func([]float32)
		tolerance float64
		layer     layer
	}{
		{"a mean far above the deviation", [4]int64{4, 8, 33, 31}, func(v []float32) {
			for i := range v {
				v[i] += 1000
			}
		}, 1e-3, norm},
		{"an outlier in the first row", [4]int64{4, 8, 33, 31}, func(v []float32) { v[0] = 1e4 }, 1e-4, norm},
		{"more rows than the largest grid's minimum", [4]int64{1, 129, 125, 120}, nil, 1e-4, norm},
		{"NaN in a norm", small, func(v []float32) { v[19] = nan }, 1e-5, normReLU},
		{"infinity in a norm", small, func(v []float32) { v[19] = inf }, 1e-5, normReLU},
		{"NaN in a pool", small, func(v []float32) { v[19], v[27] = nan, nan }, 1e-6, pool(3)},
		{"a window of negative infinities", small, func(v []float32) { copy(v, slices.Repeat([]float32{-inf}, 150)) }, 1e-6, pool(3)},
		{"a window too large for one byte", [4]int64{1, 8, 19, 19}, nil, 1e-6, pool(17)},
		{"one value per channel", [4]int64{1, 8, 1, 1}, nil, 1e-6, normReLU},
		{"a misaligned view", small, nil, 1e-5, func(s *ops.Scope, x torch.Tensor, n ops.Norm) torch.Tensor {
			flat := s.Concat(0, s.Zeros(x.Dtype(), 1), s.Reshape(s.Permute(x, 0, 2, 3, 1), -1))
			view := s.Permute(s.Reshape(s.Narrow(flat, 0, 1, ops.Numel(small[:])), 2, 5, 7, 8), 0, 3, 1, 2)
			return s.Add(s.BatchNormReLU(view, n, view, true), s.MaxPool2d(view, 3, 1, 1))
		}},
		{"a residual in another layout", small, nil, 1e-5, func(s *ops.Scope, x torch.Tensor, n ops.Norm) torch.Tensor {
			return s.BatchNormReLU(x, n, s.Contiguous(x), true)
		}},
		{"only the fork is read", small, nil, 1e-5, func(s *ops.Scope, x torch.Tensor, n ops.Norm) torch.Tensor {
			return s.Fork(normReLU(s, x, n))
		}},
		{"three readers", small, nil, 1e-5, func(s *ops.Scope, x torch.Tensor, n ops.Norm) torch.Tensor {
			y := normReLU(s, x, n)
			return s.Add(s.Mul(y, s.Fork(y)), s.Fork(y))
		}},
		{"statistics that change before the backward pass", small, nil, 1e-5, func(s *ops.Scope, x torch.Tensor, n ops.Norm) torch.Tensor {
			y := s.BatchNormReLU(x, n, torch.Tensor{}, false)
			if !s.Device().IsCPU() { // libtorch's backward pass would read the new ones
				before := s.Scale(n.Mean, 1)
				s.CopyInto(n.Mean, s.Offset(before, 1))
				s.RetainedGrad(s.Sum(y), false, x)
				s.CopyInto(n.Mean, before)
			}
			return y
		}},
		{"double backward", small, nil, 1e-4, func(s *ops.Scope, x torch.Tensor, n ops.Norm) torch.Tensor {
			y := s.WithDoubleBackward(func(c *ops.Scope) torch.Tensor { return c.Fork(c.MaxPool2d(normReLU(c, x, n), 3, 1, 1)) })
			return s.RetainedGrad(s.Sum(s.Mul(y, y)), true, x)[0]
		}},
	} {
		compute := func(d *ops.Device, dtype ops.DType) [][]float32 {
			return computeOn(t, d, func(s *ops.Scope) tensors {
				x, n := s.Leaf(s.To(randomImages(s, 1, c.shape, c.edit), dtype)), newNorm(s, dtype, c.shape[1])
				y := c.layer(s, x, n)
				if s.Err() != nil {
					return nil
				}
				dy := s.To(randomImages(s, 2, [4]int64(y.Shape()), nil), dtype)
				return append(s.RetainedGrad(s.Sum(s.Mul(y, dy)), false, x, n.Weight, n.Bias), y, n.Mean, n.Var)
			})
		}
		got, want := compute(gpu, ops.Float32), compute(host, ops.Float64)
		for i, name := range []string{"dx", "dweight", "dbias", "y", "the running mean", "the running variance"} {
			if !agrees(got[i], want[i], c.tolerance) {
				t.Errorf("%s: %s has a relative error of %.1e", c.name, name, maxRelativeError(got[i], want[i]))
			}
		}
	}
}

// Built-in and exported networks with forks have the logits and gradients of libtorch's layers.
func TestFusedNetworksMatchCPU(t *testing.T) {
	if !onSimulator(t) {
		return
	}
	gpu, host := openDevices(t)
	for _, c := range []struct {
		arch               string
		exported, training bool
	}{{"resnet8", false, true}, {"resnet8", true, true}, {"resnet8", true, false}, {"wrn-10-1", false, true}} {
		o := model.Options{Classes: 5, ChannelsLast: true}
		if c.exported {
			o.Graph = traceGraph(t, host, c.arch, o.Classes)
		}
		compute := func(d *ops.Device, dtype ops.DType) [][]float32 {
			return computeOn(t, d, func(s *ops.Scope) []torch.Tensor {
				o.DType = dtype
				m, err := model.New(s, c.arch, o)
				if s.Fail(err); err != nil {
					return nil
				}
				defer m.Free()
				x := s.Leaf(s.To(randomImages(s, 1, [4]int64{3, 3, 9, 11}, nil), dtype))
				logits := m.Forward(s, x, model.Mode{Train: c.training})
				inputs := []torch.Tensor{x}
				for _, p := range m.Params.Params() {
					inputs = append(inputs, p.Tensor())
				}
				return append(s.Grad(s.CrossEntropy(logits, s.Zeros(ops.Int64, 3), 0, ops.ReduceMean), inputs...), logits)
			})
		}
		got, want := compute(gpu, ops.Float32), compute(host, ops.Float64)
		for i := range want {
			if !agrees(got[i], want[i], 1e-4) {
				t.Errorf("%+v: result %d has a relative error of %.1e", c, i, maxRelativeError(got[i], want[i]))
			}
		}
	}
}

// A new run on GPUs records the tuned layers, and a run without the record keeps libtorch's.
func TestGPULayersBelongToTheJob(t *testing.T) {
	t.Parallel()
	data, args := generateDataset(t), []string{"--model", "resnet8", "--recipe", "best", "--shards", "2"}
	jobFile := func(r localcluster.Result) (path, text string) {
		path = filepath.Join(r.Directory, rundir.JobFile)
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return path, string(content)
	}
	fused := train(t, data, nil, append(args, "--gpus", "0")...)
	if _, text := jobFile(fused); !strings.Contains(text, "\ngpu-layers: tuned\n") {
		t.Errorf("a new run does not record the tuned layers:\n%s", text)
	}
	if eager := train(t, data, []string{"PRETEND_GPUS=2"}, append(args, "--gpus", "all", "--cuda-graphs=false")...); eager.SHA256 != fused.SHA256 {
		t.Errorf("the weights are %s on one GPU with CUDA graphs, and %s on two without", fused.SHA256, eager.SHA256)
	}
	library := train(t, data, nil, append(args, "--gpus", "0", "--gpu-layers", "library")...)
	if library.SHA256 == fused.SHA256 {
		t.Error("--gpu-layers has no effect")
	}
	checkAttackLayers(t, data, library.Checkpoint)
	path, text := jobFile(library)
	if err := os.WriteFile(path, []byte(strings.Replace(text, "gpu-layers: library\n", "", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr := runChild(t, "mp", nil, "train", "--job", path, "--runs", t.TempDir(), "--http", "none", "--json")
	if code != exitcode.Done || !strings.Contains(stdout, library.SHA256) {
		t.Errorf("the job of an earlier version exited with %d, want the weights %s: %s\n%s", code, library.SHA256, stdout, stderr)
	}
	code, _, stderr = runChild(t, "mp", nil, "train", "--resume", library.Directory, "--epochs", "2", "--http", "none")
	if _, text := jobFile(library); code != exitcode.Done || strings.Contains(text, "gpu-layers") {
		t.Errorf("resuming a run of an earlier version exited with %d, and its job is\n%s\n%s", code, text, stderr)
	}
}

// checkAttackLayers checks that mp attack fuses the layers of any network, unless its own flag says otherwise.
func checkAttackLayers(t *testing.T, data, net string) {
	t.Helper()
	attack := []string{"attack", data, "--checkpoint", net, "--attack", "fgsm", "--images", "1"}
	countFusedKernels := func(args ...string) (n int) {
		log := filepath.Join(t.TempDir(), "log")
		code, _, stderr := runChild(t, "mp", []string{"PRETEND_LOG=" + log}, append(attack, args...)...)
		events, err := ReadLog(log)
		if code != exitcode.Done || err != nil {
			t.Fatalf("mp attack %v exited with %d, %v:\n%s", args, code, err, stderr)
		}
		for _, e := range events {
			if strings.HasPrefix(e.Detail, "norm_input_gradient") {
				n++
			}
		}
		return n
	}
	// Both include the check at start.
	if fused, library := countFusedKernels(), countFusedKernels("--gpu-layers", "library"); fused <= library {
		t.Errorf("mp attack launches %d fused kernels by default, and %d with --gpu-layers library", fused, library)
	}
	if code, _, stderr := runChild(t, "mp", nil, append(attack, "--gpu-layers", "packed")...); code != exitcode.BadInput {
		t.Errorf("mp attack --gpu-layers packed exited with %d:\n%s", code, stderr)
	}
}
