package reference

import (
	"encoding/binary"
	"math"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/model"
	"mp/model/explain"
	"mp/model/modeltest"
	"mp/ops"
	"mp/run/checkpoint"
)

// corner is the size of the crop that gradients and attacks use.
const corner = 32

func labels() []int64 { return []int64{11, 48} }

// withModel calls f on the device's thread, where it must not call t.Fatal. The weights are seeded.
func withModel(t *testing.T, arch string, dtype ops.DType, f func(*ops.Scope, *model.Model) error) {
	t.Helper()
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	check(t, err)
	defer device.Close()
	check(t, device.Do(t.Context(), func(s *ops.Scope) error {
		m, err := (&modeltest.Golden{Arch: arch, Classes: 100}).New(s, model.Options{DType: dtype, ChannelsLast: true})
		if err != nil {
			return err
		}
		defer m.Free()
		return f(s, m)
	}))
}

func newVictim(m *model.Model) *attack.Net {
	forward := func(s *ops.Scope, z torch.Tensor) torch.Tensor { return m.Forward(s, z, model.Mode{}) }
	return &attack.Net{Mean: []float64{.485, .456, .406}, Std: []float64{.229, .224, .225}, Forward: forward}
}

// cropImages returns the top left corners [N 3 crop crop] of pixels [N H W 3], as float64 in [0, 1].
func cropImages(s *ops.Scope, pixels []byte, crop int64) torch.Tensor {
	values := make([]float64, len(pixels))
	for i, p := range pixels {
		values[i] = float64(p) / 255
	}
	x := s.Permute(ops.From(s, values, imageCount, size, size, 3), 0, 3, 1, 2)
	return s.ChannelsLast(s.Narrow(s.Narrow(x, 2, 0, crop), 3, 0, crop))
}

// compareWithPyTorch compares what f computes with SimpleNet to the named tensor of network.safetensors.
func compareWithPyTorch(t *testing.T, name string, dtype ops.DType, f func(*ops.Scope, *model.Model) torch.Tensor) {
	t.Helper()
	var got []float64
	withModel(t, "simplenet", dtype, func(s *ops.Scope, m *model.Model) error {
		got = ops.Values[float64](s, f(s, m))
		return s.Err()
	})
	file, err := checkpoint.Read("testdata/network.safetensors")
	check(t, err)
	stored, ok := checkpoint.Find(file.Model, name)
	if !ok {
		t.Fatalf("the reference has no tensor %s", name)
	}
	if len(got) != len(stored.Data)/4 {
		t.Fatalf("got %d values, want the shape %v", len(got), stored.Shape)
	}
	var difference, largest float64
	for i := range got {
		want := float64(math.Float32frombits(binary.LittleEndian.Uint32(stored.Data[4*i:])))
		difference = max(difference, math.Abs(got[i]-want))
		largest = max(largest, math.Abs(want))
	}
	const tolerance = 1e-5
	t.Logf("largest difference: %.1e of the largest value", difference/largest)
	if !(difference <= tolerance*largest) {
		t.Errorf("%s differs by %g, want at most %g", name, difference, tolerance*largest)
	}
}

func TestLogitsMatchPyTorch(t *testing.T) {
	variants := map[string][]byte{"decoded": decodeImages(t), "mirrored": decodeImages(t)}
	for name, method := range interpolations() {
		variants[name] = resizeImages(t, method)
	}
	for name, pixels := range variants {
		t.Run(name, func(t *testing.T) {
			compareWithPyTorch(t, "logits."+name, ops.Float32, func(s *ops.Scope, m *model.Model) torch.Tensor {
				x := s.To(cropImages(s, pixels, size), ops.Float32)
				if name == "mirrored" {
					x = s.Flip(x, 3)
				}
				return newVictim(m).Logits(s, x)
			})
		})
	}
}

func TestInputGradientMatchesPyTorch(t *testing.T) {
	pixels := decodeImages(t)
	compareWithPyTorch(t, "gradient", ops.Float64, func(s *ops.Scope, m *model.Model) torch.Tensor {
		net := newVictim(m)
		x := s.Leaf(cropImages(s, pixels, corner))
		loss := s.CrossEntropy(net.Logits(s, x), ops.From(s, labels(), imageCount), 0, ops.ReduceSum)
		// The reference differentiates with respect to the normalised images.
		return s.Mul(s.Grad(loss, x)[0], ops.From(s, net.Std, 1, 3, 1, 1))
	})
}

// explainedModel implements explain.Network.
type explainedModel struct{ *model.Model }

func (explainedModel) Traits() explain.Traits { return explain.Traits{ReLU: true} }

func (m explainedModel) Logits(s *ops.Scope, x torch.Tensor, p *explain.Probe) torch.Tensor {
	return m.Forward(s, x, model.Mode{Probe: (*model.Probe)(p)})
}

func TestSaliencyMatchesPyTorch(t *testing.T) {
	pixels := decodeImages(t)
	compareWithPyTorch(t, "saliency", ops.Float64, func(s *ops.Scope, m *model.Model) torch.Tensor {
		images := newVictim(m).Normalize(s, cropImages(s, pixels, corner))
		return explain.Saliency{}.Attribute(s, explainedModel{m}, explain.Batch{Images: images, Labels: labels()})
	})
}

func TestCourseAttackMatchesPyTorch(t *testing.T) {
	pixels := decodeImages(t)
	for name, fixedLabel := range map[string]bool{"course": false, "course.fixed": true} {
		t.Run(name, func(t *testing.T) {
			options, err := attack.Defaults("course")
			check(t, err)
			options.FixedLabel = fixedLabel
			course, err := attack.New("course", options)
			check(t, err)
			compareWithPyTorch(t, name, ops.Float64, func(s *ops.Scope, m *model.Model) torch.Tensor {
				net := newVictim(m)
				result, err := course.Perturb(t.Context(), s, net, attack.Batch{X: cropImages(s, pixels, corner), Labels: labels()})
				if err != nil {
					s.Fail(err)
					return torch.Tensor{}
				}
				return net.Normalize(s, result.X)
			})
		})
	}
}
