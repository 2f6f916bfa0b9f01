package corruption

import (
	"hash/fnv"
	"math"

	"mp/internal/splitmix"
)

// Key returns what the random parts of an image's corruptions depend on: the image's name and a seed.
func Key(seed uint64, name string) uint64 {
	return splitmix.Mix(splitmix.Mix(seed+splitmix.Gamma) ^ hash(name))
}

func hash(text string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(text)) // a hash never fails
	return h.Sum64()
}

// stream is random numbers: number i is a function of the key.
type stream struct{ key, at uint64 }

// newStream returns the numbers of one corruption of an image.
func newStream(key uint64, corruption string) *stream {
	return &stream{key: splitmix.Mix(key ^ hash(corruption))}
}

// float is uniform between 0 and 1, and never either.
func (r *stream) float() float64 {
	r.at++
	return (float64(splitmix.Mix(r.key+r.at*splitmix.Gamma)>>11) + .5) * 0x1p-53
}

// between is uniform between two numbers.
func (r *stream) between(low, high float64) float64 { return low + (high-low)*r.float() }

// normal is a standard normal number.
func (r *stream) normal() float64 { return math.Sqrt2 * math.Erfinv(2*r.float()-1) }
