package explain_test

import (
	"context"
	"encoding/binary"
	"math"
	"os"
	"path/filepath"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model"
	"mp/model/explain"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/test/shared"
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

// network adapts a model to explain.Network, as mp explain does.
type network struct{ *model.Model }

func (n network) Logits(s *ops.Scope, x torch.Tensor, p *explain.Probe) torch.Tensor {
	return n.Forward(s, x, model.Mode{Probe: (*model.Probe)(p)})
}

func (n network) Traits() explain.Traits {
	return explain.Traits{ReLU: n.Arch != "simplevit", Attention: n.Arch == "simplevit"}
}

// The golden maps were computed by PyTorch in float64, with the published SimpleNet checkpoint.
func TestSaliencyMatchesReference(t *testing.T) {
	const n, size = 10, 128
	dir := shared.Dir(t)
	read := func(name string) []byte {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	raw, golden := read("golden/val100_rgb_u8_NHWC_100x128x128x3.bin"), read("golden/val10_saliency_absmax_10x128x128.f32")
	state, err := checkpoint.Read(filepath.Join(dir, "checkpoints", "simplenet_44.02.pth.tar"))
	if err != nil {
		t.Fatal(err)
	}
	mean, std := []float32{.485, .456, .406}, []float32{.229, .224, .225} // as for the golden maps
	pixels := make([]float64, n*3*size*size)
	for i := range n {
		for p := range size * size {
			for c := range 3 {
				pixels[(i*3+c)*size*size+p] = (float64(raw[(i*size*size+p)*3+c])/255 - float64(mean[c])) / float64(std[c])
			}
		}
	}
	withCPU(t, func(s *ops.Scope) error {
		m, err := model.New(s, "simplenet", model.Options{Classes: 100, DType: ops.Float64})
		if err != nil {
			return err
		}
		arrays := map[string]model.Array{}
		for _, x := range state.Model {
			arrays[x.Name] = model.Array{Shape: x.Shape, Data: x.Data}
		}
		if _, err := m.Load(s, arrays, model.Exact); err != nil {
			return err
		}
		images := ops.From(s, pixels, n, 3, size, size)
		var labels []int64
		s.NoGrad(func() {
			logits := ops.Values[float64](s, m.Forward(s, images, model.Mode{}))
			for i := range n {
				best := 0
				for k, v := range logits[i*100 : (i+1)*100] {
					if v > logits[i*100+best] {
						best = k
					}
				}
				labels = append(labels, int64(best))
			}
		})
		got := ops.Values[float64](s, explain.Saliency{}.Attribute(s, network{m}, explain.Batch{Images: images, Labels: labels}))
		if s.Err() != nil {
			return s.Err()
		}
		for i := range n {
			worst, largest := 0., 0.
			for p := range size * size {
				at := i*size*size + p
				want := n * float64(math.Float32frombits(binary.LittleEndian.Uint32(golden[4*at:]))) // the golden loss is a batch mean
				worst, largest = max(worst, math.Abs(got[at]-want)), max(largest, want)
			}
			limit := 1e-5
			if shared.HasMaxPoolTies(i) {
				limit = .2
			}
			t.Logf("image %d: largest difference %.2g of the map's largest value", i, worst/largest)
			if !(worst <= limit*largest) {
				t.Errorf("image %d differs by %.2g of the map's largest value, want at most %g", i, worst/largest, limit)
			}
		}
		return nil
	})
}
