package train

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"mp/data"
)

func TestChooseSamplesMatchesSorting(t *testing.T) {
	for _, images := range []int{3, 9, 10, 11, 20_000} {
		sorted := make([]int32, images)
		for i := range sorted {
			sorted[i] = int32(i)
		}
		slices.SortFunc(sorted, func(a, b int32) int { return cmp.Compare(data.Fingerprint(a), data.Fingerprint(b)) })
		for _, held := range []int{0, 2} {
			got := chooseSamples(images, slices.Sorted(slices.Values(sorted[:held])))
			if want := sorted[held:min(held+sampleImages, images)]; !slices.Equal(got, want) {
				t.Errorf("%d images, %d held out: got %v, want %v", images, held, got, want)
			}
		}
	}
}

func TestEverCollapsedMatchesEachEpoch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 500 {
		var ledger Ledger
		want := false
		for range 8 {
			e := LedgerEntry{Images: 4, Top1: random.Uint64N(4)}
			if isValidated := random.IntN(3) > 0; isValidated {
				e.HeldOut, e.Robust = 100, 20*random.Uint64N(5)
			}
			ledger = append(ledger, e)
			if want = want || ledger.Collapsed(); ledger.EverCollapsed() != want {
				t.Fatalf("EverCollapsed is %t for %+v", !want, ledger)
			}
		}
	}
}
