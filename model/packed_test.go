package model_test

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model"
	"mp/ops"
)

// graphWriter writes the values of a graph for images of 8 pixels.
type graphWriter struct{ values [][]any }

const graphWidth = 16

func (w *graphWriter) op(args ...any) string {
	w.values = append(w.values, args)
	return fmt.Sprintf("%%%d", len(w.values)-1)
}

func (w *graphWriter) tensor(kind, suffix string, shape ...int) string {
	return w.op(kind, fmt.Sprintf("l%d.%s", len(w.values), suffix), shape)
}

func (w *graphWriter) param(shape ...int) string { return w.tensor("parameter", "weight", shape...) }

func (w *graphWriter) conv(x string, kernel, groups int) string {
	weight, bias := w.param(graphWidth, graphWidth/groups, kernel, kernel), w.param(graphWidth)
	return w.op("conv2d", x, weight, bias, []int{1, 1}, []int{kernel / 2, kernel / 2}, []int{1, 1}, groups)
}

func (w *graphWriter) linear(x string) string {
	return w.op("linear", x, w.param(graphWidth, graphWidth), w.param(graphWidth))
}

func (w *graphWriter) norm(x string) string {
	mean, variance := w.tensor("buffer", "running_mean", graphWidth), w.tensor("buffer", "running_var", graphWidth)
	return w.op("batch_norm", x, w.param(graphWidth), w.param(graphWidth), mean, variance, .1, .001)
}

func (w *graphWriter) shuffle(a, b string) string {
	groups := w.op("unflatten.int", w.op("cat", []string{a, b}, 1), 1, []int{2, graphWidth})
	return w.op("flatten.using_ints", w.op("transpose.int", groups, 1, 2), 1, 2)
}

