package pretendgpu

import (
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/arithmetic"
	"mp/model"
	"mp/ops"
)

// onLoggingSimulator is onSimulator with a log for recordEvents.
func onLoggingSimulator(t *testing.T, settings ...string) bool {
	t.Helper()
	return onSimulator(t, append(settings, logSettings(t)...)...)
}

func logSettings(t *testing.T) []string {
	return []string{"PRETEND_LOG_BYTES=1", "PRETEND_LOG=" + filepath.Join(t.TempDir(), "log")}
}

// recordEvents returns the events that f causes in this process. A real GPU has none.
func recordEvents(t *testing.T, f func()) []Event {
	t.Helper()
	if isRealGPU() {
		f()
		return nil
	}
	log := os.Getenv("PRETEND_LOG")
	if err := os.Truncate(log, 0); err != nil {
		t.Fatal(err)
	}
	f()
	return readEvents(t, log)
}

// sumEvents adds up the events of kind bytes or blocks whose names start with prefix.
func sumEvents(events []Event, kind, prefix string) (sum int) {
	for _, e := range events {
		var n int
		var name string
		if _, err := fmt.Sscan(e.Detail, &n, &name); err == nil && e.Kind == kind && strings.HasPrefix(name, prefix) {
			sum += n
		}
	}
	return sum
}

// countEvents counts the events of a kind whose details contain text.
func countEvents(events []Event, kind, text string) (n int) {
	for _, e := range events {
		if e.Kind == kind && strings.Contains(e.Detail, text) {
			n++
		}
	}
	return n
}

// The shapes are scenenet's, for 16 images of 128 pixels. In the last two, every thread has a single row.
func TestSmallShardsFillTheGPU(t *testing.T) {
	if !onLoggingSimulator(t, "PRETEND_IDLE=1") {
		return
	}
	gpu, _ := openDevices(t)
	for _, c := range []struct {
		channels, size    int64
		sums, elementwise int // blocks
	}{{32, 64, 256, 512}, {64, 32, 256, 512}, {128, 16, 256, 256}, {256, 8, 128, 128}, {384, 4, 48, 48}} {
		events := recordEvents(t, func() {
			runOn(t, gpu, func(s *ops.Scope) {
				x, n := s.Leaf(s.ChannelsLast(s.Zeros(ops.BFloat16, 16, c.channels, c.size, c.size))), newNorm(s, ops.Float32, c.channels)
				s.Grad(s.Sum(s.WithTunedGPULayers(func(s *ops.Scope) torch.Tensor { return s.BatchNorm(x, n, true) })), x)
			})
		})
		for kernel, want := range map[string]int{"norm_moments": c.sums, "norm_gradient_sums": c.sums, "norm_output": c.elementwise, "norm_input_gradient": c.elementwise} {
			if got := sumEvents(events, "blocks", kernel); got < want {
				t.Errorf("%+v: %s has %d blocks, want at least %d", c, kernel, got, want)
			}
		}
	}
}

// Only mp's kernels round here, so the checksum is the same on every processor.
func TestFusedNormRoundsAsItsRevision(t *testing.T) {
	if !onSimulator(t) {
		return
	}
	gpu, _ := openDevices(t)
	results := computeOn(t, gpu, func(s *ops.Scope) (all []torch.Tensor) {
		for _, dtype := range []ops.DType{ops.Float32, ops.BFloat16} {
			for _, shape := range [][4]int64{{3, 24, 19, 19}, {2, 67, 5, 7}, {1, 136, 5, 5}} {
				x, n := s.Leaf(s.To(randomImages(s, 1, shape, nil), dtype)), newNorm(s, ops.Float32, shape[1])
				y := s.BatchNormReLU(s.BatchNormReLU(x, n, torch.Tensor{}, true), n, x, true)
				loss := s.Sum(s.Mul(y, s.To(randomImages(s, 2, shape, nil), dtype)))
				all = append(append(all, y, n.Mean, n.Var), s.Grad(loss, x, n.Weight, n.Bias)...)
			}
		}
		return all
	})
	byRevision := map[int]uint32{1: 0x83ef9421}
	if got, want := crc32.ChecksumIEEE(ops.BytesOf(slices.Concat(results...))), byRevision[arithmetic.Revision]; got != want {
		t.Errorf("the checksum is %#x, want %#x: another rounding needs a new arithmetic.Revision", got, want)
	}
}

