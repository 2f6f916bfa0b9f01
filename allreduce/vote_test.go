package allreduce

import (
	"math/big"
	"testing"
)

// simulateVote returns the longest chain of messages in a vote, and checks that every member learns every vote.
func simulateVote(t *testing.T, size int) (longest int) {
	partners, hops, known := make([][]int, size), make([]int, size), make([]big.Int, size)
	for rank := range size {
		partners[rank] = VotePartners(rank, size)
		known[rank].SetBit(&known[rank], rank, 1)
	}
	awaits := func(a, b int) bool { return len(partners[a]) > 0 && partners[a][0] == b }
	for advanced := true; advanced; {
		advanced = false
		for a := range size {
			if len(partners[a]) == 0 || !awaits(partners[a][0], a) {
				continue
			}
			b := partners[a][0]
			known[b].Set(known[a].Or(&known[a], &known[b]))
			hops[a], hops[b] = max(hops[a], hops[b]+1), max(hops[b], hops[a]+1)
			partners[a], partners[b], advanced = partners[a][1:], partners[b][1:], true
		}
	}
	for rank := range size {
		if len(partners[rank]) > 0 {
			t.Fatalf("rank %d of %d waits forever", rank, size)
		}
		if votes := &known[rank]; int(votes.Add(votes, big.NewInt(1)).TrailingZeroBits()) != size {
			t.Fatalf("rank %d of %d misses a vote", rank, size)
		}
		longest = max(longest, hops[rank])
	}
	return longest
}

func TestVoteTakesFewHops(t *testing.T) {
	if hops := simulateVote(t, 64); hops != 6 {
		t.Errorf("64 members need %d hops, want 6", hops)
	}
	for size := 1; size <= 200; size++ {
		if hops := simulateVote(t, size); hops > 12 {
			t.Errorf("%d members need %d hops, want at most 12", size, hops)
		}
	}
}
