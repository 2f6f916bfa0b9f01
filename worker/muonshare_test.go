package worker

import (
	"testing"

	"mp/model/optim"
	"mp/protocol/mppb"
)

func TestAssignMuonShare(t *testing.T) {
	working, idle := &mppb.Member{Shards: []uint32{0}}, &mppb.Member{}
	gpu, cpu := memberState{Transport: &transportSupport{}}, memberState{}
	for _, c := range []struct {
		name    string
		members []*mppb.Member
		last    memberState
		want    [3]int // indices by rank
		count   int
	}{
		{"three GPUs", []*mppb.Member{working, working, working}, gpu, [3]int{0, 1, 2}, 3},
		{"one without shards", []*mppb.Member{idle, working, working}, gpu, [3]int{-1, 0, 1}, 2},
		{"only one with shards", []*mppb.Member{idle, working, idle}, gpu, [3]int{}, 0},
		{"a CPU", []*mppb.Member{working, working, working}, cpu, [3]int{}, 0},
	} {
		for rank, index := range c.want {
			got := assignMuonShare(c.members, []memberState{gpu, gpu, c.last}, rank)
			if want := (optim.Share{Index: index, Count: c.count}); got != want {
				t.Errorf("%s: rank %d has %+v, want %+v", c.name, rank, got, want)
			}
		}
	}
}
