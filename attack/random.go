package attack

import "mp/internal/splitmix"

// Identifiers of independent random streams, so that different uses for the same sample never share
// numbers.
const (
	streamStart uint64 = iota + 1
	streamDistance
	streamDiversity
	streamSquare
	streamStage
	streamTarget
	streamPatchPosition
	streamNoise
	streamFunction
	streamAnnealing
)

// Keys returns the random keys of the samples with the given IDs at a step. They depend only on the
// arguments.
func Keys(seed, step uint64, ids []int32) []uint64 {
	keys := make([]uint64, len(ids))
	for i, id := range ids {
		keys[i] = mix(mix(mix(seed)^step) ^ uint64(uint32(id)))
	}
	return keys
}

// mix is SplitMix64's output function after one step (Steele, Lea, Flood, 2014).
func mix(z uint64) uint64 { return splitmix.Mix(z + splitmix.Gamma) }

// deriveKeys derives per-sample keys for one random stream, restart and step.
func deriveKeys(keys []uint64, purpose uint64, restart, step int) []uint64 {
	salt := mix(purpose<<48 ^ uint64(restart)<<24 ^ uint64(step))
	out := make([]uint64, len(keys))
	for i, k := range keys {
		out[i] = mix(k ^ salt)
	}
	return out
}

// generator is a counter-based random number generator that runs on the host.
type generator struct{ key, counter uint64 }

func (g *generator) next() uint64 {
	g.counter++
	return mix(g.key + g.counter*splitmix.Gamma)
}

// float returns a uniform number in [0, 1).
func (g *generator) float() float64 { return float64(g.next()>>11) * 0x1p-53 }

// intn returns a uniform integer in [0, n), or 0 if n is less than 2. The bias of 2^-53 n is
// negligible.
func (g *generator) intn(n int) int { return int(g.float() * float64(max(n, 1))) }

// sign returns -1 or 1.
func (g *generator) sign() float64 { return float64(g.next()>>63)*2 - 1 }
