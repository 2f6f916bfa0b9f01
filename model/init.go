package model

import (
	"encoding/binary"
	"math"

	"mp/internal/splitmix"
	"mp/ops"
)

// Initial values follow the distributions of PyTorch's defaults (torch.nn.init), but use a separate
// generator. Element i of a parameter depends only on (seed, name, i), not on the rest of the model
// or on the worker.

// randomStream is a SplitMix64 generator (Steele, Lea & Flood, 2014), seeded with a hash of the seed and
// a name.
type randomStream struct{ state uint64 }

func newRandomStream(seed uint64, name string) *randomStream {
	h := uint64(0xcbf29ce484222325) // FNV-1a
	for _, c := range []byte(name) {
		h = (h ^ uint64(c)) * 0x100000001b3
	}
	return &randomStream{splitmix.Mix(splitmix.Mix(seed+splitmix.Gamma) ^ h)}
}

// uniform returns a uniform number in (-1, 1). It is an odd multiple of 2^-52, so the distribution is
// symmetric.
func (r *randomStream) uniform() float64 {
	r.state += splitmix.Gamma
	return (float64(splitmix.Mix(r.state)>>12)+0.5)*0x1p-51 - 1
}

// normal returns a standard normal number, by inverse transform sampling.
func (r *randomStream) normal() float64 { return math.Sqrt2 * math.Erfinv(r.uniform()) }

// initializer fills v with the initial values of a parameter.
type initializer func(r *randomStream, v []float32)

func constant(c float32) initializer {
	return func(_ *randomStream, v []float32) {
		for i := range v {
			v[i] = c
		}
	}
}

// uniform samples from (-bound, bound).
func uniform(bound float64) initializer {
	return func(r *randomStream, v []float32) {
		for i := range v {
			v[i] = float32(bound * r.uniform())
		}
	}
}

// kaimingUniform is the default of PyTorch's Conv2d and Linear, kaiming_uniform_(a=sqrt(5)). Its
// bound is sqrt(6 / ((1+a^2) fan_in)) = 1/sqrt(fan_in), which they also use for the bias.
func kaimingUniform(fanIn int64) initializer { return uniform(1 / math.Sqrt(float64(fanIn))) }

// kaimingNormal is kaiming_normal_(mode="fan_out", nonlinearity="relu") (He et al., 2015), with
// standard deviation sqrt(2 / fan_out).
func kaimingNormal(fanOut int64) initializer {
	std := math.Sqrt(2 / float64(fanOut))
	return func(r *randomStream, v []float32) {
		for i := range v {
			v[i] = float32(std * r.normal())
		}
	}
}

// truncNormal is trunc_normal_(std=std) of PyTorch and timm. Its bounds -2 and 2 are absolute, not
// multiples of std, so at the usual std of 0.02 nothing is truncated.
func truncNormal(std float64) initializer {
	cut := math.Erf(2 / std / math.Sqrt2) // P(|value| < 2)
	return func(r *randomStream, v []float32) {
		for i := range v {
			x := std * math.Sqrt2 * math.Erfinv(cut*r.uniform())
			v[i] = float32(min(max(x, -2), 2))
		}
	}
}

// encode returns the values as little-endian elements of d, Float32 or Float64.
func encode(v []float32, d ops.DType) []byte {
	out := make([]byte, 0, len(v)*ops.SizeOf(d))
	for _, x := range v {
		if d == ops.Float64 {
			out = binary.LittleEndian.AppendUint64(out, math.Float64bits(float64(x)))
		} else {
			out = binary.LittleEndian.AppendUint32(out, math.Float32bits(x))
		}
	}
	return out
}
