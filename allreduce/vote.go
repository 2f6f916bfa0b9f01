package allreduce

import (
	"context"
	"math/bits"
)

// Voter computes maxima of short vectors over all members of a Group.
type Voter interface {
	// Max is Group.Max for at most MaxMessageBytes. An error breaks the Group.
	Max(ctx context.Context, data []byte) error
}

// VotePartners returns the ranks with which a member exchanges its maximum so far, in order, so that
// all members learn the overall one. The largest power of two of them run recursive doubling, which
// is a binary tree toward each member. Every other member has one of those as a proxy, before and
// after. That takes log2(size) hops, and two more if size is not a power of two.
func VotePartners(rank, size int) []int {
	core := 1 << (bits.Len(uint(size)) - 1)
	if rank >= core {
		return []int{rank - core, rank - core}
	}
	var partners []int
	for distance := 1; distance < core; distance *= 2 {
		partners = append(partners, rank^distance)
	}
	if extra := rank + core; extra < size {
		return append(append([]int{extra}, partners...), extra)
	}
	return partners
}
