package corruption

import (
	"hash/fnv"
	"math"

	"mp/internal/splitmix"
)

// Key returns the random key of an image's corruptions, which depends only on the seed and the
// image's name.
func Key(seed uint64, name string) uint64 {
	return splitmix.Mix(splitmix.Mix(seed+splitmix.Gamma) ^ hash(name))
}

func hash(text string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(text)) // a hash never fails
	return h.Sum64()
}

// generator is a counter-based random number generator.
type generator struct{ key, counter uint64 }

// newGenerator returns the generator for one corruption of an image.
func newGenerator(key uint64, corruption string) *generator {
	return &generator{key: splitmix.Mix(key ^ hash(corruption))}
}

// float returns a uniform number in the open interval (0, 1).
func (rng *generator) float() float64 {
	rng.counter++
	return (float64(splitmix.Mix(rng.key+rng.counter*splitmix.Gamma)>>11) + .5) * 0x1p-53
}

// uniform returns a uniform number between low and high.
func (rng *generator) uniform(low, high float64) float64 { return low + (high-low)*rng.float() }

// normal returns a standard normal number.
func (rng *generator) normal() float64 { return math.Sqrt2 * math.Erfinv(2*rng.float()-1) }
