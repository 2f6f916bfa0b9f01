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

// sumByDefinition is the sum of DESIGN.md in float64, for the fine format.
func sumByDefinition(members []*hostMachine, n allreduce.Narrowing) (out []float32) {
	length := len(members[0].in)
	for lo := 0; lo < length; lo += allreduce.Block {
		hi := min(lo+allreduce.Block, length)
		largest := 0.0
		for _, m := range members {
			largest = max(largest, float64(slices.Max(m.in[lo:hi])), -float64(slices.Min(m.in[lo:hi])))
		}
		isNarrow := lo+allreduce.Block <= n.Len
		width := 31
		if isNarrow {
			width = 15
		}
		_, exponent := math.Frexp(largest)
		unit := math.Ldexp(1, exponent-width+bits.Len(uint(len(members))))
		sums := make([]float64, hi-lo)
		for _, m := range members {
			for i, x := range m.in[lo:hi] {
				sums[i] += math.RoundToEven(float64(x) / unit)
			}
		}
		divisor := 1.0
		if isNarrow && n.Encoding == allreduce.Int8 {
			divisor = math.Ceil(max(1, slices.Max(sums), -slices.Min(sums)) / 127)
		}
		for _, sum := range sums {
			out = append(out, float32(math.RoundToEven(sum/divisor)*divisor*unit))
		}
	}
	return out
}

func TestNarrowSumsAgreeOnEveryTransport(t *testing.T) {
	for machines, length := range map[string]int{"a": 3000, "ab": 900, "aaa": 50_001, "abc": 40_007, "aabbb": 300_000} {
		for _, encoding := range []allreduce.Encoding{allreduce.Int16, allreduce.Int8} {
			t.Run(fmt.Sprint(machines, " in encoding ", encoding), func(t *testing.T) {
				var nodes []*testNode
				for _, name := range machines {
					nodes = append(nodes, newNode(t, string(name)))
				}
				ctx := t.Context()
				rings := formGroup(t, nodes, Config{})
				local := inproc.New(len(nodes))
				members := newHostMachines(ctx, machines, length)
				narrowing := allreduce.Narrowing{Len: length * 7 / 8, Encoding: encoding}
				want := sumByDefinition(members, narrowing)

				mustOnRanks(t, len(nodes), func(rank int) error {
					m := members[rank]
					m.format = allreduce.NewFormat(len(nodes), false).Narrow(len(nodes), narrowing)
					if err := m.plan.Connect(ctx, rings[rank].(allreduce.Splitter)); err != nil {
						return err
					}
					check := func(transport string, err error) {
						if err != nil {
							t.Errorf("rank %d, %s: %v", rank, transport, err)
						}
						if !slices.Equal(m.out, want) {
							t.Errorf("rank %d, %s: the sum differs from its definition", rank, transport)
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
	for encoding, want := range map[allreduce.Encoding]float64{allreduce.Int32: 32, allreduce.Int16: 16, allreduce.Int8: 12} {
		var sent atomic.Int64
		rings := formGroup(t, newNodes(t, 2, ""), Config{Dial: func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := trust.DialTCP(ctx, address)
			return writeCounter{conn, &sent}, err
		}})
		members := newHostMachines(t.Context(), "ab", length)
		mustOnRanks(t, 2, func(rank int) error { return members[rank].plan.Connect(t.Context(), rings[rank].(allreduce.Splitter)) })
		narrowing := allreduce.Narrowing{Len: length, Encoding: encoding}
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
			if got := 8 * float64(sent.Load()) / 2 / length; math.Abs(got/want-1) > 0.02 {
				t.Errorf("%s: a member sends %.2f bits per element, want %g", transport, got, want)
			}
		}
	}
}
