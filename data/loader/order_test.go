package loader

import (
	"fmt"
	"slices"
	"testing"

	"mp/data"
)

// An image that repeats within an epoch is augmented differently each time, and the shards together
// cover the epoch.
func TestLoaderWithBalancedSampler(t *testing.T) {
	m := newFakeImages(20, 3)
	list := &relabeled{m, []int{0, 1, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2}}
	s, err := data.NewBalancedSampler(list, nil, 7, 8)
	if err != nil {
		t.Fatal(err)
	}
	l := mustLoader(t, Config{Images: list, Sampler: s, Recipe: mustRecipe(t, "best"), Seed: 3, Shards: 2, Epochs: 1})
	var ids, draws []int32
	keys, warps := map[uint64]bool{}, map[string]bool{}
	for {
		b, err := l.Next(t.Context())
		if err == ErrEnd {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		for i, id := range b.IDs {
			if b.Labels[i] != int64(list.labels[id]) {
				t.Errorf("image %d has label %d, want %d", id, b.Labels[i], list.labels[id])
			}
			keys[b.Keys[i]] = true
			warps[fmt.Sprint(b.Warps[i])] = true
		}
		ids, draws = append(ids, b.IDs...), append(draws, b.Draws...)
		b.Release()
	}
	if !slices.Equal(ids, s.Order(0)) {
		t.Errorf("got IDs %v, want %v", ids, s.Order(0))
	}
	slices.Sort(draws)
	if len(slices.Compact(draws)) != 20 || len(keys) != 20 || len(warps) != 20 {
		t.Errorf("%d draws, %d keys and %d distinct warps; want 20 of each", len(slices.Compact(draws)), len(keys), len(warps))
	}
}

// relabeled overrides the labels of fakeImages.
type relabeled struct {
	*fakeImages
	labels []int
}

func TestLoaderWithSubsetSampler(t *testing.T) {
	s, err := data.NewSubsetSampler([]int32{3, 5, 8}, 9, 2)
	if err != nil {
		t.Fatal(err)
	}
	if got := append(s.Batch(4, 0), s.Batch(4, 1)...); !slices.Equal(got, []int32{3, 5, 8}) || s.At(4, 2) != 8 || s.Steps() != 2 {
		t.Errorf("got %v, last image %d, in %d steps", got, s.At(4, 2), s.Steps())
	}
	m := newFakeImages(9, 3)
	l := mustLoader(t, Config{Images: m, Sampler: s, Recipe: mustRecipe(t, "none"), Epochs: 1})
	b, err := l.Next(t.Context())
	if err != nil || !slices.Equal(b.IDs, []int32{3, 5}) {
		t.Errorf("the loader delivers %v, %v", b.IDs, err)
	}
}

func (r *relabeled) Label(i int) int { return r.labels[i] }
