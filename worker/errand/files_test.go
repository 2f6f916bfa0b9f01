package errand

import (
	"testing"

	"mp/data/input"
)

func TestAResultMustFitItsPart(t *testing.T) {
	p := Part{Order: Order{Inputs: []input.Spec{input.Default(32)}}, Batch: Batch{IDs: []int32{7, 8}}}
	two, top := make([]float64, 2), [][]int{{1}, {2}}
	for name, change := range map[string]func(*Found){
		"":                    func(*Found) {},
		"too few rows":        func(f *Found) { f.Clean = f.Clean[:1] },
		"an empty row":        func(f *Found) { f.After = [][]int{{1}, {}} },
		"a missing image":     func(f *Found) { f.Kept = []int{0} },
		"an image outside it": func(f *Found) { f.Kept, f.Images = []int{2}, make([]float32, 3*32*32) },
	} {
		f := Found{Clean: top, After: top, Linf: two, L2: two, L1: two}
		if change(&f); (f.check(p) == nil) != (name == "") {
			t.Errorf("%q: %v", name, f.check(p))
		}
	}
}