// blockGraph returns a network of a stem, a block of maps [N 16 8 8], and a head.
func blockGraph(t *testing.T, block func(w *graphWriter, x string) string) *model.Graph {
	t.Helper()
	w := &graphWriter{}
	x := block(w, w.op("tanh", w.op("conv2d", w.op("input"), w.param(graphWidth, 3, 1, 1))))
	pooled := w.op("mean.dim", w.op("sin", x), []int{2, 3}, false)
	result := w.op("linear", pooled, w.op("parameter", "fc.weight", []int{4, graphWidth}), w.op("parameter", "fc.bias", []int{4}))
	text, _ := json.Marshal(map[string]any{
		"version": 1, "name": "Net", "classes": 4, "side": 8, "any_side": true, "constants": []any{}, "result": result, "values": w.values,
	})
	g, err := model.ReadGraph(string(text))
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// newRandomModel returns a model in which no tensor has a trivial value, such as a norm's mean of 0.
func newRandomModel(t *testing.T, s *ops.Scope, arch string, o model.Options) *model.Model {
	t.Helper()
	o.Classes, o.ChannelsLast = 4, true
	m, err := model.New(s, arch, o)
	if err != nil {
		panic(err)
	}
	t.Cleanup(m.Free)
	for _, flat := range []*ops.Flat{m.Params, m.Buffers, m.Fixed} {
		for _, p := range flat.Params() {
			var seed [32]byte
			copy(seed[:], fmt.Sprint(o.Seed, p.Name))
			r, values := rand.New(rand.NewChaCha8(seed)), make([]float32, ops.Numel(p.Shape))
			for i := range values {
				if values[i] = float32(r.NormFloat64() / math.Sqrt(float64(ops.Numel(p.Shape[1:])))); strings.HasSuffix(p.Name, "running_var") {
					values[i] = .5 + r.Float32()
				}
			}
			bytes, _ := binary.Append(nil, binary.LittleEndian, values)
			flat.WriteParam(s, p, bytes)
		}
	}
	return m
}

func randomImages(s *ops.Scope, n, channels, size int64) torch.Tensor {
	r, values := rand.New(rand.NewPCG(1, 2)), make([]float32, n*channels*size*size)
	for i := range values {
		values[i] = float32(r.NormFloat64())
	}
	return s.Permute(ops.From(s, values, n, size, size, channels), 0, 3, 1, 2)
}

// pass is the result of a forward and a backward pass.
type pass struct {
	values map[string][]float32 // the logits, and the gradients of the images and of all parameters
	calls  map[string]int       // by operation
}

// runPass runs a training pass, or one in evaluation mode with frozen weights.
func runPass(s *ops.Scope, m *model.Model, images torch.Tensor, train bool) pass {
	p, mode := pass{map[string][]float32{}, map[string]int{}}, model.Mode{Train: train, Keys: s.Keys(make([]uint64, images.Shape()[0]))}
	if !train {
		defer m.FreezeWeights()()
		s.NoGrad(func() { // also packs the weights
			p.values["logits without autograd"] = ops.Values[float32](s, s.Contiguous(m.Forward(s, images, mode)))
		})
	}
	costs, err := ops.Profile(func() error {
		inputs := []torch.Tensor{s.Leaf(images)}
		if train {
			inputs = append(inputs, m.Params.Leaves()...)
		}
		logits := m.Forward(s, inputs[0], mode)
		p.values["logits"] = ops.Values[float32](s, s.Contiguous(logits))
		for i, g := range s.RetainedGrad(s.Sum(s.Call("sin", logits)), false, inputs...) {
			name := map[bool]string{true: "image gradient", false: "weight gradient"}[i == 0]
			p.values[name] = append(p.values[name], ops.Values[float32](s, s.Contiguous(g))...)
		}
		return nil
	})
	s.Fail(err)
	for _, c := range costs {
		p.calls[strings.TrimSuffix(strings.TrimPrefix(c.Name, "aten::"), "_")] += c.Calls
	}
	return p
}

func relativeL2Error(got, want []float32) float64 {
	var difference, norm float64
	for i, v := range want {
		difference, norm = difference+math.Pow(float64(got[i]-v), 2), norm+math.Pow(float64(v), 2)
	}
	return math.Sqrt(difference / norm)
}

func (p pass) compare(t *testing.T, name string, want pass, tolerance float64) {
	t.Helper()
	for what, values := range want.values {
		if d := relativeL2Error(p.values[what], values); !(d <= tolerance) {
			t.Errorf("%s: relative error %.1e in the %s", name, d, what)
		}
	}
}

// compareByImage compares passes in evaluation mode. Rounding may move a ReLU across its kink, depending on the processor, which
// changes that image's gradient by about a percent. So only the median image must agree closely.
func (p pass) compareByImage(t *testing.T, name string, want pass, images int) {
	t.Helper()
	const rounding, kink = 1e-4, 5e-2
	for what, worst := range map[string]float64{"logits": rounding, "image gradient": kink} {
		size, byImage := len(want.values[what])/images, make([]float64, images)
		for i := range byImage {
			byImage[i] = relativeL2Error(p.values[what][i*size:][:size], want.values[what][i*size:][:size])
		}
		if slices.Sort(byImage); !(byImage[images/2] <= rounding && slices.Max(byImage) <= worst) {
			t.Errorf("%s: relative errors %.1e in the %s", name, byImage, what)
		}
	}
}

func withPackedScope(t *testing.T, f func(s *ops.Scope)) {
	t.Helper()
	supported := false
	withCPUScope(t, func(s *ops.Scope) error {
		if supported = s.CanUsePackedLayers(s.Zeros(ops.Float32, 1)); supported {
			f(s)
		}
		return nil
	})
	if !supported {
		t.Skip("the packed kernels need AVX2")
	}
}

func TestGraphPassesKeepValuesAndGradients(t *testing.T) {
	type writer = *graphWriter
	channelsLast := func(w writer, x string) string { return w.op("permute", x, []int{0, 2, 3, 1}) }
	channelsFirst := func(w writer, x string) string { return w.op("permute", x, []int{0, 3, 1, 2}) }
	for name, c := range map[string]struct {
		gone  string // operations that a pass with frozen weights must no longer call
		block func(w writer, x string) string
	}{
		"bottleneck": {"conv2d mp::winograd mp::fused_norm relu", func(w writer, x string) string {
			return w.op("relu", w.op("add.Tensor", w.norm(w.conv(w.op("relu", w.norm(w.conv(x, 3, 1))), 1, 1)), x))
		}},
		"two branches": {"conv2d mp::fused_norm relu", func(w writer, x string) string {
			return w.op("relu", w.op("add.Tensor", w.norm(w.conv(x, 1, 1)), w.norm(w.conv(x, 3, 4))))
		}},
		"pre-activation": {"mp::fused_norm silu", func(w writer, x string) string {
			return w.op("add.Tensor", x, w.conv(w.op("silu", w.norm(x)), 3, 1))
		}},
		"two norms": {"mp::fused_norm", func(w writer, x string) string { return w.norm(w.norm(w.conv(x, 1, 1))) }},
		"depthwise": {"conv2d hardswish hardtanh", func(w writer, x string) string {
			x = w.op("hardswish", w.norm(w.conv(x, 5, graphWidth)))
			return w.op("hardtanh", w.conv(x, 3, graphWidth), 0, 6)
		}},
		"squeeze and excitation": {"mean adaptive_avg_pool2d", func(w writer, x string) string {
			x = w.op("mul.Tensor", x, w.op("sigmoid", w.conv(w.op("mean.dim", x, []int{2, 3}, true), 1, 1)))
			return w.op("mul.Tensor", w.op("adaptive_avg_pool2d", x, []int{1, 1}), x)
		}},
		"layer scale after a convolution": {"gelu", func(w writer, x string) string {
			y := w.norm(w.conv(w.op("gelu", w.conv(x, 1, 1)), 1, 1))
			y = w.op("mul.Tensor", y, w.op("unflatten.int", w.param(graphWidth), 0, []int{1, graphWidth, 1, 1}))
			return w.op("add.Tensor", w.op("drop_path", y, .5), x)
		}},
		"layer scale after a permutation": {"gelu mp::linear", func(w writer, x string) string {
			y := channelsFirst(w, w.linear(w.op("gelu", w.linear(channelsLast(w, w.conv(x, 7, graphWidth))))))
			return w.op("add.Tensor", w.op("mul.Tensor", w.param(graphWidth, 1, 1), y), x)
		}},
		"layer scale of tokens": {"mp::linear", func(w writer, x string) string {
			x = channelsLast(w, x)
			return channelsFirst(w, w.op("add.Tensor", x, w.op("mul.Tensor", w.linear(x), w.param(graphWidth))))
		}},
		"pooling": {"max_pool2d avg_pool2d", func(w writer, x string) string {
			one, two, three := []int{1, 1}, []int{2, 2}, []int{3, 3}
			x = w.op("avg_pool2d", w.op("avg_pool2d", x, three, one, one), three, one, one, false, false)
			return w.op("avg_pool2d", w.op("max_pool2d", x, three, two, []int{0, 0}, one, true), three, two, one, true)
		}},
		"gate of a convolution": {"mean", func(w writer, x string) string {
			x = w.op("relu6", w.norm(w.conv(x, 1, 1)))
			return w.op("mul.Tensor", x, w.op("mean.dim", x, []int{2, 3}, true))
		}},
		"channel shuffles": {"unflatten", func(w writer, x string) string {
			halves := w.op("chunk", w.shuffle(w.conv(x, 1, 1), w.conv(x, 3, graphWidth)), 2, 1)
			x = w.shuffle(w.op("item", halves, 0), w.op("relu", w.norm(w.conv(w.op("item", halves, 1), 1, 1))))
			return w.op("conv2d", x, w.param(graphWidth, 2*graphWidth, 1, 1))
		}},
		// The passes must leave these alone.
		"broadcast residual": {"", func(w writer, x string) string {
			return w.op("relu", w.op("add.Tensor", w.norm(w.conv(x, 1, 1)), w.param(graphWidth, 1, 1)))
		}},
		"residual that broadcasts the layer": {"", func(w writer, x string) string {
			return w.op("add.Tensor", w.conv(w.op("mean.dim", x, []int{-1, -2}, true), 1, 1), x)
		}},
		"dilated pooling and a divisor": {"", func(w writer, x string) string {
			one, two := []int{1, 1}, []int{2, 2}
			return w.op("avg_pool2d", w.op("max_pool2d", x, two, one, one, two), two, one, one, false, true, 3)
		}},
		"gated maps that are read again": {"", func(w writer, x string) string {
			x = w.conv(x, 1, 1)
			return w.op("sub.Tensor", w.op("mul.Tensor", x, w.op("mean.dim", x, []int{2, 3}, true)), x)
		}},
		"scaled residual": {"", func(w writer, x string) string { return w.op("add.Tensor", x, w.conv(x, 1, 1), .5) }},
		"scale of the columns": {"", func(w writer, x string) string {
			return w.op("mul.Tensor", w.conv(w.op("cat", []string{x, x}, 3), 1, 1), w.param(graphWidth))
		}},
		"norm of the rows": {"", func(w writer, x string) string {
			return w.norm(w.linear(w.op("cat", []string{x, x}, 3)))
		}},
		"shared output": {"", func(w writer, x string) string {
			y := w.conv(x, 1, 1)
			return w.op("add.Tensor", w.op("relu", w.norm(y)), w.op("add.Tensor", y, y))
		}},
		"other activations": {"", func(w writer, x string) string {
			return w.op("hardtanh", w.conv(w.op("gelu", w.conv(x, 1, 1), "tanh"), 1, 1), -1, 6)
		}},
		"large depthwise kernel": {"", func(w writer, x string) string { return w.op("silu", w.norm(w.conv(x, 9, graphWidth))) }},
	} {
		g := blockGraph(t, c.block)
		exceptHead := func(layer string) bool { return layer != "fc" }
		withPackedScope(t, func(s *ops.Scope) {
			x := randomImages(s, 3, 3, 8)
			for variant, o := range map[string]model.Options{"trained": {}, "frozen statistics": {FrozenStats: true}, "frozen layers": {Frozen: exceptHead}} {
				o.Graph, o.Kernels.LibtorchLayers = g, true
				plain := newRandomModel(t, s, "Net", o)
				o.Kernels.PackedLayers = true
				packed := newRandomModel(t, s, "Net", o)
				for _, train := range []bool{false, true, false} { // training moves the statistics
					got := runPass(s, packed, x, train)
					got.compare(t, fmt.Sprintf("%s, %s, training %t", name, variant, train), runPass(s, plain, x, train), 2e-5)
					for op := range strings.FieldsSeq(c.gone) {
						if isFrozen := !train || o.Frozen != nil; isFrozen && got.calls[op] > 0 {
							t.Errorf("%s, %s: %s is not fused", name, variant, op)
						}
					}
					if got.calls["mp::packed_layer"] == 0 {
						t.Errorf("%s, %s: no packed layer ran", name, variant)
					}
				}
			}
		})
	}
}

// A run must keep its rounding, so only prediction and attacks get these kernels.
func TestKernelsThatRoundDifferentlyNeedFreeRounding(t *testing.T) {
	for kernel, block := range map[string]func(w *graphWriter, x string) string{
		"mp::packed_depthwise": func(w *graphWriter, x string) string { return w.op("relu", w.norm(w.conv(x, 3, 2))) },
		"mp::interleave_channels": func(w *graphWriter, x string) string {
			return w.op("narrow", w.shuffle(w.conv(x, 1, 1), w.conv(x, 1, 1)), 1, 3, graphWidth)
		},
	} {
		t.Run(kernel, func(t *testing.T) {
			g := blockGraph(t, block)
			withPackedScope(t, func(s *ops.Scope) {
				run := func(k ops.Kernels) pass {
					return runPass(s, newRandomModel(t, s, "Net", model.Options{Graph: g, Kernels: k}), randomImages(s, 3, 3, 8), false)
				}
				for _, isFree := range []bool{false, true} {
					got := run(ops.Kernels{PackedLayers: true, FreeRounding: isFree})
					got.compare(t, fmt.Sprint("free rounding ", isFree), run(ops.Kernels{LibtorchLayers: true}), 2e-5)
					if (got.calls[kernel] > 0) != isFree {
						t.Errorf("free rounding %t: got %d calls", isFree, got.calls[kernel])
					}
				}
			})
		})
	}
}

// The tolerance allows for ReLUs that rounding moves across their kink.
func TestPackedNetworksMatchPlainOnes(t *testing.T) {
	files, _ := filepath.Glob(filepath.Join("testdata", "networks", "*.json"))
	withPackedScope(t, func(s *ops.Scope) {
		for _, file := range files {
			e := readExported(t, strings.TrimSuffix(file, ".json"))
			for _, train := range []bool{false, true} {
				var passes []pass
				for _, kernels := range []ops.Kernels{{}, {PackedLayers: true}, {PackedLayers: true, FreeRounding: true}} {
					m, err := e.newModel(s, model.Options{ChannelsLast: true, Kernels: kernels})
					if err != nil {
						s.Fail(err)
						return
					}
					passes = append(passes, runPass(s, m, randomImages(s, 4, m.Channels(), e.Size), train))
					m.Free()
				}
				passes[1].compare(t, fmt.Sprintf("%s, training %t", file, train), passes[0], 1e-3)
				passes[2].compare(t, fmt.Sprintf("%s with free rounding, training %t", file, train), passes[0], 1e-3)
			}
		}
		for _, arch := range []string{"scenenet", "smallnet", "resnet20", "dm-wrn-10-1-silu"} {
			plain, packed := newRandomModel(t, s, arch, model.Options{}), newRandomModel(t, s, arch, model.Options{Kernels: ops.Kernels{PackedLayers: true}})
			for _, size := range []int64{32, 20} {
				const images = 7
				x := randomImages(s, images, 3, size)
				got := runPass(s, packed, x, false)
				got.compareByImage(t, arch, runPass(s, plain, x, false), images)
				if got.calls["conv2d"]+got.calls["mp::winograd"]+got.calls["mp::fused_norm"] > 0 {
					t.Errorf("%s: some layers are not packed: %v", arch, got.calls)
				}
			}
		}
	})
}

func TestPackedWeightsAreNeverStale(t *testing.T) {
	g := blockGraph(t, func(w *graphWriter, x string) string { return w.norm(w.conv(x, 3, 1)) })
	withPackedScope(t, func(s *ops.Scope) {
		x := randomImages(s, 2, 3, 8)
		o := model.Options{Graph: g, Kernels: ops.Kernels{PackedLayers: true}, Frozen: func(layer string) bool { return layer != "fc" }}
		for _, frozen := range []bool{false, true} {
			o.Seed = 1
			m := newRandomModel(t, s, "Net", o)
			o.Seed = 2
			other := newRandomModel(t, s, "Net", o)
			if frozen {
				m.FreezeWeights()
				other.FreezeWeights()
			}
			logits := func(m *model.Model) []float32 { return ops.Values[float32](s, m.Forward(s, x, model.Mode{})) }
			before := logits(m)
			arrays := stateDict(t, other)
			for _, p := range other.Fixed.Params() {
				data, _ := other.Fixed.ReadParam(p)
				arrays[p.Name] = model.Array{Shape: p.Shape, Data: data}
			}
			if _, err := m.Load(s, arrays, model.Exact); err != nil {
				s.Fail(err)
			}
			if after := logits(m); slices.Equal(after, before) || !slices.Equal(after, logits(other)) {
				t.Errorf("frozen %t: logits %v after loading, want %v", frozen, after, logits(other))
			}
		}
		// An optimizer writes to the buffer directly.
		m := newRandomModel(t, s, "Net", model.Options{Graph: g, Kernels: ops.Kernels{PackedLayers: true}})
		plain := newRandomModel(t, s, "Net", model.Options{Graph: g})
		runPass(s, m, x, false)
		for _, m := range []*model.Model{m, plain} {
			s.CopyInto(m.Params.Buffer(), s.Scale(m.Params.Buffer(), .5))
		}
		runPass(s, m, x, false).compare(t, "after an update", runPass(s, plain, x, false), 2e-5)
	})
}

// A worker that joins late has seen no earlier weights, and must validate as the others do.
func TestSplittingDependsOnlyOnTheCurrentWeights(t *testing.T) {
	g := blockGraph(t, func(w *graphWriter, x string) string {
		return w.op("sub.Tensor", w.conv(x, 1, 1), w.op("mean.dim", x, []int{0}, true))
	})
	withPackedScope(t, func(s *ops.Scope) {
		m := newRandomModel(t, s, "Net", model.Options{Graph: g, Kernels: ops.Kernels{PackedLayers: true}})
		x, weights := randomImages(s, int64(3*s.Device().Threads()+1), 3, 256), s.Scale(m.Params.Buffer(), 1)
		for _, factor := range []float64{0, 1} { // with zero weights, the logits do not depend on the batch
			s.CopyInto(m.Params.Buffer(), s.Scale(weights, factor))
			if isSplit := runPass(s, m, x, false).calls["chunk"] > 0; isSplit != (factor == 0) {
				t.Errorf("weights times %g: split %t", factor, isSplit)
			}
		}
	})
}

func TestLargeBatchesAreSplitOnlyIfTheImagesAreIndependent(t *testing.T) {
	independent := func(w *graphWriter, x string) string { return w.conv(x, 1, 1) }
	coupled := func(w *graphWriter, x string) string {
		return w.op("sub.Tensor", w.conv(x, 1, 1), w.op("mean.dim", x, []int{0}, true))
	}
	for wantSplit, block := range map[bool]func(*graphWriter, string) string{true: independent, false: coupled} {
		g := blockGraph(t, block)
		withPackedScope(t, func(s *ops.Scope) {
			x := randomImages(s, int64(3*s.Device().Threads()+1), 3, 256)
			got := runPass(s, newRandomModel(t, s, "Net", model.Options{Graph: g, Kernels: ops.Kernels{PackedLayers: true}}), x, false)
			got.compare(t, fmt.Sprint("split ", wantSplit), runPass(s, newRandomModel(t, s, "Net", model.Options{Graph: g}), x, false), 1e-4)
			if isSplit := got.calls["chunk"] > 0; isSplit != wantSplit {
				t.Errorf("split %t, want %t", isSplit, wantSplit)
			}
		})
	}
}
