package membership

import (
	"slices"
	"testing"
)

func TestPodsOfOneNodeAreAdjacent(t *testing.T) {
	var candidates []candidate
	for id, machine := range []string{"a/boot1", "b/boot2", "c/boot1", "d/boot2", "bare", "b/boot2"} {
		w := &Worker{ID: uint64(id), Hello: Hello{Machine: machine}}
		candidates = append(candidates, candidate{worker: w, hasState: id > 0})
	}
	new(controller).sortInRingOrder(candidates, false)

	var got []uint64
	for _, c := range candidates {
		got = append(got, c.worker.ID)
	}
	if want := []uint64{1, 5, 3, 2, 0, 4}; !slices.Equal(got, want) {
		t.Errorf("got the order %v, want %v", got, want)
	}
}
