package augment

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"math"
	"runtime"
	"testing"

	"mp/data"
	"mp/ops/pixel"
)

// A change of these warps needs a new arithmetic.Revision.
func TestWarpsGolden(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("other architectures use fused multiply-add, which rounds some coordinates differently")
	}
	for name, want := range map[string]string{
		"none":           "8859d2ad985ac34b",
		"flip":           "8d9b175d02930d7a",
		"course":         "73cf964cbb71b320",
		"best":           "1d874a99d873eee5",
		"strong":         "840f171be5ccdf8e",
		"144 bilinear":   "802cdc2bd4710474",
		"256 nearest":    "7aa4136849ed3409",
		"160 random":     "310db01b50dc5d69",
		"none, bilinear": "8859d2ad985ac34b",
	} {
		p, err := NewRecipe(name)
		switch name {
		case "144 bilinear":
			p, err = NewValRecipe(144, "bilinear")
		case "256 nearest":
			p, err = NewValRecipe(256, "nearest")
		case "160 random":
			p, err = NewValRecipe(160, "random")
		case "none, bilinear":
			p, err = NewValRecipe(0, "bilinear")
		}
		if err != nil {
			t.Fatal(err)
		}
		all := sha256.New()
		for _, size := range []int{32, 96, 128, 200} {
			warps := make([]pixel.Warp, 500)
			for i := range warps {
				warps[i] = p.SampleWarp(7, i%3, int32(i), size)
			}
			p.Mix(7, 1, 2, 0, warps, size)
			for _, w := range warps {
				if err := binary.Write(all, binary.LittleEndian, w); err != nil {
					t.Fatal(err)
				}
			}
		}
		if got := hex.EncodeToString(all.Sum(nil)[:8]); got != want {
			t.Errorf("%s: got checksum %s, want %s", name, got, want)
		}
	}
}

// At any record size, a warp covers the same region, up to rounding to pixels.
func TestWarpsScaleWithRecordSize(t *testing.T) {
	const n = 400
	for _, name := range []string{"none", "mirror", "flip", "course", "best", "strong"} {
		usual, large := mustRecipe(t, name), mustRecipe(t, name)
		for _, side := range []int{16, 224, 1024} {
			large.SourceSize = side
			mismatches, size := 0, 96
			records := make([]byte, side*side*3)
			for i := range int32(n) {
				a, b := usual.SampleWarp(3, 1, i, size), large.SampleWarp(3, 1, i, size)
				if i < 40 {
					spec := pixel.OutSpec{RecordSize: side, Size: size}
					if err := pixel.GatherBytes(make([]byte, size*size*3), records, []int32{0}, []pixel.Warp{b}, spec); err != nil {
						t.Fatalf("%s of %d pixels: %v", name, side, err)
					}
				}
				same := coversSameRegion(a.Map, b.Map, side, size)
				if b.Map = a.Map; !same || a != b {
					mismatches++
				}
			}
			// A crop attempt may fit only one of the sizes, which shifts all later random numbers.
			if mismatches > n/10 {
				t.Errorf("%s of %d pixels: %d of %d warps differ from those for %d pixels", name, side, mismatches, n, data.ImageSize)
			}
		}
	}
}

// coversSameRegion reports whether two maps send the output's corners to the same relative
// positions, to within two pixels. usual is for a record of data.ImageSize pixels and large for one
// of side pixels.
func coversSameRegion(usual, large [6]int32, side, size int) bool {
	tolerance := 2/float64(min(side, data.ImageSize)) + 0.001
	for _, at := range [][2]float64{{-0.5, -0.5}, {float64(size) - 0.5, -0.5}, {-0.5, float64(size) - 0.5}} {
		for _, m := range []int{0, 3} {
			relativePos := func(w [6]int32, side int) float64 {
				return ((float64(w[m])*at[0]+float64(w[m+1])*at[1]+float64(w[m+2]))/pixel.One + 0.5) / float64(side)
			}
			if math.Abs(relativePos(usual, data.ImageSize)-relativePos(large, side)) > tolerance {
				return false
			}
		}
	}
	return true
}

func mustRecipe(t testing.TB, name string) Recipe {
	t.Helper()
	p, err := NewRecipe(name)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestMirrorOnlyFlips(t *testing.T) {
	const side, n = 16, 200
	p := mustRecipe(t, "mirror")
	p.SourceSize = side
	record, flipped := make([]byte, side*side*3), make([]byte, side*side*3)
	for i := range record {
		record[i], flipped[i/(3*side)*3*side+(side-1-i/3%side)*3+i%3] = byte(i), byte(i)
	}
	counts := map[string]int{}
	for i := range int32(n) {
		got := make([]byte, len(record))
		warps := []pixel.Warp{p.SampleWarp(3, 1, i, side)}
		if err := pixel.GatherBytes(got, record, []int32{0}, warps, pixel.OutSpec{RecordSize: side, Size: side}); err != nil {
			t.Fatal(err)
		}
		counts[string(got)]++
	}
	if same, other := counts[string(record)], counts[string(flipped)]; same+other != n || min(same, other) < n/3 {
		t.Errorf("of %d images, %d are unchanged and %d flipped; want half each", n, same, other)
	}
}
