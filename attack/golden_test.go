package attack_test

import (
	"context"
	"encoding/binary"
	"math"
	"os"
	"path/filepath"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/model"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/test/shared"
	"mp/test/testenv"
)

// Normalisation of the reference implementation.
var (
	mean = []float64{.485, .456, .406}
	std  = []float64{.229, .224, .225}
)

// withCPU runs f on a fresh CPU device.
func withCPU(t *testing.T, f func(s *ops.Scope) error) {
	t.Helper()
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if err := d.Do(context.Background(), f); err != nil {
		t.Fatal(err)
	}
}

// loadSimpleNet loads the reference implementation's published checkpoint in float64.
func loadSimpleNet(t *testing.T, s *ops.Scope, dir string) *model.Model {
	t.Helper()
	state, err := checkpoint.Read(filepath.Join(dir, "checkpoints", "simplenet_44.02.pth.tar"))
	if err != nil {
		t.Fatal(err)
	}
	m, err := model.New(s, "simplenet", model.Options{Classes: 100, DType: ops.Float64, ChannelsLast: true, SkipInit: true})
	if err != nil {
		t.Fatal(err)
	}
	arrays := map[string]model.Array{}
	for _, x := range state.Model {
		arrays[x.Name] = model.Array{Shape: x.Shape, Data: x.Data}
	}
	if _, err := m.Load(s, arrays, model.Exact); err != nil {
		t.Fatal(err)
	}
	return m
}

func netOf(m *model.Model) *attack.Net {
	forward := func(s *ops.Scope, z torch.Tensor) torch.Tensor { return m.Forward(s, z, model.Mode{}) }
	return &attack.Net{Mean: mean, Std: std, Forward: forward}
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// readNHWC reads the given 128 x 128 images from a float32 NHWC file and returns them in NCHW
// order.
func readNHWC(t *testing.T, path string, indices []int) []float64 {
	t.Helper()
	b := readFile(t, path)
	out := make([]float64, len(indices)*3*128*128)
	for i, image := range indices {
		for p := range 128 * 128 {
			for c := range 3 {
				v := math.Float32frombits(binary.LittleEndian.Uint32(b[4*((image*128*128+p)*3+c):]))
				out[(i*3+c)*128*128+p] = float64(v)
			}
		}
	}
	return out
}

// goldenImages returns the given golden images in [0, 1], channels last.
func goldenImages(t *testing.T, s *ops.Scope, dir string, indices []int) torch.Tensor {
	t.Helper()
	raw := readFile(t, filepath.Join(dir, "golden", "val100_rgb_u8_NHWC_100x128x128x3.bin"))
	v := make([]float64, len(indices)*3*128*128)
	for i, image := range indices {
		for p := range 128 * 128 {
			for c := range 3 {
				v[(i*3+c)*128*128+p] = float64(raw[(image*128*128+p)*3+c]) / 255
			}
		}
	}
	return s.ChannelsLast(ops.From(s, v, int64(len(indices)), 3, 128, 128))
}

// imagesWithoutTies returns those of the first n golden images whose gradients do not depend on
// ties in max-pooling.
func imagesWithoutTies(n int) []int {
	var out []int
	for i := range n {
		if !shared.HasMaxPoolTies(i) {
			out = append(out, i)
		}
	}
	return out
}

// mismatchFractions returns, for each of n images, the fraction of values that differ by more than
// tolerance.
func mismatchFractions(got, want []float64, n int, tolerance float64) []float64 {
	out, size := make([]float64, n), len(got)/n
	for i := range got {
		if !(math.Abs(got[i]-want[i]) <= tolerance) {
			out[i/size] += 1 / float64(size)
		}
	}
	return out
}

func TestCourseMatchesReference(t *testing.T) {
	courseImages := 5
	if testenv.IsLong() {
		courseImages = 10
	}
	dir := shared.Dir(t)
	withCPU(t, func(s *ops.Scope) error {
		m := loadSimpleNet(t, s, dir)
		defer m.Free()
		net := netOf(m)
		for _, c := range []struct {
			file   string
			fixed  bool
			images int
		}{
			{"val10_pgd_course_10steps_a.01_eps.1_none_NHWC.f32", false, courseImages},
			{"val10_pgd_course_fixedtarget_10steps_a.01_eps.1_none_NHWC.f32", true, courseImages - 1},
		} {
			indices := imagesWithoutTies(c.images)
			x := goldenImages(t, s, dir, indices)
			o, err := attack.Defaults("course")
			if err != nil {
				return err
			}
			o.FixedLabel = c.fixed
			a, err := attack.New("course", o)
			if err != nil {
				return err
			}
			res, err := a.Perturb(context.Background(), s, net, attack.Batch{X: x, Labels: make([]int64, len(indices))})
			if err != nil {
				return err
			}
			got, want := ops.Values[float64](s, net.Normalize(s, res.X)), readNHWC(t, filepath.Join(dir, "golden", c.file), indices)
			for i, fraction := range mismatchFractions(got, want, len(indices), 1e-5) {
				t.Logf("%s, image %d: %.4f %% of the values differ", c.file, indices[i], 100*fraction)
				if !(fraction < .001) {
					t.Errorf("%s, image %d: %.4f %% of the values differ, want less than 0.1 %%", c.file, indices[i], 100*fraction)
				}
			}
		}
		return s.Err()
	})
}

// The golden gradient is with respect to the normalised input, so it equals the pixel gradient
// times std.
func TestGradientMatchesReference(t *testing.T) {
	dir := shared.Dir(t)
	withCPU(t, func(s *ops.Scope) error {
		m := loadSimpleNet(t, s, dir)
		defer m.Free()
		indices := []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}
		x := s.Leaf(goldenImages(t, s, dir, indices))
		logits := netOf(m).Logits(s, x)
		_, top := s.TopK(logits, 1)
		loss := s.CrossEntropy(logits, s.Reshape(top, int64(len(indices))), 0, ops.ReduceMean)
		grad := s.Mul(s.Grad(loss, x)[0], ops.From(s, std, 1, 3, 1, 1))
		grad = s.Scale(grad, float64(len(indices))/10) // the golden loss is a mean over ten images
		got := ops.Values[float64](s, grad)
		want := readNHWC(t, filepath.Join(dir, "golden", "val10_dloss_dinput_argmax_meanCE_none_NHWC.f32"), indices)
		size := 3 * 128 * 128
		for i, image := range indices {
			squaredError, squaredNorm := 0.0, 0.0
			for j := i * size; j < (i+1)*size && s.Err() == nil; j++ {
				squaredError, squaredNorm = squaredError+(got[j]-want[j])*(got[j]-want[j]), squaredNorm+want[j]*want[j]
			}
			relative := math.Sqrt(squaredError / squaredNorm)
			t.Logf("image %d: relative difference %.1e", image, relative)
			limit := 1e-5
			if shared.HasMaxPoolTies(image) {
				limit = .2
			}
			if !(relative < limit) {
				t.Errorf("image %d: the gradient differs by %g, want %g", image, relative, limit)
			}
		}
		return s.Err()
	})
}
