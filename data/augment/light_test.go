package augment

import (
	"math"
	"testing"

	"mp/ops/pixel"
)

func TestLightAlternatesFlipsAndOnlyShifts(t *testing.T) {
	for _, side := range []int{32, 128} {
		r, err := NewRecipe("light")
		if err != nil {
			t.Fatal(err)
		}
		r.From = side
		first := 0
		for sample := range int32(400) {
			m, next := r.Draw(1, 0, sample, side).Map, r.Draw(1, 1, sample, side).Map
			if m[0] < 0 == (next[0] < 0) {
				t.Fatalf("%d px: sample %d is mirrored in both epochs or in neither", side, sample)
			}
			if m[0] < 0 {
				first++
			}
			area := math.Abs(float64(m[0]) * float64(m[4]) / pixel.One / pixel.One)
			if area != 1 || m[2]%pixel.One != 0 || m[5]%pixel.One != 0 {
				t.Fatalf("%d px: sample %d has the map %v", side, sample, m)
			}
		}
		if first < 160 || first > 240 {
			t.Errorf("%d px: the first epoch mirrors %d of 400 images", side, first)
		}
	}
}
