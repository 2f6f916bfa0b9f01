package pack

import (
	"encoding/binary"
	"errors"
	"reflect"
	"slices"
	"testing"
)

// A manifest that is accepted survives a round trip. The checksum is repaired, to reach the code after it.
func FuzzPackManifest(f *testing.F) {
	// encodeHead returns the part that parseManifest reads.
	encodeHead := func(m manifest) []byte {
		b := m.encode()
		return b[:len(b)-4]
	}
	seed := encodeHead(manifest{decoder: 1, createdAt: 5, skipped: []Skipped{{Name: "a.jpg", Reason: "empty", Label: 3}, {Name: "b.png"}}})
	f.Add(seed[:len(seed)-4])
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := parseManifest(binary.LittleEndian.AppendUint32(slices.Clone(b), crc32c(b)))
		if err != nil {
			if !errors.Is(err, errBadManifest) {
				t.Fatalf("got %v, want errBadManifest", err)
			}
			return
		}
		m.count = 0 // encode counts the stamps, which were not read
		if again, err := parseManifest(encodeHead(m)); err != nil || !reflect.DeepEqual(again, m) {
			t.Errorf("%+v is read again as %+v, %v", m, again, err)
		}
	})
}
