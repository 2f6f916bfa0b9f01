package data

import (
	"fmt"
	"slices"
	"testing"
)

func TestWithoutPartialBatchDropsTheEndOfEachEpoch(t *testing.T) {
	for images, steps := range map[int]int{5: 1, 8: 1, 16: 2, 23: 2} {
		t.Run(fmt.Sprint(images, " images"), func(t *testing.T) {
			all, err := NewSampler(1, images, 8, false)
			if err != nil {
				t.Fatal(err)
			}
			s := all.WithoutPartialBatch()
			if s.Steps() != steps {
				t.Fatalf("got %d steps, want %d", s.Steps(), steps)
			}
			const epoch = 3
			var got []int32
			for step := range steps {
				got = append(got, s.Batch(epoch, step)...)
			}
			if got = append(got, s.DroppedDraws(epoch)...); !slices.Equal(got, all.Order(epoch)) {
				t.Errorf("got %v, want %v", got, all.Order(epoch))
			}
		})
	}
}
