package sharding

import (
	"math"
	"testing"
)

func TestEpochCountsImagesAndUpdates(t *testing.T) {
	for name, c := range map[string]struct {
		epoch           Epoch
		images, updates int
	}{
		"full batches":             {Epoch{SplitImages: 12, Batch: 4}, 12, 3},
		"incomplete batch":         {Epoch{SplitImages: 13, Batch: 4}, 13, 4},
		"dropped batch":            {Epoch{SplitImages: 13, Batch: 4, DropLast: true}, 12, 3},
		"nothing to drop":          {Epoch{SplitImages: 4, Batch: 4, DropLast: true}, 4, 1},
		"only batch is kept":       {Epoch{SplitImages: 3, Batch: 4, DropLast: true}, 3, 1},
		"held out":                 {Epoch{SplitImages: 13, HeldOut: 2, Batch: 4}, 11, 3},
		"held out before dropping": {Epoch{SplitImages: 13, HeldOut: 2, Batch: 4, DropLast: true}, 8, 2},
		"unknown dataset":          {Epoch{HeldOut: 2, Batch: 4}, 0, 0},
		"largest batch":            {Epoch{SplitImages: 13, Batch: math.MaxInt}, 13, 1},
	} {
		t.Run(name, func(t *testing.T) {
			if got := c.epoch.Images(); got != c.images {
				t.Errorf("got %d images, want %d", got, c.images)
			}
			if got := c.epoch.Updates(); got != c.updates {
				t.Errorf("got %d updates, want %d", got, c.updates)
			}
		})
	}
}
