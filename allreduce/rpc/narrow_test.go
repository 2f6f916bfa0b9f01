package rpc

import (
	"context"
	"fmt"
	"math"
	"math/bits"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"mp/allreduce"
	"mp/allreduce/inproc"
	"mp/protocol/trust"
)

// sumByDefinition is the sum of DESIGN.md in float64, for the fine format. It omits a dithered rounding, whose unit it returns.
func sumByDefinition(members []*hostMachine, n allreduce.Narrowing) (out, tolerance []float32) {
	length := len(members[0].in)
	for lo := 0; lo < length; lo += allreduce.Block {
		hi := min(lo+allreduce.Block, length)
		largest := 0.0
		for _, m := range members {
			largest = max(largest, float64(slices.Max(m.in[lo:hi])), -float64(slices.Min(m.in[lo:hi])))
		}
		isNarrow := lo+allreduce.Block <= n.Len && n.Bits > 0
		width := 31
		if isNarrow {
			width = map[int]int{16: 15, 8: 15, 6: 13}[n.Bits]
		}
		_, exponent := math.Frexp(largest)
		unit := math.Ldexp(1, exponent-width+bits.Len(uint(len(members))))

		sums := make([]float64, hi-lo)
		for shard, m := range members {
			offset := math.Round((float64(shard)+0.5)/float64(len(members))*65536) / 65536
			for i, x := range m.in[lo:hi] {
				if isNarrow {
					sums[i] += math.Floor(float64(x)/unit + offset)
				} else {
					sums[i] += math.RoundToEven(float64(x) / unit)
				}
			}
		}

		divisor := 1.0
		if isNarrow && n.Bits < 16 {
			divisor = math.Ceil(max(1, slices.Max(sums), -slices.Min(sums)) / float64(int(1)<<(n.Bits-1)-1))
		}
		for _, sum := range sums {
			out = append(out, float32(sum*unit))
			tolerance = append(tolerance, float32((divisor-1)*unit))
		}
	}
	return out, tolerance
}

func TestNarrowSumsAgreeOnEveryTransport(t *testing.T) {
	for machines, length := range map[string]int{"a": 3000, "ab": 900, "aaa": 50_001, "abc": 40_007, "aabbb": 300_000} {
		for _, narrowing := range []allreduce.Narrowing{{}, {Bits: 16}, {Bits: 8}, {Bits: 6}} {
			t.Run(fmt.Sprintf("%s with %+v", machines, narrowing), func(t *testing.T) {
				var nodes []*testNode
				for _, name := range machines {
					nodes = append(nodes, newNode(t, string(name)))
				}
				ctx := t.Context()
				rings := formGroup(t, nodes, Config{Packs: narrowing.Bits != 16})
				local := inproc.New(len(nodes))
				members := newHostMachines(ctx, machines, length)
				narrowing.Len = length * 7 / 8
				want := make([]float32, length)
				alone := allreduce.Terms{Total: len(nodes), Narrowing: narrowing}
				for rank, m := range members {
					m.shard = rank
					alone.Shards = append(alone.Shards, rank)
					alone.Vectors = append(alone.Vectors, m.in)
				}
				if err := allreduce.SumShards(ctx, inproc.New(1)[0], alone, want); err != nil {
					t.Fatal(err)
				}
				defined, tolerance := sumByDefinition(members, narrowing)
				for i := range want {
					if len(members) <= allreduce.MaxFineShards && math.Abs(float64(want[i]-defined[i])) > float64(tolerance[i]) {
						t.Fatalf("element %d is %g, want %g within %g", i, want[i], defined[i], tolerance[i])
					}
				}

				mustOnRanks(t, len(nodes), func(rank int) error {
					m := members[rank]
					m.format = allreduce.NewFormat(len(nodes)).Narrow(len(nodes), narrowing)
					if err := m.plan.Connect(ctx, rings[rank].(allreduce.Splitter)); err != nil {
						return err
					}
					check := func(transport string, err error) {
						if err != nil {
							t.Errorf("rank %d, %s: %v", rank, transport, err)
						}
						if !slices.Equal(m.out, want) {
							t.Errorf("rank %d, %s: the sum differs from that of one member", rank, transport)
						}
						clear(m.out)
					}
					terms := allreduce.Terms{Total: len(nodes), Narrowing: narrowing, Shards: []int{rank}, Vectors: [][]float32{m.in}}
					check("ring", allreduce.SumShards(ctx, rings[rank], terms, m.out))
					check("in process", allreduce.SumShards(ctx, local[rank], terms, m.out))
					check("hierarchy", m.plan.Sum(ctx, m, m.format))
					return nil
				})
			})
		}
	}
}

type writeCounter struct {
	net.Conn
	bytes *atomic.Int64
}

func (c writeCounter) Write(b []byte) (int, error) {
	c.bytes.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func TestNarrowSumsSendFewerBytes(t *testing.T) {
	const length = 1 << 18
	// Two shards of normal values need most of their bits, so packing saves little here.
	for _, c := range []struct {
		narrowing   allreduce.Narrowing
		packs       bool
		least, most float64
	}{
		{allreduce.Narrowing{}, false, 31.4, 32.6},
		{allreduce.Narrowing{Bits: 16}, false, 15.7, 16.3},
		{allreduce.Narrowing{Bits: 8}, false, 11.8, 12.3},
		{allreduce.Narrowing{}, true, 28, 31},
		{allreduce.Narrowing{Bits: 16}, true, 12, 15},
		{allreduce.Narrowing{Bits: 6}, true, 7, 9},
	} {
		var sent atomic.Int64
		rings := formGroup(t, newNodes(t, 2, ""), Config{Packs: c.packs, Dial: func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := trust.DialTCP(ctx, address)
			return writeCounter{conn, &sent}, err
		}})
		members := newHostMachines(t.Context(), "ab", length)
		mustOnRanks(t, 2, func(rank int) error {
			return members[rank].plan.Connect(t.Context(), rings[rank].(allreduce.Splitter))
		})
		narrowing := c.narrowing
		narrowing.Len = length
		for transport, sum := range map[string]func(rank int) error{
			"ring": func(rank int) error {
				terms := allreduce.Terms{Total: 2, Narrowing: narrowing, Shards: []int{rank}, Vectors: [][]float32{members[rank].in}}
				return allreduce.SumShards(t.Context(), rings[rank], terms, members[rank].out)
			},
			"hierarchy": func(rank int) error {
				m := members[rank]
				m.format = m.format.Narrow(2, narrowing)
				return m.plan.Sum(t.Context(), m, m.format)
			},
		} {
			sent.Store(0)
			mustOnRanks(t, 2, sum)
			if got := 8 * float64(sent.Load()) / 2 / length; got < c.least || got > c.most {
				t.Errorf("%s, %+v: a member sends %.2f bits per element", transport, c, got)
			}
		}
	}
}
