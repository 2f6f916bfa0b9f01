package pack

import (
	"bytes"
	"encoding/binary"
	"errors"
	"reflect"
	"slices"
	"testing"
)

// A manifest that is accepted survives a round trip. The checksum is repaired, to reach the code after it.
func FuzzPackManifest(f *testing.F) {
	seed := (&manifest{decoder: 1, createdAt: 5, skipped: []Skipped{{Name: "a.jpg", Reason: "empty", Label: 3}, {Name: "b.png"}}}).encode()
	f.Add(seed[:len(seed)-4])
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := parseManifest(binary.LittleEndian.AppendUint32(slices.Clone(b), crc32c(b)))
		if err != nil {
			if !errors.Is(err, errBadManifest) {
				t.Fatalf("got %v, want errBadManifest", err)
			}
			return
		}
		if again, err := parseManifest(m.encode()); err != nil || !reflect.DeepEqual(again, m) {
			t.Errorf("%+v is read again as %+v, %v", m, again, err)
		}
	})
}

func FuzzParseSplitRecord(f *testing.F) {
	valid := (&SplitRecord{Version: splitRecordVersion, HeldOut: 1, heldOut: []uint64{7}, Trained: []recordedSet{{Size: 32, Images: 2, keys: []uint64{1, 2}}}}).Encode()
	f.Add(valid[:len(valid)-4])
	f.Add([]byte(`{"version":1,"held_out":99999999999}`))
	f.Fuzz(func(t *testing.T, content []byte) {
		r, err := ParseSplitRecord(binary.LittleEndian.AppendUint32(bytes.Clone(content), crc32c(content)))
		if err != nil {
			return
		}
		if again, err := ParseSplitRecord(r.Encode()); err != nil || !reflect.DeepEqual(again, r) {
			t.Errorf("got %+v, %v after a round trip; want %+v", again, err, r)
		}
	})
}
