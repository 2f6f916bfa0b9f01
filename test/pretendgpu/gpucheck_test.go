package pretendgpu

import (
	"cmp"
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/internal/rundir"
	"mp/model"
	"mp/model/gpucheck"
	"mp/ops"
	"mp/run/job"
	"mp/test/testutil"
)

const faultVariable = "PRETEND_WRONG_OPERATION"

// layers are the operations of a test network, from images [N 3 16 16] to a tensor [N ...].
type layers func(s *ops.Scope, x torch.Tensor) torch.Tensor

// compareLayers runs the GPU check's comparison on resnet8 in training mode, or on f if that is not nil.
func compareLayers(t *testing.T, gpu *ops.Device, precision string, f layers) gpucheck.Report {
	t.Helper()
	return compareBatches(t, gpu, precision, f, []int{5}, nil)
}

// compareBatches is compareLayers for a job with the given batch sizes. observer sees the calls on the GPU, and may be nil.
func compareBatches(t *testing.T, gpu *ops.Device, precision string, f layers, sizes []int, observer func(*ops.Scope) ops.Observer) (report gpucheck.Report) {
	t.Helper()
	dtypes := map[string]ops.DType{job.FP32: ops.Float32, job.TF32: ops.Float32, job.BF16: ops.BFloat16, job.FP16: ops.Float16}
	err := gpu.Do(t.Context(), func(s *ops.Scope) error {
		m, err := model.New(s, "resnet8", model.Options{Classes: 2, ChannelsLast: true, Kernels: ops.Kernels{TunedGPULayers: true}})
		if err != nil {
			return err
		}
		defer m.Free()
		n := gpucheck.Network{
			Model: m, Forward: m.Forward, Channels: 3, Size: 16, ChannelsLast: true, TF32: precision == job.TF32,
			Passes: []gpucheck.Pass{{DType: dtypes[precision], Train: true, WeightGradients: true, ImageGradient: true, BatchSizes: sizes}},
		}
		if f != nil {
			n.Forward = func(s *ops.Scope, x torch.Tensor, _ model.Mode) torch.Tensor {
				return s.WithTunedGPULayers(func(c *ops.Scope) torch.Tensor { return c.Reshape(f(c, x), x.Shape()[0], -1) })
			}
		}
		if observer != nil {
			unobserved := s.Child()
			defer unobserved.Close()
			s.Observe(observer(unobserved))
		}
		report, err = gpucheck.Checker{}.Compare(t.Context(), s, n)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(report.Skipped) > 0 {
		t.Errorf("skipped %q", report.Skipped)
	}
	return report
}

func TestGPUCheckFindsPlantedFaults(t *testing.T) {
	if !onSimulator(t, faultVariable+"=none", "PRETEND_ROUNDING=1") {
		return
	}
	gpu, _ := openDevices(t)
	window, stride, padding := []int64{3, 3}, []int64{1, 1}, []int64{1, 1}
	guardedPool := func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		return s.Call("avg_pool2d", x, window, stride, padding)
	}
	unguardedPool := func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		return s.Dispatch("avg_pool2d", 1, []any{x, window, stride, padding})[0]
	}
	// One channel of these hardly changes the L2 norm. The weights start as zeros, which would hide it.
	wideConvolution := func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		return s.Conv2d(x, s.Zeros(x.Dtype(), 2048, 3, 8, 8), torch.Tensor{}, ops.ConvGeometry{Stride: 8})
	}
	for _, c := range []struct {
		name, fault         string
		layers              layers
		operation, quantity string // empty: no finding
	}{
		{"no fault", "none", nil, "", ""},
		{"shifted pool", "pool", unguardedPool, "avg_pool2d", "gradient"},
		{"shifted pool that mp avoids", "pool", guardedPool, "", ""},
		{"shifted pool in any layout", "pool-any", guardedPool, "avg_pool2d", "gradient"},
		{"wrong channel", "channel", nil, "conv2d", "output"},
		{"wrong channel of many", "channel", wideConvolution, "conv2d", "output"},
		{"NaN", "nan", nil, "conv2d", "output"},
		{"large gradient", "gradient", nil, "conv2d", "gradient"},
	} {
		for _, precision := range []string{job.FP32, job.TF32, job.BF16} {
			t.Run(c.name+" in "+precision, func(t *testing.T) {
				t.Setenv(faultVariable, c.fault)
				findings := compareLayers(t, gpu, precision, c.layers).Findings
				if c.operation == "" {
					if len(findings) > 0 {
						t.Errorf("false alarm: %v", findings)
					}
					return
				}
				if len(findings) != 1 {
					t.Fatalf("got the findings %v, want one", findings)
				}
				f := findings[0]
				if f.Operation != c.operation || !strings.Contains(f.Quantity, c.quantity) {
					t.Errorf("got %q, want the %s of %s", f, c.quantity, c.operation)
				}
				if !f.IsGross {
					t.Errorf("%q is not gross", f)
				}
				if c.fault == "gradient" && math.Abs(f.Difference-0.1) > 0.01 {
					t.Errorf("got a difference of %g, want 0.1", f.Difference)
				}
			})
		}
	}
}

