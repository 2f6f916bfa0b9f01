package devicecheck

import (
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model"
	"mp/ops"
	"mp/test/testenv"
)

func TestEveryGraphOperationHasACase(t *testing.T) {
	cases := listCases()
	for _, name := range model.Operations() {
		if len(cases[name]) == 0 {
			t.Errorf("%s has no case in graphcases.go", name)
		}
	}
}

// Attacks, explanations and optimizers call some operations by name.
func TestEveryOperationCalledByNameHasACase(t *testing.T) {
	onlyAllocate := strings.Fields("clone zero_ zeros_like fill_.Scalar _amp_update_scale_") // the last is part of the update's checks
	variant := strings.NewReplacer("_.", ".", "_out", "")                                    // in place, or with a given output
	call := regexp.MustCompile(`\.Call(?:All)?\("([\w.]+)"`)
	cases := listCases()
	found := 0
	for _, folder := range []string{"attack", "model/explain", "model/optim"} {
		err := filepath.WalkDir(filepath.Join("../../..", folder), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			for _, match := range call.FindAllStringSubmatch(string(text), -1) {
				found++
				if name := match[1]; len(cases[variant.Replace(name)]) == 0 && !slices.Contains(onlyAllocate, name) {
					t.Errorf("%s calls %s, which has no case in attackCases", path, name)
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if found == 0 {
		t.Error("found no calls")
	}
}

func TestEveryScopeMethodHasACase(t *testing.T) {
	// These only forward their arguments to an operation.
	forwarded := map[string]string{
		"Div": "div.Tensor", "Scale": "mul.Scalar", "Offset": "add.Scalar", "Log": "log", "Sqrt": "sqrt", "Tanh": "tanh", "Atanh": "atanh",
		"Abs": "abs", "Sign": "sign", "Round": "round", "GELU": "gelu", "Clamp": "clamp", "Minimum": "minimum", "Reshape": "reshape",
		"Permute": "permute", "Narrow": "narrow", "Flip": "flip", "Pad": "constant_pad_nd", "SumKeep": "sum.dim_IntList", "Largest": "amax",
		"Rows": "index_select", "Pick": "gather", "GlobalAvgPool": "mean.dim", "Softmax": "softmax.int",
		"Interpolate": "upsample_bilinear2d", "Call": "softplus", "CallAll": "max.dim",
	}
	// Methods that manage memory and scopes, or that the other groups and the gradient checks cover.
	covered := strings.Fields("Adopt Child Close Device Drop Err Fail FreeConstants FreeResident Resident Item Leaf Like NoGrad " +
		"KeyNoise FreshKeys WithDoubleBackward AllowThirdDerivatives RetainedGrad Record Release Run Share FreeExcept To ToDevice Wrap Zeros " +
		"Grad GradInto GradIntoWithInput Pullback Jacobian Gather Update StartExponents StartQuantize WriteMetrics FixedSum ReadAsync " +
		"Records CopyPinned StartCopyBack AwaitCopyBack StartClock TF32 LibtorchConv2d " +
		"CopyToDevice Keys GatherOnDevice GatherResident Replay Capture ViewAs Fork Try " +
		"CaptureWith WithTunedGPULayers UsesTunedGPULayers SetWeightCache WeightCache " +
		"Observe Dispatch LayoutOf WithLayout FreeCachedMemory ReturnsValues")
	// These run only on a CPU.
	covered = append(covered, "CanUsePackedLayers", "PackLayer", "ApplyPacked", "SpatialMean", "ChannelGate", "PackedPool", "PackedBatchNorm",
		"InterleaveChannels", "ApplyPipeline", "ConcatenatePacked")
	// These support only the dtypes of a folded attack. A job's GPU check runs them, and compares each folded kernel with the CPU.
	covered = append(covered, "FoldedSegment", "NormalizeGradient")
	for _, c := range scopeCases() {
		covered = append(covered, strings.Fields(c.operation)...)
	}

	cases := listCases()
	methods := reflect.TypeFor[*ops.Scope]()
	for method := range methods.Methods() {
		if name := method.Name; !slices.Contains(covered, name) && len(cases[forwarded[name]]) == 0 {
			t.Errorf("ops.Scope.%s has no case in scopecases.go", name)
		}
	}
}

// A trial whose reference fails is skipped, which must remain the exception.
func TestMostProblemsHaveAReference(t *testing.T) {
	host := newCPUSuite(t).Host
	for operation, cases := range listCases() {
		var all, undefined []problem
		for _, c := range cases {
			references := &referenceCache{operationCase: c, host: host, known: map[problem]*results{}}
			for _, q := range listProblems(c) {
				want, _, err := references.find(t.Context(), q)
				if err != nil {
					t.Fatal(err)
				}
				all = append(all, q)
				if want == nil {
					undefined = append(undefined, q)
				}
			}
		}
		if 2*len(undefined) > len(all) {
			t.Errorf("%s is undefined for %+v, of %d problems", operation, undefined, len(all))
		}
	}
}

// Each fault exists in only one kind of trial.
func TestConformanceFindsFaults(t *testing.T) {
	isChannelsLast := func(x torch.Tensor) bool {
		info, _ := ops.Describe(x)
		return info.ChannelsLast
	}
	scaleGradient := func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		return s.Call("mp::with_gradient", s.Call("detach", x), x, s.Offset(s.Zeros(x.Dtype(), 1), 1.1))
	}
	shiftOutput := func(s *ops.Scope, x torch.Tensor) torch.Tensor { return s.Call("roll", x, list(1), list(1)) }
	for _, c := range []struct {
		name, group, trial string
		occurs             func(x torch.Tensor) bool
		fault              func(s *ops.Scope, x torch.Tensor) torch.Tensor
	}{
		{"layout", "gradients, float32", "channels-last input", isChannelsLast, scaleGradient},
		{"precision", "gradients, bfloat16", "input", func(x torch.Tensor) bool { return x.Dtype() == ops.BFloat16 }, scaleGradient},
		{"size of one", "operations, float32", "W=1", func(x torch.Tensor) bool { return x.Shape()[3] == 1 && x.Dtype() == ops.Float32 }, shiftOutput},
		{"inference", "operations, float32", "no gradient", func(x torch.Tensor) bool {
			info, _ := ops.Describe(x)
			return !info.RequiresGrad
		}, shiftOutput},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := &methodList{}
			l.add("faulty", func(s *ops.Scope, x tensors) torch.Tensor {
				if c.occurs(x[0]) {
					return c.fault(s, x[0])
				}
				return s.Scale(x[0], 1)
			}, signed("N C 2 W"))
			suite := newCPUSuite(t)
			if err := suite.checkCases(t.Context(), map[string][]operationCase{"faulty": l.cases}, planTrials); err != nil {
				t.Fatal(err)
			}

			row := suite.rows[slices.IndexFunc(suite.rows, func(r Row) bool { return r.Group == c.group })]
			if row.Passed() {
				t.Errorf("%+v passed", row)
			}
			if !strings.Contains(row.Name, c.trial) {
				t.Errorf("the row is named %q, want %q in it", row.Name, c.trial)
			}
		})
	}
}

func TestPartsCheckEachOperationOnce(t *testing.T) {
	all := listCases()
	cases := map[string][]operationCase{"abs": all["abs"], "neg": all["neg"], "sin": all["sin"]}
	for part, want := range map[Part][]string{
		{}:                   {"abs", "neg", "sin"},
		{Index: 0, Count: 2}: {"abs", "sin"},
		{Index: 1, Count: 2}: {"neg"},
	} {
		c := newCPUSuite(t)
		c.Part = part
		if err := c.checkCases(t.Context(), cases, planTrials); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, row := range c.rows {
			got = append(got, row.Name)
		}
		if got = slices.Compact(got); !slices.Equal(got, want) {
			t.Errorf("%+v has checked %q, want %q", part, got, want)
		}
	}
}

func TestLayoutsHaveTheirStrides(t *testing.T) {
	for l, want := range map[layout][]int64{
		contiguous:   {60, 20, 5, 1},
		channelsLast: {60, 1, 15, 3},
		transposed:   {60, 20, 1, 4},
		headsInside:  {60, 5, 15, 1},
		sliced:       {320, 1, 80, 16},
		strided:      {120, 40, 10, 2},
	} {
		if got := l.arrange([]int64{2, 3, 4, 5}, nil).strides; !slices.Equal(got, want) {
			t.Errorf("%s: got strides %v, want %v", l, got, want)
		}
	}
}

func TestCompareResults(t *testing.T) {
	vector := func(values ...float64) []result { return []result{{shape: list(int64(len(values))), values: values}} }
	index := func(value float64) []result { return []result{{values: []float64{value}, isExact: true}} }
	for _, c := range []struct {
		name               string
		got, want, typical []result
		difference         float64
	}{
		{"one element", vector(4, 2), vector(4, 1), nil, .25},
		{"a result that cancels", vector(.5), vector(0), vector(8), .0625},
		{"an index", index(1001), index(1000), nil, 1},
		{"a missing gradient", []result{{}}, vector(1), nil, 1},
		{"an unexpected NaN", vector(math.NaN()), vector(1), nil, math.Inf(1)},
		{"an expected NaN", vector(math.NaN(), math.Inf(1)), vector(math.NaN(), math.Inf(1)), nil, 0},
	} {
		if got := compareResults(c.got, c.want, c.typical); got != c.difference {
			t.Errorf("%s: got %g, want %g", c.name, got, c.difference)
		}
	}
}

// planEveryCombination is planTrials with the product of the precisions, the problems and the layouts.
func planEveryCombination(c operationCase, precisions []precision) (all []trial) {
	if c.isLarge {
		return planTrials(c, precisions)
	}
	for _, p := range precisions {
		for _, q := range append(listProblems(c), problem{}, problem{isSecondOrder: true}) {
			layouts := []layout{contiguous, channelsLast, reshaped}
			if q == (problem{}) {
				layouts = []layout{contiguous, channelsLast, transposed, headsInside, sliced, strided}
			}
			if q.isSecondOrder && ops.SizeOf(p.dtype) < 4 {
				continue
			}
			for _, input := range layouts {
				for _, gradient := range layouts {
					all = append(all, trial{problem: q, precision: p, first: input, others: input, gradient: gradient})
				}
			}
		}
	}
	return all
}

func TestEveryCombinationConformsOnCPU(t *testing.T) {
	testenv.Long(t)
	c := newCPUSuite(t)
	if err := c.checkCases(t.Context(), listCases(), planEveryCombination); err != nil {
		t.Fatal(err)
	}
	reportFailures(t, c.rows)
}
