package rpc

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mp/allreduce"
	"mp/allreduce/inproc"
	"mp/protocol/trust"
)

// onRanks calls f for n ranks concurrently, and returns their errors.
func onRanks(n int, f func(rank int) error) []error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for rank := range n {
		wg.Go(func() { errs[rank] = f(rank) })
	}
	wg.Wait()
	return errs
}

func mustOnRanks(t *testing.T, n int, f func(rank int) error) {
	t.Helper()
	if err := errors.Join(onRanks(n, f)...); err != nil {
		t.Fatal(err)
	}
}

func formVoters(t *testing.T, groups []allreduce.Group) []allreduce.Voter {
	voters := make([]allreduce.Voter, len(groups))
	mustOnRanks(t, len(groups), func(rank int) (err error) {
		voters[rank], err = groups[rank].(allreduce.Splitter).FormVoter(t.Context())
		return err
	})
	return voters
}

func TestVoteReachesAllInFewExchanges(t *testing.T) {
	for size, want := range map[int]uint64{7: 4, 64: 6} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			groups := formGroup(t, newNodes(t, size, ""), Config{})
			voters := formVoters(t, groups)
			mustOnRanks(t, size, func(rank int) error {
				votes := make([]byte, size)
				votes[rank] = 1
				err := voters[rank].Max(t.Context(), votes)
				if slices.Contains(votes, 0) {
					t.Errorf("rank %d has the votes %v", rank, votes)
				}
				g := groups[rank].(*group)
				exchanges := g.max.seq * uint64(size-1)
				for _, pair := range g.subrings {
					exchanges += pair.max.seq
				}
				if exchanges > want {
					t.Errorf("rank %d needs %d exchanges, want at most %d", rank, exchanges, want)
				}
				return err
			})
		})
	}
}

func TestVoteMeasuresAStraggler(t *testing.T) {
	const size, late, delay = 8, 5, 50 * time.Millisecond
	groups := formGroup(t, newNodes(t, size, ""), Config{})
	voters := formVoters(t, groups)
	mustOnRanks(t, size, func(rank int) error {
		if rank == late {
			for len(voters[late].(*voter).pairs[late^1].max.in) == 0 {
				time.Sleep(time.Millisecond)
			}
			time.Sleep(delay)
		}
		return voters[rank].Max(t.Context(), []byte{0})
	})
	if got := groups[late].Skew()[late]; got < delay {
		t.Errorf("the skew is %v, want at least %v", got, delay)
	}
}

func TestVoteBlamesOnlyTheLostMember(t *testing.T) {
	const size, lost = 11, 6
	groups := formGroup(t, newNodes(t, size, ""), Config{})
	voters := formVoters(t, groups)
	errs := onRanks(size, func(rank int) error {
		if rank == lost {
			return groups[lost].Close()
		}
		return voters[rank].Max(t.Context(), []byte{0})
	})
	for _, err := range slices.Delete(errs, lost, lost+1) {
		if cause, ok := errors.AsType[*allreduce.PeerError](err); !ok || cause.Rank != lost {
			t.Errorf("got %v, want an error of rank %d", err, lost)
		}
	}
}

// hostMachine is an allreduce.Machine for one shard in host memory.
type hostMachine struct {
	ctx       context.Context
	plan      *allreduce.Hierarchy
	local     allreduce.Group
	format    allreduce.Format
	in, out   []float32
	exponents map[int][]byte // by bucket, as is integers; the parts of all members
	integers  map[int][]int32
	shard     int
}

var referenceKernels = allreduce.Kernels{}.WithDefaults()

// bucketOf returns a bucket's elements of x, and their exponents.
func (m *hostMachine) bucketOf(x []float32, bucket int) ([]float32, []byte) {
	n := m.plan.BucketBlocks * allreduce.Block
	x = x[bucket*n : min(len(x), (bucket+1)*n)]
	return x, m.exponents[bucket][:(len(x)+allreduce.Block-1)/allreduce.Block]
}

func (m *hostMachine) formatOf(bucket, block int) allreduce.Quantizer {
	return m.format.At((bucket*m.plan.BucketBlocks + block) * allreduce.Block)
}

// keepOwnPart zeroes the other members' parts, so that another reduction is an all-gather.
func keepOwnPart[T any](g allreduce.Group, parts []T) []T {
	n := len(parts) / g.Size()
	clear(parts[:n*g.Rank()])
	clear(parts[n*(g.Rank()+1):])
	return parts[n*g.Rank():][:n:n]
}

func (m *hostMachine) ScatterExponents(bucket int) ([]byte, error) {
	m.exponents[bucket] = make([]byte, m.plan.PartBlocks*m.local.Size())
	x, e := m.bucketOf(m.in, bucket)
	referenceKernels.Exponents(e, x)
	for b := range e {
		m.formatOf(bucket, b).RoundUp(e[b:][:1])
	}
	err := m.local.Max(m.ctx, m.exponents[bucket])
	return keepOwnPart(m.local, m.exponents[bucket]), err
}

func (m *hostMachine) ScatterIntegers(bucket int) ([]int32, error) {
	err := m.local.Max(m.ctx, m.exponents[bucket])
	q := make([]int32, len(m.exponents[bucket])*allreduce.Block)
	x, e := m.bucketOf(m.in, bucket)
	for b := range e {
		f := m.formatOf(bucket, b)
		referenceKernels.Quantize(q[b*allreduce.Block:], x[b*allreduce.Block:], e[b:][:1], f.Bits, f.Offset(m.shard), false)
	}
	m.integers[bucket], err = q, errors.Join(err, m.local.Sum(m.ctx, q))
	return keepOwnPart(m.local, q), err
}

