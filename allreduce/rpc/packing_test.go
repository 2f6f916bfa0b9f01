package rpc

import (
	"slices"
	"testing"

	"mp/allreduce"
)

const packedSumLen = 20_001

func countUp(factor int) []int32 {
	data := make([]int32, packedSumLen)
	for i := range data {
		data[i] = int32(factor * (i%1000 - 500))
	}
	return data
}

// A member that does not pack stands for an earlier release.
func TestOnlyLinksBetweenWillingMachinesPack(t *testing.T) {
	nodes := []*testNode{newNode(t, "a"), newNode(t, "a"), newNode(t, "b"), newNode(t, "c")}
	rings := formGroupWith(t, nodes, func(n *testNode, c *Config) { c.Packs = n != nodes[3] })
	for rank, want := range []bool{false, true, false, false} {
		if got := rings[rank].(*group).sum.sendsPacked; got != want {
			t.Errorf("rank %d packs: %t, want %t", rank, got, want)
		}
	}

	mustOnRanks(t, len(nodes), func(rank int) error {
		data := countUp(rank + 1)
		err := rings[rank].Sum(t.Context(), data)
		if !slices.Equal(data, countUp(1+2+3+4)) {
			t.Errorf("rank %d has a wrong sum", rank)
		}
		return err
	})
}

func TestDamagedPackedChunksBreakTheGroup(t *testing.T) {
	for name, damage := range map[string]func(packed []byte, n int) int{
		"a flipped bit":     func(packed []byte, n int) int { packed[n-9] ^= 1; return n },
		"a width above 32":  func(packed []byte, n int) int { packed[0] = 200; return n },
		"a missing byte":    func(_ []byte, n int) int { return n - 1 },
		"a byte left over":  func(_ []byte, n int) int { return n + 1 },
		"no content at all": func([]byte, int) int { return 0 },
	} {
		t.Run(name, func(t *testing.T) {
			nodes := newNodes(t, 2, "")
			rings := formGroupWith(t, nodes, func(n *testNode, c *Config) {
				c.Packs = true
				if n == nodes[1] {
					c.Kernels.Pack = func(packed, encoded []byte, e allreduce.Encoding) int {
						return damage(packed, referenceKernels.Pack(packed, encoded, e))
					}
				}
			})

			done := make(chan error)
			go func() { done <- rings[1].Sum(t.Context(), countUp(1)) }()
			checkPeerError(t, rings[0].Sum(t.Context(), countUp(1)), 1, allreduce.KindChecksum)
			<-done
		})
	}
}