// readBlockGraph returns a network around a block, whose values start at %10. X and Y are maps [N 16 H W], and V and G are
// parameters [16] and [16 1 1].
func readBlockGraph(t *testing.T, block string) *model.Graph {
	t.Helper()
	block = strings.NewReplacer("X", `"%8"`, "Y", `"%9"`, "V", `"%1"`, "G", `"%2"`).Replace(block)
	last := 9 + strings.Count(block, `["`)
	g, err := model.ReadGraph(`{"version":1,"name":"Net","classes":16,"side":16,"any_side":true,"constants":[],"values":[
["parameter","w",[16,3,1,1]],["parameter","v",[16]],["parameter","g",[16,1,1]],["parameter","b",[16]],["buffer","n.running_mean",[16]],
["buffer","n.running_var",[16]],["parameter","mask",[256,256]],["input"],["conv2d","%7","%0"],["sin","%8"],` + block +
		fmt.Sprintf(`,["sin","%%%d"],["mean.dim","%%%d",[2,3]]],"result":"%%%d"}`, last, last+1, last+2))
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// newBlockModel returns a model of readBlockGraph with random weights.
func newBlockModel(t *testing.T, d *ops.Device, o model.Options) (m *model.Model) {
	t.Helper()
	o.Classes, o.ChannelsLast = 16, true
	runOn(t, d, func(s *ops.Scope) {
		var err error
		m, err = model.New(s, "net.safetensors", o)
		if s.Fail(err); err == nil {
			randomize(s, m, 3)
		}
	})
	t.Cleanup(m.Free)
	return m
}

func randomize(s *ops.Scope, m *model.Model, seed uint64) {
	m.Params.CopyFrom(s, s.Reshape(randomImages(s, seed, [4]int64{m.Params.Len(), 1, 1, 1}, nil), -1))
}

// runPasses returns the sum of the logits of several passes, and its gradients.
func runPasses(s *ops.Scope, m *model.Model, dtype ops.DType, training ...bool) (results [][]float32) {
	x, sum := s.Leaf(s.To(randomImages(s, 1, [4]int64{4, 3, 16, 16}, nil), dtype)), s.Zeros(dtype, 1)
	for i, train := range training {
		sum = s.Add(sum, m.Forward(s, s.Scale(x, float64(i+1)), model.Mode{Train: train, Keys: s.Keys([]uint64{1, 2, 3, 4})}))
	}
	for _, result := range append(s.RetainedGrad(s.Sum(sum), false, append(m.Params.Leaves(), x)...), sum) {
		results = append(results, ops.Values[float32](s, result))
	}
	return results
}

const normSiLUBlock = `["batch_norm",X,V,"%3","%4","%5",0.1,0.001],["silu","%10"]`

// The reference is libtorch on the CPU, in float64.
func TestTunedLayersMatchCPUAndMoveLess(t *testing.T) {
	if !onSimulator(t, ifSimulated(logSettings(t)...)...) {
		return
	}
	gpu, host := openDevices(t)
	const mapBytes = 4 * 16 * 16 * 16 * 4
	const tokens, maps = `["permute",X,[0,2,3,1]],["reshape","%10",[-1,1,256,16]],`, `,["permute","%12",[0,3,1,2]]`
	for _, c := range []struct {
		name, block string
		saved       float64 // reads and writes of a map, at least; a layer scale saves 5, less 2 for the layout of the head's gradient
	}{
		{"SiLU", normSiLUBlock, 2.5},
		{"SiLU of a shared norm", normSiLUBlock + `,["add.Tensor","%10","%11"]`, -3.5}, // libtorch's norm counts as one pass, but mp's as several
		{"timm's ConvNeXt", `["reshape",V,[1,-1,1,1]],["mul.Tensor",Y,"%10"],["add.Tensor","%11",X]`, 2.5},
		{"torchvision's ConvNeXt", `["mul.Tensor",G,Y],["drop_path","%10",0.5],["add.Tensor","%11",X],["relu","%12"]`, 2.5},
		{"transformers' ConvNeXt", `["permute",Y,[0,2,3,1]],["mul.Tensor",V,"%10"],["permute","%11",[0,3,1,2]],["add.Tensor",X,"%12"]`, 2.5},
		{"scaled tokens", `["permute",Y,[0,2,3,1]],["mul.Tensor","%10",V],["add.Tensor","%10","%11"]` + maps, 2.5},
		{"two scaled operands", `["mul.Tensor",G,Y],["mul.Tensor",G,X],["add.Tensor","%11","%10"]`, 2.5},
		{"scaled columns", `["mul.Tensor",Y,V],["add.Tensor","%10",X]`, -.5},
		{"a scale that broadcasts", `["mean.dim",Y,[1],true],["mul.Tensor","%10",G],["add.Tensor","%11",X]`, 0},
		{"attention", tokens + `["scaled_dot_product_attention","%11","%11","%11"]` + maps, 150},
		{"attention with a bias", tokens + `["scaled_dot_product_attention","%11","%11","%11","%6",0.0,false,0.3]` + maps, 150},
	} {
		t.Run(c.name, func(t *testing.T) {
			compute := func(d *ops.Device, o model.Options, dtype ops.DType) (results [][]float32, bytes int) {
				o.Graph = readBlockGraph(t, c.block)
				m := newBlockModel(t, d, o)
				events := recordEvents(t, func() { runOn(t, d, func(s *ops.Scope) { results = runPasses(s, m, dtype, true) }) })
				return results, sumEvents(events, "bytes", "")
			}
			want, _ := compute(host, model.Options{DType: ops.Float64}, ops.Float64)
			_, before := compute(gpu, model.Options{}, ops.Float32)
			for dtype, tolerance := range map[ops.DType]float64{ops.Float32: 1e-4, ops.Float16: .5} { // Rounding flips ReLUs.
				got, after := compute(gpu, model.Options{Kernels: ops.Kernels{TunedGPULayers: true}}, dtype)
				for i := range want {
					if !agrees(got[i], want[i], tolerance) {
						t.Errorf("dtype %d: result %d has a relative error of %.1e", dtype, i, maxRelativeError(got[i], want[i]))
					}
				}
				if dtype != ops.Float32 || isRealGPU() {
					continue
				}
				saved := float64(before-after) / mapBytes
				t.Logf("%d bytes instead of %d: %.1f maps less", after, before, saved)
				if saved < c.saved {
					t.Errorf("want %.1f maps less", c.saved)
				}
			}
		})
	}
}

func TestWeightCacheKeepsTheBits(t *testing.T) {
	if !onLoggingSimulator(t) {
		return
	}
	gpu, _ := openDevices(t)
	// compute runs the passes for two sets of weights.
	compute := func(t *testing.T, prepare func(*ops.Scope, *model.Model), training ...bool) (results [][]float32, casts, constants int) {
		m := newBlockModel(t, gpu, model.Options{Graph: readBlockGraph(t, normSiLUBlock), Kernels: ops.Kernels{TunedGPULayers: true}})
		events := recordEvents(t, func() {
			for seed := range uint64(2) {
				runOn(t, gpu, func(s *ops.Scope) {
					randomize(s, m, seed)
					prepare(s, m)
					defer s.WeightCache().Free()
					results = append(results, runPasses(s, m, ops.BFloat16, training...)...)
				})
			}
		})
		return results, countEvents(events, "bytes", "aten::copy_"), countEvents(events, "kernel", "norm_constants")
	}
	for name, c := range map[string]struct {
		prepare   func(*ops.Scope, *model.Model)
		training  []bool
		constants int
	}{
		"a step":         {func(s *ops.Scope, m *model.Model) { s.SetWeightCache(m.NewWeightCache(gpu)) }, []bool{false, false, true, true}, 2 * 3},
		"frozen weights": {func(_ *ops.Scope, m *model.Model) { m.FreezeWeights() }, make([]bool, 4), 2},
	} {
		t.Run(name, func(t *testing.T) {
			want, before, _ := compute(t, func(*ops.Scope, *model.Model) {}, c.training...)
			got, after, constants := compute(t, c.prepare, c.training...)
			if !reflect.DeepEqual(got, want) {
				t.Error("the cache changes the results")
			}
			if want := before - 2*3; after != want {
				t.Errorf("%d casts, want %d", after, want)
			}
			if constants != c.constants {
				t.Errorf("the constants are computed %d times, want %d", constants, c.constants)
			}
		})
	}
}
