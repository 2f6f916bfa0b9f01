package measure

import (
	"slices"
	"testing"
)

func TestKeptImagesAreCorrectAndOfDifferentClasses(t *testing.T) {
	labels := []int64{0, 0, 0, 0, 1, 1, 2, 2}
	f := Result{Clean: [][]int{{0}, {0}, {0}, {0}, {0}, {1}, {2}, {2}}}
	f.keepImages([]float32{0, 1, 2, 3, 4, 5, 6, 7}, labels, ImageSelection{First: 3})
	if want := []float32{0, 5, 6}; !slices.Equal(f.Images, want) {
		t.Errorf("got the images %v, want %v", f.Images, want)
	}
}
