package ops

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"
)

// withCPUScope runs f on a fresh CPU device with one thread and fails the test on its error.
func withCPUScope(t testing.TB, f func(s *Scope) error) {
	t.Helper()
	d, err := OpenDevice(DeviceConfig{GPU: CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if err := d.Do(context.Background(), f); err != nil {
		t.Fatal(err)
	}
}

func TestInvalidCallsReturnDescriptiveErrors(t *testing.T) {
	cases := []struct {
		name string
		call func(s *Scope)
		want string
	}{
		{"conv2d channels", func(s *Scope) {
			s.Conv2d(s.Zeros(Float32, 2, 3, 8, 8), s.Zeros(Float32, 4, 5, 3, 3), torch.Tensor{}, ConvGeometry{})
		}, "conv2d [2 3 8 8] x [4 5 3 3]"},
		{"linear shapes", func(s *Scope) { s.Linear(s.Zeros(Float32, 2, 3), s.Zeros(Float32, 4, 5), torch.Tensor{}) }, "linear [2 3] x [4 5]"},
		{"matmul shapes", func(s *Scope) { s.MatMul(s.Zeros(Float32, 2, 3), s.Zeros(Float32, 2, 3)) }, "matmul [2 3] x [2 3]"},
		{"matmul dtypes", func(s *Scope) { s.MatMul(s.Zeros(Float32, 3, 3), s.Zeros(Float64, 3, 3)) }, "matmul"},
		{"undefined input", func(s *Scope) { s.GELU(torch.Tensor{}) }, "undefined tensor"},
		{"undefined input through gotorch", func(s *Scope) { s.ReLU(torch.Tensor{}) }, "undefined tensor"},
		{"freed input", func(s *Scope) {
			x := s.Release(s.Zeros(Float32, 2))
			Free(x)
			s.ReLU(x)
		}, "undefined tensor"},
		{"wrong label dtype", func(s *Scope) {
			s.CrossEntropy(s.Zeros(Float32, 2, 3), s.Zeros(Int32, 2), 0, ReduceMean)
		}, "cross_entropy_loss"},
		{"label out of range", func(s *Scope) {
			s.CrossEntropy(s.Zeros(Float32, 2, 3), From(s, []int64{0, 3}, 2), 0, ReduceMean)
		}, "out of bounds"},
		{"absurd allocation", func(s *Scope) { s.Zeros(Float32, 1<<44) }, "memory"},
		{"values for shape", func(s *Scope) { From(s, []float32{1, 2, 3}, 2, 2) }, "3 values for shape [2 2]"},
		{"gradient without graph", func(s *Scope) { s.Grad(s.Sum(s.Zeros(Float32, 2)), s.Leaf(s.Zeros(Float32, 2))) }, "gradient"},
		{"gradient of a vector", func(s *Scope) {
			x := s.Leaf(s.Zeros(Float32, 2))
			s.Grad(s.Scale(x, 2), x)
		}, "2 elements"},
		{"gradient of a constant", func(s *Scope) {
			x := s.Leaf(s.Zeros(Float32, 2))
			s.Grad(s.Sum(x), s.Zeros(Float32, 2))
		}, "does not require grad"},
		{"unused input", func(s *Scope) {
			x, y := s.Leaf(s.Zeros(Float32, 2)), s.Leaf(s.Zeros(Float32, 2))
			s.Grad(s.Sum(x), x, y)
		}, "does not depend on input 1"},
		{"dropout probability", func(s *Scope) { s.Dropout(s.Zeros(Float32, 2, 3), Mask{P: 1.5, Keys: s.Keys([]uint64{1, 2})}) }, "not in [0, 1)"},
		{"dropout keys", func(s *Scope) { s.Dropout(s.Zeros(Float32, 2, 3), Mask{P: .5, Keys: s.Keys([]uint64{1, 2, 3})}) }, "3 keys for shape [2, 3]"},
		{"topk too many", func(s *Scope) { s.TopK(s.Zeros(Float32, 2, 3), 4) }, "topk [2 3]"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			d, err := OpenDevice(DeviceConfig{GPU: CPU, Threads: 1})
			if err != nil {
				t.Fatal(err)
			}
			defer d.Close()
			err = d.Do(context.Background(), func(s *Scope) error { c.call(s); return nil })
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got error %v, want one containing %q", err, c.want)
			}
		})
	}
}