func (m *hostMachine) Gather(bucket int) error {
	err := m.local.Sum(m.ctx, m.integers[bucket])
	x, e := m.bucketOf(m.out, bucket)
	for b := range e {
		referenceKernels.Dequantize(x[b*allreduce.Block:], m.integers[bucket][b*allreduce.Block:], e[b:][:1], m.formatOf(bucket, b).Bits)
	}
	return err
}

// newHostMachines gives each member a random shard and a plan. machines has one letter per member.
func newHostMachines(ctx context.Context, machines string, length int) []*hostMachine {
	var names []string
	for _, name := range machines {
		names = append(names, string(name))
	}
	members, r, byMachine := make([]*hostMachine, len(names)), rand.New(rand.NewPCG(1, 2)), allreduce.RanksByMachine(names)
	for _, ranks := range byMachine {
		for i, local := range inproc.New(len(ranks)) {
			m := &hostMachine{
				ctx: ctx, plan: allreduce.NewHierarchy(byMachine, ranks[i], length), local: local, format: allreduce.NewFormat(len(names)),
				in: make([]float32, length), out: make([]float32, length), exponents: map[int][]byte{}, integers: map[int][]int32{},
			}
			for block := range slices.Chunk(m.in, allreduce.Block) {
				scale := float32(int(1) << r.IntN(20))
				for j := range block {
					block[j] = scale * (r.Float32() - 0.5)
				}
			}
			members[ranks[i]] = m
		}
	}
	return members
}

// The listeners accept only TLS, so the lanes are encrypted.
func TestHierarchyEqualsFlatRing(t *testing.T) {
	identity, err := cachedWorkerIdentity()
	if err != nil {
		t.Fatal(err)
	}
	for machines, length := range map[string]int{"aabb": 1, "aaaaaaaabbbbbbb": 30_001, "abbbccccc": 10_007, "ababa": 600_000, "abcd": 1000, "aabcdefg": 300_000} {
		t.Run(machines, func(t *testing.T) {
			var nodes []*testNode
			for range machines {
				nodes = append(nodes, newNodeWithTLS(t, "", identity.ServerConfig(trust.Worker)))
			}
			ctx, groups := t.Context(), formGroup(t, nodes, Config{Dial: identity.WrapDialer(trust.DialTCP, trust.Worker)})
			members := newHostMachines(ctx, machines, length)
			mustOnRanks(t, len(groups), func(rank int) error {
				m, want := members[rank], make([]float32, length)
				if err := m.plan.Connect(ctx, groups[rank].(allreduce.Splitter)); err != nil {
					return err
				}
				terms := allreduce.Terms{Total: len(groups), Shards: []int{rank}, Vectors: [][]float32{m.in}}
				err := errors.Join(m.plan.Sum(ctx, m, m.format), allreduce.SumShards(ctx, groups[rank], terms, want))
				if !slices.Equal(m.out, want) {
					t.Errorf("rank %d: the sum differs from the flat ring's", rank)
				}
				return err
			})
		})
	}
}

// gatedRing starts its sums only once gate has returned.
type gatedRing struct {
	allreduce.Streamer
	gate func(ctx context.Context) error
}

func (r gatedRing) SumStream(ctx context.Context, n int, s allreduce.Stream) error {
	if err := r.gate(ctx); err != nil {
		return err
	}
	return r.Streamer.SumStream(ctx, n, s)
}

func TestAllBucketsAreInFlight(t *testing.T) {
	const buckets, length = 3, 600_000
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	groups := formGroup(t, newNodes(t, 2, ""), Config{})
	members := newHostMachines(ctx, "ab", length)
	mustOnRanks(t, 2, func(rank int) error {
		m := members[rank]
		if err := m.plan.Connect(ctx, groups[rank].(allreduce.Splitter)); err != nil {
			return err
		}

		var started atomic.Int32
		allStarted := make(chan struct{})
		waitForAll := func(ctx context.Context) error {
			if started.Add(1) == buckets {
				close(allStarted)
			}
			select {
			case <-allStarted:
				return nil
			case <-ctx.Done():
				return fmt.Errorf("%d of %d buckets are in flight", started.Load(), buckets)
			}
		}
		rings := m.plan.Lanes[0].Rings
		for i, ring := range rings {
			rings[i] = gatedRing{Streamer: ring, gate: waitForAll}
		}
		return m.plan.Sum(ctx, m, m.format)
	})
}

func TestFlatRingSurvivesFailedLanes(t *testing.T) {
	for _, fault := range []string{"unreachable", "reset"} {
		t.Run(fault, func(t *testing.T) {
			var blocked atomic.Bool
			groups := formGroup(t, newNodes(t, 4, ""), Config{Dial: func(ctx context.Context, address string) (net.Conn, error) {
				if blocked.Load() {
					return nil, errors.New("no route")
				}
				return trust.DialTCP(ctx, address)
			}})
			ctx, abort := context.WithCancel(t.Context())
			defer abort()
			if fault == "unreachable" {
				blocked.Store(true)
				time.AfterFunc(50*time.Millisecond, abort)
			}
			members := newHostMachines(ctx, "aabb", 10_000)
			errs := onRanks(4, func(rank int) error {
				defer abort() // as the vote would
				m := members[rank]
				if err := m.plan.Connect(ctx, groups[rank].(allreduce.Splitter)); err != nil {
					return err
				}
				if rank == 1 {
					m.plan.Lanes[0].Rings[0].(*group).sockets[0].Close()
				}
				return m.plan.Sum(ctx, m, m.format)
			})
			if rank := slices.Index(errs, nil); rank >= 0 {
				t.Errorf("rank %d completed the sum", rank)
			}
			mustOnRanks(t, 4, func(rank int) error { return groups[rank].Sum(t.Context(), []int32{1}) })
		})
	}
}
