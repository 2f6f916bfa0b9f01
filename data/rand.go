package data

import (
	"math/bits"
	"math/rand/v2"

	"mp/internal/splitmix"
)

// Purposes: the last key of a stream, so that two uses of randomness for the same sample never share draws.
const (
	purposeOrder   uint64 = 1 // order of samples in an epoch
	PurposeAugment uint64 = 2 // geometry and colour of one sample
	PurposeMix     uint64 = 3 // mixup and cutmix of one batch
	PurposeSynth   uint64 = 4 // look of a synthetic class or image
	PurposeLayers  uint64 = 5 // what layers draw for one sample, such as dropped paths
	purposeClass   uint64 = 6 // order of the images of one class
	PurposeRender  uint64 = 7 // RandAugment of one sample
	purposeSource  uint64 = 8 // order of the images of one of two sources
)

// Rand is a stream of random numbers that is a pure function of its keys, such as (seed, epoch, sample, purpose): every
// worker that draws with the same keys gets the same numbers on any machine. The i-th word is a mixing of s + i*gamma,
// where s and gamma (odd) are hashes of the keys: SplitMix64 with a gamma per stream (Steele, Lea, Flood: "Fast splittable
// pseudorandom number generators", OOPSLA 2014). Not safe for concurrent use; make one per sample instead of sharing.
type Rand struct {
	state, gamma uint64
}

// NewRand returns the stream with these keys. Their order and number matter.
func NewRand(keys ...uint64) *Rand {
	r := Seeded(keys)
	return &r
}

// Seeded is NewRand without an allocation.
func Seeded(keys []uint64) Rand {
	a, b := uint64(len(keys)), uint64(0x6a09e667f3bcc909)
	for _, k := range keys {
		a = splitmix.Mix(a + k + splitmix.Gamma)
		b = splitmix.Mix(b ^ bits.RotateLeft64(k, 32) ^ a)
	}
	gamma := splitmix.Mix(b) | 1
	// A gamma whose bits hardly alternate gives neighbouring words in common; section 5 of the paper repairs it so.
	if bits.OnesCount64(gamma^gamma>>1) < 24 {
		gamma ^= 0xaaaaaaaaaaaaaaaa
	}
	return Rand{state: a, gamma: gamma}
}

// Uint64 returns the next 64 random bits. Rand therefore is a source for math/rand/v2.
func (r *Rand) Uint64() uint64 {
	r.state += r.gamma
	return splitmix.Mix(r.state)
}

// Float64 returns a multiple of 2^-53, uniform in [0, 1).
func (r *Rand) Float64() float64 {
	return float64(r.Uint64()>>11) * 0x1p-53
}

// IntN returns a uniform integer in [0, n) without bias. It panics if n < 1.
func (r *Rand) IntN(n int) int {
	if n < 1 {
		panic("data: Rand.IntN needs n of at least 1")
	}
	hi, lo := bits.Mul64(r.Uint64(), uint64(n))
	if lo < uint64(n) {
		for reject := -uint64(n) % uint64(n); lo < reject; {
			hi, lo = bits.Mul64(r.Uint64(), uint64(n))
		}
	}
	return int(hi)
}

// NormFloat64 returns a standard normal number, by the ziggurat of math/rand/v2: tables and products only, but for one
// comparison in a hundred, so the numbers do not depend on how a processor rounds a logarithm.
func (r *Rand) NormFloat64() float64 {
	return rand.New(r).NormFloat64()
}