func TestGPUCheckAcceptsIllConditionedOperations(t *testing.T) {
	if !onSimulator(t, ifSimulated("PRETEND_ROUNDING=1")...) {
		return
	}
	gpu, _ := openDevices(t)
	ones := func(s *ops.Scope, shape ...int64) torch.Tensor { return s.Offset(s.Zeros(ops.Float32, shape...), 1) }
	newNorm := func(s *ops.Scope) ops.Norm {
		return ops.Norm{Weight: s.Leaf(ones(s, 3)), Bias: s.Leaf(s.Scale(ones(s, 3), 0.5)), Mean: s.Zeros(ops.Float32, 3), Var: ones(s, 3)}
	}
	crop := func(s *ops.Scope, x torch.Tensor, size int64) torch.Tensor {
		return s.Narrow(s.Narrow(x, 2, 0, size), 3, 0, size)
	}
	const unreviewed = "batch norm of few values" // the gradient of two is not compared
	for name, f := range map[string]layers{
		unreviewed: func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			two := s.BatchNorm(crop(s, x, 1), newNorm(s), true)
			eight := s.BatchNorm(s.Offset(crop(s, x, 2), 100), newNorm(s), true)
			return s.Add(two, eight)
		},
		"fused batch norm at the kink of ReLU": func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			opposite := s.Scale(s.BatchNorm(x, newNorm(s), true), -1)
			return s.BatchNormReLU(x, newNorm(s), opposite, true)
		},
		"attention to one key": func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			x = s.Contiguous(x)
			return s.Attention(x, s.Narrow(x, 2, 0, 1), s.Narrow(x, 2, 1, 1))
		},
		"attention to similar keys": func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			x = s.Offset(s.Scale(s.Contiguous(x), 0.1), 5)
			return s.Attention(x, x, x)
		},
		"saturated attention": func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			x = s.Contiguous(x)
			return s.Attention(s.Scale(x, 30), s.Scale(x, 30), x)
		},
		"saturated functions": func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			return s.Add(s.Call("tanh", s.Offset(x, 6)), s.Softmax(s.Scale(x, 1e6), 3))
		},
		"product that cancels": func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			signs := s.To(ops.From(s, slices.Repeat([]float32{1, -1}, 8), 16, 1), x.Dtype())
			return s.MatMul(s.Offset(x, 50), signs)
		},
		"thresholds and ties": func(s *ops.Scope, x torch.Tensor) torch.Tensor {
			isAbove := s.Call("gt.Scalar", s.Offset(s.Scale(x, 0.001), 0.1), 0.1)
			return s.MaxPool2d(s.Mul(s.Call("hardtanh", x, -0.1, 0.1), s.To(isAbove, x.Dtype())), 3, 2, 1)
		},
	} {
		reviewed := 0
		for _, precision := range []string{job.FP32, job.TF32, job.BF16, job.FP16} {
			t.Run(name+" in "+precision, func(t *testing.T) {
				report := compareLayers(t, gpu, precision, f)
				reviewed += report.Reviewed
				if len(report.Findings) > 0 {
					t.Errorf("false alarm: %v", report.Findings)
				}
			})
		}
		if reviewed == 0 && name != unreviewed && !isRealGPU() {
			t.Errorf("%s never exceeds the tolerance, so it does not test the review", name)
		}
	}
}

// withNewCache returns settings under which no earlier check is remembered, and the folder of the results.
func withNewCache(t *testing.T, settings ...string) (all []string, results string) {
	cache := t.TempDir()
	return append(settings, "XDG_CACHE_HOME="+cache), filepath.Join(cache, "mp", "gpu-checks")
}