func TestBackwardErrorIsReturned(t *testing.T) {
	d, err := OpenDevice(DeviceConfig{GPU: CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	// The graph saves y, so overwriting it makes libtorch throw in the backward pass.
	err = d.Do(context.Background(), func(s *Scope) error {
		x := s.Leaf(From(s, []float32{1, 2}, 2))
		y := s.Scale(x, 3)
		loss := s.Sum(s.Mul(y, y))
		s.NoGrad(func() { s.AddInPlace(y, y) })
		s.Grad(loss, x)
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "inplace operation") {
		t.Errorf("error is %v, want one that names the in-place operation", err)
	}
}

func TestOutOfMemoryIsReported(t *testing.T) {
	d, err := OpenDevice(DeviceConfig{GPU: CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	err = d.Do(context.Background(), func(s *Scope) error { s.Zeros(Float32, 1<<44); return nil })
	if !errors.Is(err, ErrOutOfMemory) {
		t.Errorf("error %v does not wrap ErrOutOfMemory", err)
	}
	if err := d.Do(context.Background(), func(s *Scope) error { s.Zeros(Float32, 8); return nil }); err != nil {
		t.Errorf("a small allocation after a failed one returned %v", err)
	}
}

func TestOpenDeviceWithoutGPU(t *testing.T) {
	if _, err := QueryDriver(); !errors.Is(err, ErrNoGPU) {
		t.Skip("this machine has a GPU")
	}
	_, err := OpenDevice(DeviceConfig{GPU: 3, LibDir: "/nowhere"})
	if !errors.Is(err, ErrNoGPU) || !strings.Contains(err.Error(), "--cpu") {
		t.Errorf("error is %v, want one that wraps ErrNoGPU and suggests --cpu", err)
	}
}

func TestCheckGPUIndex(t *testing.T) {
	for _, c := range []struct {
		gpu, count int
		wantText   string
	}{{0, 1, ""}, {3, 4, ""}, {1, 1, "this machine has one, GPU 0"}, {4, 4, "this machine has 4, GPU 0 to 3"}} {
		err := checkGPUIndex(c.gpu, c.count)
		ok := err == nil
		if c.wantText != "" {
			ok = errors.Is(err, ErrNoDevice) && strings.Contains(err.Error(), c.wantText)
		}
		if !ok {
			t.Errorf("GPU %d of %d: got %v, want %q", c.gpu, c.count, err, c.wantText)
		}
	}
}

func TestInputOnlyGradient(t *testing.T) {
	withCPUScope(t, func(s *Scope) error {
		x, w := s.Leaf(From(s, []float32{1, 2, 3}, 1, 3)), s.Leaf(From(s, []float32{4, 5, 6}, 1, 3))
		loss := s.Sum(s.Linear(x, w, torch.Tensor{}))
		got := Values[float32](s, s.Grad(loss, x)[0])
		for i, want := range []float32{4, 5, 6} {
			if got[i] != want {
				t.Errorf("d loss / d x[%d] is %g, want %g", i, got[i], want)
			}
		}
		return nil
	})
}

func TestScopeFreesImmediately(t *testing.T) {
	d, err := OpenDevice(DeviceConfig{GPU: CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	before := HostMemory().Used
	var inside int64
	if err := d.Do(context.Background(), func(s *Scope) error {
		x := s.Run(func(c *Scope) torch.Tensor { return c.ReLU(c.Offset(c.Zeros(Float32, 1<<20), 1)) })
		inside = HostMemory().Used - before
		s.FreeExcept(x)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if want := int64(4 << 20); inside < want || inside > want+want/8 {
		t.Errorf("a scope with one tensor of %d bytes uses %d bytes, want at most 1/8 more", want, inside)
	}
	if left := HostMemory().Used - before; left != 0 {
		t.Errorf("%d bytes are still in use after the scope was closed", left)
	}
}

func TestFlatKeepsOrderAndLayout(t *testing.T) {
	withCPUScope(t, func(s *Scope) error {
		conv := &Param{Name: "b.weight", Shape: []int64{2, 3, 2, 2}}
		bias := &Param{Name: "a.bias", Shape: []int64{2}}
		f, err := NewFlat(s, []*Param{conv, bias}, Float32, true, true)
		if err != nil {
			return err
		}
		defer f.Free()
		if f.Params()[0] != bias || f.Params()[1] != conv {
			t.Errorf("parameters are not in name order")
		}
		like, err := f.ZerosLike(s)
		if err != nil {
			return err
		}
		defer like.Free()
		for i, p := range f.Params() {
			offset, _ := f.Span(p)
			likeOffset, _ := like.Span(like.Params()[i])
			if want := map[*Param]int64{conv: 0, bias: 32}[p]; offset != want || likeOffset != want {
				t.Errorf("%s has offset %d, and %d in the copied layout, want %d", p.Name, offset, likeOffset, want)
			}
		}
		bytes := make([]byte, 24*4)
		for i := range bytes {
			bytes[i] = byte(i * 7 % 64)
		}
		f.WriteParam(s, conv, bytes)
		back, err := f.ReadParam(conv)
		if err != nil {
			return err
		}
		if string(back) != string(bytes) {
			t.Errorf("read back %v, want %v", back, bytes)
		}
		info, err := Describe(conv.Tensor())
		if err != nil {
			return err
		}
		if !info.ChannelsLast || !info.RequiresGrad {
			t.Errorf("convolution weight is %+v, want a channels-last leaf", info)
		}
		grads := s.Grad(s.Add(s.Sum(s.Scale(conv.Tensor(), 2)), s.Sum(bias.Tensor())), f.Leaves()...)
		flat := s.Zeros(Float32, f.Len())
		f.Gather(s, grads, flat)
		if got, want := s.Item(s.Sum(flat)), 2.0*24+2; got != want {
			t.Errorf("gathered gradients sum to %g, want %g", got, want)
		}
		return nil
	})
}

// referenceKeep is the Go reference for the dropout mask in csrc/random.h.
func referenceKeep(key, position uint64, p float64) bool {
	return float64(streamAt(key, position)>>11)/(1<<53) >= p
}

func streamAt(key, position uint64) uint64 {
	z := key + (position+1)*0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

func TestDropoutMaskMatchesReference(t *testing.T) {
	withCPUScope(t, func(s *Scope) error {
		keys := []uint64{7, 1 << 60}
		for layer, rows := range []int{1, 1, 3} {
			x := s.Offset(s.Zeros(Float32, int64(2*rows), int64(3/rows), 5, 7), 1)
			got := Values[float32](s, s.Dropout(s.ChannelsLast(x), Mask{P: .3, Keys: s.Keys(keys), Layer: uint64(layer)}))
			kept, inner := 0, 105/rows
			for i, g := range got {
				key, want := streamAt(keys[i/105], uint64(layer)), float32(0)
				if rows > 1 {
					key = streamAt(key, uint64(i/inner%rows))
				}
				if referenceKeep(key, uint64(i%inner), .3) {
					want = float32(1 / .7)
					kept++
				}
				if math.Abs(float64(g-want)) > 1e-6 {
					t.Fatalf("layer %d: element %d is %g, want %g", layer, i, g, want)
				}
			}
			if kept < 110 || kept > 180 {
				t.Errorf("layer %d: %d of 210 elements are kept, want about 147", layer, kept)
			}
		}
		return nil
	})
}
