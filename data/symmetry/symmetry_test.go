package symmetry

import (
	"math/rand/v2"
	"strconv"
	"testing"
)

// drawnImages has perClass images of each class, with an arrow of random position, size and colours.
type drawnImages struct {
	classes, perClass int
	seed              uint64
	// pointsLeft gives the direction of an arrow. r may be used for a random one.
	pointsLeft func(class int, r *rand.Rand) bool
	copies     int // of each image
}

func (d drawnImages) Len() int        { return d.classes * d.perClass }
func (d drawnImages) Label(i int) int { return i / d.perClass }

func (d drawnImages) Classes() (names []string) {
	for class := range d.classes {
		names = append(names, strconv.Itoa(class))
	}
	return names
}

// Thumbnail gives each pair of classes its own background, so that only their direction tells them apart.
func (d drawnImages) Thumbnail(i, size int) []byte {
	distinct := d.perClass / max(d.copies, 1)
	r := rand.New(rand.NewPCG(d.seed, uint64(d.Label(i)*d.perClass+i%distinct)))
	pair := d.Label(i) / 2
	background := []int{40 * (pair % 3), 40 * (pair / 3 % 3), 40 * (pair / 9)}
	length := 8 + r.IntN(8)
	left := r.IntN(size - length)
	middle := length/2 + r.IntN(size-length)
	brightness := 160 + r.IntN(80)

	rgb := make([]byte, 3*size*size)
	for k := range rgb {
		x, y := k/3%size-left, k/3/size-middle
		rgb[k] = byte(background[k%3] + r.IntN(16))
		if x < length && 2*max(y, -y) <= x {
			rgb[k] = byte(brightness + r.IntN(16))
		}
	}
	if d.pointsLeft(d.Label(i), r) {
		return rgb
	}
	return mirror(rgb)
}

func TestOnlyDirectedClassesAreDetected(t *testing.T) {
	byClass := func(class int, _ *rand.Rand) bool { return class%2 == 0 }
	random := func(_ int, r *rand.Rand) bool { return r.IntN(2) == 0 }
	firstPair := func(class int, r *rand.Rand) bool { return class == 0 || class > 1 && random(class, r) }

	for name, c := range map[string]struct {
		images drawnImages
		want   bool
	}{
		"left and right":          {images: drawnImages{classes: 2, perClass: 50, pointsLeft: byClass}, want: true},
		"ten of each":             {images: drawnImages{classes: 2, perClass: 10, pointsLeft: byClass}, want: true},
		"one pair of many":        {images: drawnImages{classes: 20, perClass: 60, pointsLeft: firstPair}, want: true},
		"either direction":        {images: drawnImages{classes: 6, perClass: 50, pointsLeft: random}},
		"copies":                  {images: drawnImages{classes: 6, perClass: 50, pointsLeft: random, copies: 10}},
		"one image of each class": {images: drawnImages{classes: 2, perClass: 1, pointsLeft: byClass}},
	} {
		t.Run(name, func(t *testing.T) {
			for c.images.seed = range uint64(3) {
				got, err := DependsOnDirection(t.Context(), c.images)
				if err != nil {
					t.Fatal(err)
				}
				if got != c.want {
					t.Errorf("seed %d: got %t, want %t", c.images.seed, got, c.want)
				}
			}
		})
	}
}
