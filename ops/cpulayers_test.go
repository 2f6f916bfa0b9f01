package ops

import (
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/arithmetic"
)

// uniformTensor returns the same values in [-1, 1) on every processor, channels last if it has four dimensions.
func uniformTensor(s *Scope, seed uint64, shape ...int64) torch.Tensor {
	r, values := rand.New(rand.NewPCG(seed, 3)), make([]float32, Numel(shape))
	for i := range values {
		values[i] = 2*r.Float32() - 1
	}
	if len(shape) == 4 {
		return s.ChannelsLast(From(s, values, shape...))
	}
	return From(s, values, shape...)
}

// cpuLayer is a custom CPU layer with its inputs. Its result has the shape of the first.
type cpuLayer struct {
	name     string
	checksum uint32 // of the result and the gradients, in checksumRevision
	inputs   []torch.Tensor
	apply    func() torch.Tensor
}

func cpuLayers(s *Scope) []cpuLayer {
	const channels = 64 + 16 + 8 + 4 + 1 // every width of vector
	leaf := func(seed uint64, shape ...int64) torch.Tensor { return s.Leaf(uniformTensor(s, seed, shape...)) }
	x, residual, none := leaf(1, 5, channels, 13, 11), leaf(2, 5, channels, 13, 11), torch.Tensor{}
	scale, bias, w, gate := leaf(3, channels), leaf(4, channels), leaf(5, channels, channels, 1, 1), leaf(6, 5, channels, 1, 1)
	norm := func() Norm {
		return Norm{Weight: scale, Bias: bias, Mean: uniformTensor(s, 7, channels), Var: s.Offset(uniformTensor(s, 8, channels), 2)}
	}
	result := func(y torch.Tensor, _ bool) torch.Tensor { return y }
	packed := func(a Activation) torch.Tensor {
		l := s.PackLayer(w, bias, ConvGeometry{})
		defer l.Free()
		return result(s.ApplyPacked(l, x, residual, a))
	}
	// Its weight gradient uses the BLAS, whose bits depend on the processor.
	winograd := func(tile int) torch.Tensor {
		return result(s.winogradConv2d(x, uniformTensor(s, 9, channels, channels, 3, 3), bias, ConvGeometry{Padding: 1}, tile))
	}
	type tensors = []torch.Tensor
	return []cpuLayer{
		{"norm", 0xa4c405a4, tensors{x, scale, bias}, func() torch.Tensor { return s.BatchNorm(x, norm(), true) }},
		{"norm and ReLU", 0x569672b5, tensors{x, scale, bias}, func() torch.Tensor { return s.BatchNormReLU(x, norm(), none, true) }},
		{"frozen norm and ReLU", 0x964111a8, tensors{x}, func() torch.Tensor { return s.BatchNormReLU(x, norm(), none, false) }},
		{"norm and residual", 0x8c789ee7, tensors{x, scale, residual}, func() torch.Tensor { return s.BatchNormReLU(x, norm(), residual, true) }},
		{"norm and SiLU", 0xb6b61e82, tensors{x, scale, bias}, func() torch.Tensor { return s.BatchNormSiLU(x, norm(), true) }},
		{"packed ReLU", 0x16df6f8c, tensors{x, residual}, func() torch.Tensor { return packed(ActivateReLU) }},
		{"packed GELU", 0x6243dcd0, tensors{x, w, bias, residual}, func() torch.Tensor { return packed(ActivateGELU) }},
		{"gate", 0x6646cc4d, tensors{x, gate}, func() torch.Tensor { return result(s.ChannelGate(x, gate, true)) }},
		{"Winograd 2 x 2", 0x54ac7a8d, tensors{x, bias}, func() torch.Tensor { return winograd(2) }},
		{"Winograd 4 x 4", 0x69279909, tensors{x, bias}, func() torch.Tensor { return winograd(4) }},
	}
}

// checksumRevision is the arithmetic.Revision for which the checksums of cpuLayers were recorded.
const checksumRevision = 1

// `mp verify` replays every run of its revision, so the kernels must round alike within one.
func TestCPULayersRoundAsTheirRevision(t *testing.T) {
	if arithmetic.Revision != checksumRevision {
		t.Errorf("record the checksums for revision %d", arithmetic.Revision)
	}
	withPackedLayers(t, 2, func(s *Scope) {
		for _, l := range cpuLayers(s) {
			y, hash := l.apply(), crc32.NewIEEE()
			for _, result := range append(s.Grad(s.Sum(s.Mul(y, y)), l.inputs...), y) {
				s.Fail(binary.Write(hash, binary.LittleEndian, Values[float32](s, s.Contiguous(result))))
			}
			if hash.Sum32() != l.checksum {
				t.Errorf("%s: checksum %#08x, want %#08x: another rounding needs a new arithmetic.Revision", l.name, hash.Sum32(), l.checksum)
			}
		}
	})
}

// Released runs applied libtorch's activation to the result of the batch norm.
func TestPackedBatchNormMatchesSeparateActivationBitForBit(t *testing.T) {
	const channels = 16 + 8 + 4 + 1
	withPackedLayers(t, 2, func(s *Scope) {
		for name, a := range map[string]Activation{"relu6": ActivateReLU6, "hardswish": ActivateHardswish} {
			for _, kink := range []float64{-3, 0, 3, 6} {
				for _, spread := range []float64{0, 4} { // without one, all values lie on the kink
					x, zeros := s.Leaf(uniformTensor(s, 1, 3, channels, 7, 7)), func() torch.Tensor { return s.Zeros(Float32, channels) }
					n := Norm{Weight: s.Leaf(s.Offset(zeros(), spread)), Bias: s.Leaf(s.Offset(zeros(), kink)), Mean: zeros(), Var: zeros()}
					withGradients := func(y torch.Tensor) []torch.Tensor {
						return append(s.Pullback(y, uniformTensor(s, 2, x.Shape()...), x, n.Weight, n.Bias), y)
					}
					y, _ := s.PackedBatchNorm(x, n, a, true)
					want := withGradients(s.Call(name, s.BatchNorm(x, n, true)))
					for i, got := range withGradients(y) {
						if !haveEqualBits(s, got, want[i]) {
							t.Errorf("%s within %g of %g: result %d differs", name, spread, kink, i)
						}
					}
				}
			}
		}
	})
}

func TestCPULayersDoNotOverwriteSharedGradients(t *testing.T) {
	withPackedLayers(t, 2, func(s *Scope) {
		for _, l := range cpuLayers(s) {
			x := l.inputs[0]
			newGradient := func() torch.Tensor { return uniformTensor(s, 10, x.Shape()...) }
			dy := newGradient()
			want := s.Pullback(l.apply(), dy, x)[0]
			if !haveEqualBits(s, dy, newGradient()) {
				t.Errorf("%s: overwrote the caller's gradient", l.name)
			}
			// A sum passes one gradient to both terms, and the later term receives it first.
			for route, pass := range map[string]func(torch.Tensor) torch.Tensor{
				"directly":       func(y torch.Tensor) torch.Tensor { return y },
				"through a view": func(y torch.Tensor) torch.Tensor { return s.Permute(s.Permute(y, 0, 2, 3, 1), 0, 3, 1, 2) },
			} {
				other := s.Leaf(x)
				sum := s.Add(s.Scale(other, 1), pass(l.apply()))
				got := s.Pullback(s.Scale(sum, 1), newGradient(), x, other)
				if !haveEqualBits(s, got[0], want) || !haveEqualBits(s, got[1], newGradient()) {
					t.Errorf("%s: overwrote a gradient that it shares %s", l.name, route)
				}
			}
		}
	})
}