func requireText(t *testing.T, what, text string, parts ...string) {
	t.Helper()
	text = strings.Join(strings.Fields(text), " ") // The console wraps lines.
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%s lacks %q:\n%s", what, part, text)
		}
	}
}

// The network has batch norm and dropout, so the check could change its statistics or its random numbers.
func TestGPUCheckWarnsAndChangesNoBit(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 16)
	args := append(withDropoutNet(t), "--gpus", "0", "--shards", "2", "--threads", "1")
	settings, results := withNewCache(t, faultVariable+"=drift")
	const warning = "GPU check: the network's conv2d is imprecise"

	checked, stderr := trainWithStderr(t, data, settings, args...)
	requireText(t, "the output", stderr, "warning: "+warning, "warning "+warning) // the log, and the summary
	requireText(t, "the result", strings.Join(checked.Warnings, "\n"), warning, "by 0.1 %")
	events, err := os.ReadFile(filepath.Join(checked.Directory, rundir.EventsFile))
	if err != nil {
		t.Fatal(err)
	}
	requireText(t, "the event log", string(events), warning)

	unchecked := train(t, data, settings, append(args, "--skip-gpu-check")...)
	if len(unchecked.Warnings) > 0 {
		t.Errorf("with --skip-gpu-check, got the warnings %q", unchecked.Warnings)
	}
	if got, want := checked.SHA256+checked.OptimizerSHA256, unchecked.SHA256+unchecked.OptimizerSHA256; got != want {
		t.Errorf("the weights and optimizer state are %s after the check, and %s without", got, want)
	}
	if files, _ := glob.In(results, "*"); len(files) != 1 {
		t.Errorf("got the stored results %q, want one", files)
	}
}

func TestGPUCheckIsRemembered(t *testing.T) {
	if !onSimulator(t, faultVariable+"=none") {
		return
	}
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	gpu, _ := openDevices(t)
	type change func(*gpucheck.Checker, *gpucheck.Network)
	for _, c := range []struct {
		name, model, arch, fault string
		change                   change
		wantRun                  bool
		wantWarnings             int
	}{
		{name: "first", wantRun: true},
		{name: "repeated"},
		{name: "another network", arch: "resnet20", wantRun: true},
		{name: "another GPU model", model: "T4", wantRun: true},
		{name: "another precision", change: func(_ *gpucheck.Checker, n *gpucheck.Network) { n.TF32 = true }, wantRun: true},
		{name: "another batch size", change: func(_ *gpucheck.Checker, n *gpucheck.Network) { n.Passes[0].BatchSizes = []int{3} }, wantRun: true},
		{name: "another version", change: func(c *gpucheck.Checker, _ *gpucheck.Network) { c.Version = "2" }, wantRun: true},
		{name: "a warning", fault: "drift", wantRun: true, wantWarnings: 1},
		{name: "a repeated warning", fault: "drift", wantWarnings: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("PRETEND_MODEL", c.model)
			t.Setenv(faultVariable, c.fault)
			ran := false
			checker := gpucheck.Checker{OnProgress: func() { ran = true }}
			var warnings []string
			err := gpu.Do(t.Context(), func(s *ops.Scope) error {
				m, err := model.New(s, cmp.Or(c.arch, "resnet8"), model.Options{Classes: 2})
				if err != nil {
					return err
				}
				defer m.Free()
				n := gpucheck.Network{
					Model: m, Forward: m.Forward, Channels: 3, Size: 8, Passes: []gpucheck.Pass{{DType: ops.Float32, ImageGradient: true}},
				}
				if c.change != nil {
					c.change(&checker, &n)
				}
				warnings, err = checker.Check(t.Context(), s, n)
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			if ran != c.wantRun {
				t.Errorf("the check ran: %t, want %t", ran, c.wantRun)
			}
			if len(warnings) != c.wantWarnings {
				t.Errorf("got the warnings %q, want %d", warnings, c.wantWarnings)
			}
		})
	}
}

func TestSoundCardDoesNotClearAnotherOfItsModel(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 8)
	// The simulator appends the fault to the model's name.
	settings, _ := withNewCache(t, "PRETEND_GPUS=2", faultVariable+"=none,drift", "PRETEND_MODEL=H200 (drift),H200")
	for gpu, want := range []bool{false, true} {
		got := train(t, data, settings, "--model", "resnet8", "--gpus", strconv.Itoa(gpu), "--threads", "1")
		if (len(got.Warnings) > 0) != want {
			t.Errorf("GPU %d: got the warnings %q, want some: %t", gpu, got.Warnings, want)
		}
	}
}

