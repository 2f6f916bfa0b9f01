package bench

import (
	"fmt"
	"slices"
	"testing"
)

func TestFusionAddsSmallShards(t *testing.T) {
	for name, c := range map[string]struct {
		batch, size bool
		want        []string
	}{
		"by default":        {want: []string{"resnet18 16 128", "simplevit 16 128", "resnet18 128 32"}},
		"with --image-size": {size: true, want: []string{"resnet18 16 128", "simplevit 16 128"}},
		"with --batch-size": {batch: true},
	} {
		t.Run(name, func(t *testing.T) {
			o := FusionOptions{ExplicitBatch: c.batch}
			o.Models, o.ExplicitSize = []string{"resnet18", "simplevit"}, c.size
			o.shapes = map[string]modelShape{"resnet18": {size: 128}, "simplevit": {size: 128}}
			var got []string
			for _, shard := range o.listSmallShards() {
				for _, model := range shard.Models {
					got = append(got, fmt.Sprint(model, " ", shard.Batch, shard.specOf(model).Size))
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
