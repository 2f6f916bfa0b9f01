package adversarial

import "testing"

func TestOnlyFooledImagesCanBeUndone(t *testing.T) {
	o := &outcome{labels: []int64{0, 0, 0, 0}}
	o.Attacked = [][]int{{1}, {1}, {0}, {1}}
	if got := o.countUndone([]int{0, 1, 0, 2}); got != 1 {
		t.Errorf("got %d images, want 1", got)
	}
}