func TestGPUCheckStopsLocalCommands(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 8)
	options := strings.Fields("--model resnet8 --epochs 1 --image-size 16 --threads 1 --pictures=false --http none")
	net := trainOnCPU(t, data, options)
	attack := []string{"attack", data, "--checkpoint", net, "--attack", "fgsm", "--images", "2", "--threads", "1", "--json"}
	for _, c := range []struct {
		name, fault string
		args        []string
		code        int
		prints      []string
	}{
		{"training", "nan", slices.Concat([]string{"train", data, "--gpus", "0", "--runs", t.TempDir()}, options), exitcode.Failed,
			[]string{"GPU check failed", "in conv2d of", "conv1.weight", "NaN", "--skip-gpu-check"}},
		// Only the surrogate is differentiated.
		{"transfer attack", "gradient", slices.Concat(attack, []string{"--surrogate", net}), exitcode.Failed,
			[]string{"computes the surrogate wrongly", "by 10 %", "--skip-gpu-check"}},
		{"unchecked attack", "gradient", slices.Concat(attack, []string{"--skip-gpu-check"}), exitcode.Done, nil},
		{"imprecise attack", "drift", attack, exitcode.Done, []string{`"warnings":["GPU check: the network's conv2d is imprecise`}},
	} {
		t.Run(c.name, func(t *testing.T) {
			settings, _ := withNewCache(t, faultVariable+"="+c.fault)
			code, stdout, stderr := runChild(t, "mp", settings, c.args...)
			if code != c.code {
				t.Errorf("exited with %d, want %d:\n%s", code, c.code, stderr)
			}
			requireText(t, "the output", stdout+stderr, c.prints...)
		})
	}
}

// trainOnCPU returns the checkpoint of a run.
func trainOnCPU(t *testing.T, data string, options []string) string {
	t.Helper()
	code, stdout, stderr := runChild(t, "mp", nil, slices.Concat([]string{"train", data, "--cpu", "--json", "--runs", t.TempDir()}, options)...)
	var result struct{ Checkpoint string }
	if err := json.Unmarshal([]byte(stdout), &result); err != nil || code != exitcode.Done {
		t.Fatalf("mp train exited with %d, %v:\n%s", code, err, stderr)
	}
	return result.Checkpoint
}

func TestGPUCheckSetsWorkerAside(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 8)
	c := newMachineCluster(t, 1)
	wrong, _ := withNewCache(t, faultVariable+"=channel")
	c.addMachine("a", 1, data, wrong...)
	options := strings.Fields("--model resnet8 --epochs 1 --batch-size 8 --shards 2 --threads 1")
	c.submit(data, options...)
	testutil.WaitUntil(t, "the job waits and says why", func() bool {
		return strings.Contains(c.mp("jobs", "show", "job-1", "--json"), "GPU check failed")
	})

	healthy, _ := withNewCache(t)
	c.addMachine("b", 1, data, healthy...)
	run, events := c.finish("job-1")
	c.checkWeights("job-1", train(t, data, healthy, append(options, "--gpus", "0")...).SHA256)
	requireText(t, "the event log", events, "is set aside for this job", "in conv2d of")

	// Each worker gets one of the two batches at first.
	c.mp("attack", data, "--checkpoint", run, "--attack", "fgsm", "--images", "4", "--batch-size", "2", "--threads", "1")
	requireText(t, "the log of the wrong worker", c.outputOf("a"), "remote attack failed")
}

func TestFullGPUDoesNotDisableTheKernels(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 8)
	net := trainOnCPU(t, data, strings.Fields("--model resnet8 --epochs 1 --image-size 16 --threads 1 --pictures=false --http none"))
	_, _, stderr := runChild(t, "mp", []string{"PRETEND_MEMORY=0.000001"}, "evaluate", data, "--checkpoint", net, "--device", "0")
	requireText(t, "the output", stderr, "GPU 0 is full")
}
