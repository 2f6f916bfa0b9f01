package checkpoint

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
)

// Digest returns the hexadecimal SHA-256 of tensors in name order. Each tensor is hashed as the
// line "LENGTH-OF-NAME NAME DTYPE SHAPE\n" (17 features.0.weight F32 [64 3 7 7]) followed by its
// data. Equal digests mean bit-identical weights, regardless of the file format.
func Digest(tensors []Tensor) string {
	tensors = slices.Clone(tensors)
	sortByName(tensors)

	h := sha256.New()
	for _, t := range tensors {
		fmt.Fprintf(h, "%d %s %v %d\n", len(t.Name), t.Name, t.DType, t.Shape)
		_, _ = t.WriteTo(h) // writing to a hash cannot fail
	}
	return hex.EncodeToString(h.Sum(nil))
}

// Digest returns the digest of the model's tensors in o, a memory-mapped checkpoint.
func (o *Opened) Digest() string { return Digest(o.Model) }
