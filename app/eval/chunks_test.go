package eval

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"mp/data/input"
	"mp/model"
	"mp/ops"
)

// newRandomNetwork returns a small network with initial weights.
func newRandomNetwork(t *testing.T, d *ops.Device, size int) (n Network) {
	t.Helper()
	n.Arch, n.Arrays, n.Transform.Input = "resnet20", map[string]model.Array{}, input.Default(size)
	err := d.Do(t.Context(), func(s *ops.Scope) error {
		m, err := model.New(s, n.Arch, model.Options{Classes: 4})
		if err != nil {
			return err
		}
		defer m.Free()
		for _, flat := range []*ops.Flat{m.Params, m.Buffers, m.Fixed} {
			for _, p := range flat.Params() {
				data, err := flat.ReadParam(p)
				s.Fail(err)
				n.Arrays[p.Name] = model.Array{Shape: p.Shape, Data: data}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func TestChunksOnSeveralThreadsMatchTheEntireBatch(t *testing.T) {
	const images, threads = 17, 3
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: threads})
	if err != nil {
		t.Fatal(err)
	}
	s, batch := &Session{Host: SilentHost()}, Batch{Images: make([]Image, images)}
	s.OpenDevice = func() (*ops.Device, error) { return d, nil }
	for _, size := range []int{32, 40} {
		pixels := make([]byte, images*size*size*3)
		_, _ = rand.NewChaCha8([32]byte{}).Read(pixels)
		s.Networks, batch.Pixels = append(s.Networks, newRandomNetwork(t, d, size)), append(batch.Pixels, pixels)
	}
	e, err := s.LoadEnsemble(t.Context(), Inference{FreeRounding: true, Mirror: true})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	if e.chunks.Max == 0 {
		t.Skip("the packed kernels need AVX2")
	}
	e.chunks = model.ChunkRange{Min: 1, Max: 2}
	got, err := e.Logits(t.Context(), batch)
	if err != nil {
		t.Fatal(err)
	}
	if len(e.threads) != threads {
		t.Errorf("got %d threads, want %d", len(e.threads), threads)
	}
	want, err := e.classify(t.Context(), e.Device, batch)
	if err != nil {
		t.Fatal(err)
	}
	isClose := func(a, b float32) bool { return math.Abs(float64(a-b)) <= 1e-5*(1+math.Abs(float64(b))) }
	if !slices.EqualFunc(slices.Concat(got...), slices.Concat(want...), isClose) {
		t.Errorf("got logits %v, want %v", got, want)
	}
}
