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

// Runs on packs of 128 pixels must repeat those of every earlier version, so what recipes draw for them may never change.
func TestDrawsStayTheSame(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("other processors fuse products and sums, and so round some coordinates otherwise")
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
				warps[i] = p.Draw(7, i%3, int32(i), size)
			}
			p.Mix(7, 1, 2, 0, warps, size)
			for _, w := range warps {
				if err := binary.Write(all, binary.LittleEndian, w); err != nil {
					t.Fatal(err)
				}
			}
		}
		if got := hex.EncodeToString(all.Sum(nil)[:8]); got != want {
			t.Errorf("%s: the draws' sum is %s, want %s", name, got, want)
		}
	}
}

// What is drawn for a larger record shows the same part of it, as far as whole pixels allow.
func TestDrawsGrowWithTheRecord(t *testing.T) {
	const n = 400
	for _, name := range []string{"none", "mirror", "flip", "course", "best", "strong"} {
		usual, large := mustRecipe(t, name), mustRecipe(t, name)
		for _, side := range []int{16, 224, 1024} {
			large.From = side
			other, size := 0, 96
			records := make([]byte, side*side*3)
			for i := range int32(n) {
				a, b := usual.Draw(3, 1, i, size), large.Draw(3, 1, i, size)
				if i < 40 {
					if err := pixel.GatherBytes(make([]byte, size*size*3), records, []int32{0}, []pixel.Warp{b}, pixel.OutSpec{From: side, Size: size}); err != nil {
						t.Fatalf("%s of %d pixels: %v", name, side, err)
					}
				}
				same := sameView(a.Map, b.Map, side, size)
				if b.Map = a.Map; !same || a != b {
					other++
				}
			}
			// A trial of a crop may just fit one of the two, and then what is drawn next differs.
			if other > n/10 {
				t.Errorf("%s of %d pixels: %d of %d draws do something else than of %d pixels", name, side, other, n, data.ImageSize)
			}
		}
	}
}

// sameView says whether two maps show the corners of an output at the same places, the first of a record of ImageSize pixels and the second
// of one of side pixels, within two pixels of either.
func sameView(usual, large [6]int32, side, size int) bool {
	near := 2/float64(min(side, data.ImageSize)) + 0.001
	for _, at := range [][2]float64{{-0.5, -0.5}, {float64(size) - 0.5, -0.5}, {-0.5, float64(size) - 0.5}} {
		for _, m := range []int{0, 3} {
			place := func(w [6]int32, side int) float64 {
				return ((float64(w[m])*at[0]+float64(w[m+1])*at[1]+float64(w[m+2]))/pixel.One + 0.5) / float64(side)
			}
			if math.Abs(place(usual, data.ImageSize)-place(large, side)) > near {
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
	p.From = side
	record, flipped := make([]byte, side*side*3), make([]byte, side*side*3)
	for i := range record {
		record[i], flipped[i/(3*side)*3*side+(side-1-i/3%side)*3+i%3] = byte(i), byte(i)
	}
	counts := map[string]int{}
	for i := range int32(n) {
		got := make([]byte, len(record))
		if err := pixel.GatherBytes(got, record, []int32{0}, []pixel.Warp{p.Draw(3, 1, i, side)}, pixel.OutSpec{From: side, Size: side}); err != nil {
			t.Fatal(err)
		}
		counts[string(got)]++
	}
	if same, other := counts[string(record)], counts[string(flipped)]; same+other != n || min(same, other) < n/3 {
		t.Errorf("of %d images, %d are unchanged and %d flipped; want half each", n, same, other)
	}
}
