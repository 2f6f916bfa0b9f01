package naming

import (
	"golang.org/x/text/unicode/norm"

	"mp/internal/splitmix"
)

// Constants of FNV-1a.
const (
	FnvStart uint64 = 0xcbf29ce484222325
	FnvPrime uint64 = 0x100000001b3
)

// NameHash returns a uniform 64-bit hash of a name. FNV-1a is followed by a finaliser, because its
// upper bits barely depend on the last characters.
func NameHash(name string) uint64 {
	name = norm.NFC.String(name)
	h := FnvStart
	for i := range len(name) {
		h = (h ^ uint64(name[i])) * FnvPrime
	}
	return splitmix.Mix(h)
}
