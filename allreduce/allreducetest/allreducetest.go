// Package allreducetest is the conformance suite for implementations of allreduce.Group.
package allreducetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"mp/allreduce"
	"mp/test/testenv"
)

// Factory returns the n members of a new group and closes them when the test finishes.
type Factory func(t testing.TB, n int) []allreduce.Group

// Run tests the groups that newGroup creates. A transport that splits vectors into chunks should
// also run it with tiny chunks.
func Run(t *testing.T, newGroup Factory) {
	sizes := []int{1, 2, 3, 4, 7}
	closeRuns := 20
	if testenv.Race { // the race detector is slow, and four members are enough
		sizes = sizes[:4]
		closeRuns = 5
	}
	for _, n := range sizes {
		t.Run(fmt.Sprint(n, " members"), func(t *testing.T) {
			g := newGroup(t, n)
			for _, length := range []int{0, 1, 10, 10007} {
				testSum(t, g, length)
				testMax(t, g, length)
			}
			testExchange(t, g)
			testConcurrentStreams(t, g)
			testSumShards(t, g)
			testNonFinite(t, g)
			for i, m := range g {
				if m.Rank() != i || m.Size() != n || len(m.Skew()) != n {
					t.Errorf("member %d of %d reports rank %d, size %d and %d skew entries", i, n, m.Rank(), m.Size(), len(m.Skew()))
				}
			}
		})
	}
	t.Run("member leaves", func(t *testing.T) { testMemberLeaves(t, newGroup(t, 3)) })
	t.Run("close after the last sum", func(t *testing.T) {
		for range closeRuns {
			testCloseAfterSum(t, newGroup(t, 3))
		}
	})
	t.Run("member never arrives", func(t *testing.T) { testMemberNeverArrives(t, newGroup(t, 3)) })
	t.Run("cancelled context", func(t *testing.T) { testCancel(t, newGroup(t, 2)) })
	t.Run("close during a collective", func(t *testing.T) { testCloseDuringCollective(t, newGroup(t, 2)) })
	t.Run("length mismatch", func(t *testing.T) {
		testLengthMismatch(t, newGroup(t, 3), func(m allreduce.Group) error {
			return m.Sum(context.Background(), make([]int32, 10+m.Rank()))
		})
		testLengthMismatch(t, newGroup(t, 2), func(m allreduce.Group) error {
			return m.Max(context.Background(), make([]byte, 1000*m.Rank()))
		})
	})
	t.Run("oversized message", func(t *testing.T) { testOversizedMessage(t, newGroup(t, 2)) })
	t.Run("straggler", func(t *testing.T) { testSkew(t, newGroup(t, 3)) })
	t.Run("no goroutine leak", func(t *testing.T) { testNoGoroutineLeak(t, newGroup) })
}

// testSum runs three consecutive sums on one group.
func testSum(t *testing.T, g []allreduce.Group, length int) {
	t.Helper()
	for round := range 3 {
		vectors := make([][]int32, len(g))
		want := make([]int32, length)
		for r := range vectors {
			vectors[r] = make([]int32, length)
			for i := range vectors[r] {
				vectors[r][i] = int32((r + 1) * (i + round*7 - 3))
				want[i] += vectors[r][i]
			}
		}
		requireNoErrors(t, runOnAll(g, func(m allreduce.Group) error { return m.Sum(context.Background(), vectors[m.Rank()]) }))
		for r := range vectors {
			if !slices.Equal(vectors[r], want) {
				t.Fatalf("%d elements, round %d, member %d: sum is wrong", length, round, r)
			}
		}
	}
}

func testMax(t *testing.T, g []allreduce.Group, length int) {
	t.Helper()
	vectors := make([][]byte, len(g))
	want := make([]byte, length)
	for r := range vectors {
		vectors[r] = make([]byte, length)
		for i := range vectors[r] {
			vectors[r][i] = byte((i*31 + r*97) % 256)
			want[i] = max(want[i], vectors[r][i])
		}
	}
	requireNoErrors(t, runOnAll(g, func(m allreduce.Group) error { return m.Max(context.Background(), vectors[m.Rank()]) }))
	for r := range vectors {
		if !bytes.Equal(vectors[r], want) {
			t.Fatalf("%d elements, member %d: maximum is wrong", length, r)
		}
	}
}

// testExchange exchanges messages of different lengths, up to the maximum.
func testExchange(t *testing.T, g []allreduce.Group) {
	t.Helper()
	for _, scale := range []int{0, 1, 300, allreduce.MaxMessageBytes / len(g)} {
		message := func(r int) []byte { return bytes.Repeat([]byte{byte(r + 1)}, scale*(r+1)) }
		got := make([][][]byte, len(g))
		requireNoErrors(t, runOnAll(g, func(m allreduce.Group) (err error) {
			got[m.Rank()], err = m.Exchange(context.Background(), message(m.Rank()))
			return err
		}))
		for r := range g {
			if len(got[r]) != len(g) {
				t.Fatalf("member %d got %d messages, want %d", r, len(got[r]), len(g))
			}
			for from := range g {
				if !bytes.Equal(got[r][from], message(from)) {
					t.Fatalf("member %d got a wrong message of %d bytes from %d, want %d bytes", r, len(got[r][from]), from, len(message(from)))
				}
			}
		}
	}
}

// testConcurrentStreams runs Max and Sum concurrently.
func testConcurrentStreams(t *testing.T, g []allreduce.Group) {
	t.Helper()
	ctx := context.Background()
	requireNoErrors(t, runOnAll(g, func(m allreduce.Group) error {
		var maxErr error
		var wg sync.WaitGroup
		wg.Go(func() {
			for i := range 20 {
				b := []byte{byte(m.Rank()), byte(i)}
				if maxErr = m.Max(ctx, b); maxErr == nil && b[0] != byte(len(g)-1) {
					maxErr = fmt.Errorf("maximum of ranks is %d", b[0])
				}
			}
		})
		for i := range 20 {
			v := []int32{int32(i), 1}
			if err := m.Sum(ctx, v); err != nil || v[1] != int32(len(g)) {
				return fmt.Errorf("sum %d: %v: %w", i, v, err)
			}
		}
		wg.Wait()
		return maxErr
	}))
}

// testSumShards checks that SumShards, the fixed-point sum of the members' shard vectors (Terms), is
// bit-identical to a single member's result, with and without streaming.
func testSumShards(t *testing.T, g []allreduce.Group) {
	t.Helper()
	const total, length = 5, 20_000 // Many buckets, so that a member waits for sums whose exponents its peers do not have yet.
	vectors := make([][]float32, total)
	for s := range vectors {
		vectors[s] = make([]float32, length)
		for i := range vectors[s] {
			vectors[s][i] = float32((s*2654435761+i*40503)%100003)/float32(1+i%17) - 3000
		}
	}
	sum := func(m allreduce.Group, n int) ([]float32, error) {
		terms := allreduce.Terms{Total: total, Bucket: 4 * allreduce.Block}
		for s := m.Rank(); s < total; s += n {
			terms.Shards = append(terms.Shards, s)
			terms.Vectors = append(terms.Vectors, vectors[s])
		}
		out := make([]float32, length)
		return out, allreduce.SumShards(context.Background(), m, terms, out)
	}
	want, err := sum(singleMember{}, 1)
	if err != nil {
		t.Fatal(err)
	}
	for name, wrap := range map[string]func(allreduce.Group) allreduce.Group{
		"unwrapped": func(m allreduce.Group) allreduce.Group { return m },
		// The wrapper hides the streaming method, SumStream, so that each bucket gets its own Sum.
		"bucket by bucket": func(m allreduce.Group) allreduce.Group { return struct{ allreduce.Group }{m} },
	} {
		requireNoErrors(t, runOnAll(g, func(m allreduce.Group) error {
			got, err := sum(wrap(m), len(g))
			if err == nil && !slices.Equal(got, want) {
				err = fmt.Errorf("SumShards (%s) differs from a single member's result", name)
			}
			return err
		}))
	}
}

// testNonFinite checks that all members locate a non-finite value and that the group remains
// usable.
func testNonFinite(t *testing.T, g []allreduce.Group) {
	t.Helper()
	bad := len(g) - 1
	for _, value := range []float32{float32(math.NaN()), float32(math.Inf(-1)), 1} {
		errs := runOnAll(g, func(m allreduce.Group) error {
			vector := make([]float32, 20*allreduce.Block)
			if m.Rank() == bad {
				vector[2000] = value
			}
			terms := allreduce.Terms{Total: len(g), Shards: []int{m.Rank()}, Vectors: [][]float32{vector}, Bucket: 3 * allreduce.Block}
			return allreduce.SumShards(context.Background(), m, terms, make([]float32, len(vector)))
		})
		for r, err := range errs {
			var e *allreduce.NotFiniteError
			want := allreduce.NotFiniteError{Rank: bad, Shard: bad, Element: 2000}
			if located := errors.As(err, &e) && *e == want; located != (value != 1) {
				t.Fatalf("member %d got %v for %g in element 2000 of rank %d's shard", r, err, value, bad)
			}
		}
	}
}

// singleMember is a minimal group of size one.
type singleMember struct{ allreduce.Group }

func (singleMember) Rank() int                          { return 0 }
func (singleMember) Size() int                          { return 1 }
func (singleMember) Max(context.Context, []byte) error  { return nil }
func (singleMember) Sum(context.Context, []int32) error { return nil }

func testMemberLeaves(t *testing.T, g []allreduce.Group) {
	g[2].Close()
	sum := func(m allreduce.Group) error { return m.Sum(context.Background(), make([]int32, 10)) }
	for i, err := range runOnAll(g[:2], sum) {
		if !errors.Is(err, allreduce.ErrBroken) {
			t.Errorf("member %d got %v, want ErrBroken", i, err)
		}
	}
	for i, m := range g {
		if err := m.Sum(context.Background(), nil); !errors.Is(err, allreduce.ErrBroken) {
			t.Errorf("member %d's later sum got %v, want ErrBroken", i, err)
		}
		if err := m.Max(context.Background(), nil); !errors.Is(err, allreduce.ErrBroken) {
			t.Errorf("member %d's later maximum got %v, want ErrBroken", i, err)
		}
		if _, err := m.Exchange(context.Background(), nil); !errors.Is(err, allreduce.ErrBroken) {
			t.Errorf("member %d's later exchange got %v, want ErrBroken", i, err)
		}
		if err := m.Close(); err != nil {
			t.Errorf("member %d's Close got %v", i, err)
		}
	}
}

func testCloseAfterSum(t *testing.T, g []allreduce.Group) {
	t.Helper()
	requireNoErrors(t, runOnAll(g, func(m allreduce.Group) error {
		defer m.Close()
		return m.Sum(context.Background(), make([]int32, 3000))
	}))
}

func testMemberNeverArrives(t *testing.T, g []allreduce.Group) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	if err := g[0].Sum(ctx, make([]int32, 10)); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, allreduce.ErrBroken) {
		t.Errorf("the waiting member got %v, want its context's error and ErrBroken", err)
	}
	for _, m := range g[1:] {
		if err := m.Sum(context.Background(), make([]int32, 10)); !errors.Is(err, allreduce.ErrBroken) {
			t.Errorf("a late member got %v, want ErrBroken", err)
		}
	}
}

func testCancel(t *testing.T, g []allreduce.Group) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := g[0].Max(ctx, make([]byte, 10)); !errors.Is(err, context.Canceled) || !errors.Is(err, allreduce.ErrBroken) {
		t.Errorf("the cancelled member got %v, want its context's error and ErrBroken", err)
	}
	if err := g[1].Max(context.Background(), make([]byte, 10)); !errors.Is(err, allreduce.ErrBroken) {
		t.Errorf("the other member got %v, want ErrBroken", err)
	}
}

func testCloseDuringCollective(t *testing.T, g []allreduce.Group) {
	errs := make(chan error)
	for _, m := range g {
		go func() { errs <- m.Max(context.Background(), make([]byte, 10)) }()
		go func() {
			if m == g[0] { // member 1 never joins this sum
				errs <- m.Sum(context.Background(), make([]int32, 10))
			}
		}()
	}
	for range g {
		if err := <-errs; err != nil {
			t.Errorf("Max: %v", err)
		}
	}
	g[0].Close()
	if err := <-errs; !errors.Is(err, allreduce.ErrBroken) {
		t.Errorf("the pending sum of the closed member got %v, want ErrBroken", err)
	}
	if err := g[1].Sum(context.Background(), make([]int32, 10)); !errors.Is(err, allreduce.ErrBroken) {
		t.Errorf("the other member got %v, want ErrBroken", err)
	}
}

func testLengthMismatch(t *testing.T, g []allreduce.Group, f func(allreduce.Group) error) {
	t.Helper()
	gotErrLength := false
	for i, err := range runOnAll(g, f) {
		if !errors.Is(err, allreduce.ErrBroken) {
			t.Errorf("member %d got %v, want ErrBroken", i, err)
		}
		gotErrLength = gotErrLength || errors.Is(err, allreduce.ErrLength)
	}
	if !gotErrLength {
		t.Error("no member got ErrLength")
	}
}

func testOversizedMessage(t *testing.T, g []allreduce.Group) {
	if _, err := g[0].Exchange(context.Background(), make([]byte, allreduce.MaxMessageBytes+1)); !errors.Is(err, allreduce.ErrTooLong) {
		t.Errorf("got %v, want ErrTooLong", err)
	}
	requireNoErrors(t, runOnAll(g, func(m allreduce.Group) error {
		_, err := m.Exchange(context.Background(), []byte("short"))
		return err
	}))
}

// testSkew delays member 1 and checks that Skew, the total time that the group has waited for each
// member, blames member 1 alone. Load can delay other members too, so the delay doubles until the
// result is unambiguous.
func testSkew(t *testing.T, g []allreduce.Group) {
	skews := make([][]time.Duration, len(g))
	for delay := 20 * time.Millisecond; delay < time.Minute; delay *= 2 {
		requireNoErrors(t, runOnAll(g, func(m allreduce.Group) error {
			if err := m.Sum(context.Background(), make([]int32, 5)); err != nil { // barrier
				return err
			}
			before := m.Skew()
			if m.Rank() == 1 {
				<-time.After(delay)
			}
			err := m.Sum(context.Background(), make([]int32, 50000))
			after := m.Skew()
			for r := range after {
				after[r] -= before[r]
			}
			skews[m.Rank()] = after
			return err
		}))
		blamesMember1 := func(skew []time.Duration) bool {
			othersOnTime := skew[0] < delay/3 && skew[2] < delay/3
			return othersOnTime && skew[1] > delay*2/3 && skew[1] < delay*2
		}
		if blamesMember1(skews[0]) && blamesMember1(skews[1]) && blamesMember1(skews[2]) {
			return
		}
	}
	t.Errorf("got skews %v, want a delay for member 1 only", skews)
}

// testNoGoroutineLeak checks that closed groups leave no goroutines behind.
func testNoGoroutineLeak(t *testing.T, newGroup Factory) {
	before := runtime.NumGoroutine()
	t.Run("groups", func(t *testing.T) {
		for range 3 {
			testCloseAfterSum(t, newGroup(t, 4))
			g := newGroup(t, 3)
			g[1].Close()
			g[0].Close()
		}
	})
	deadline := time.Now().Add(2 * time.Minute)
	for runtime.NumGoroutine() > before {
		if time.Now().After(deadline) {
			stacks := make([]byte, 1<<20)
			stacks = stacks[:runtime.Stack(stacks, true)]
			t.Fatalf("%d goroutines before, %d after:\n%s", before, runtime.NumGoroutine(), strings.TrimSpace(string(stacks)))
		}
		runtime.Gosched()
	}
}

// requireNoErrors fails the test if any member returned an error.
func requireNoErrors(t *testing.T, errs []error) {
	t.Helper()
	for i, err := range errs {
		if err != nil {
			t.Fatalf("member %d: %v", i, err)
		}
	}
}

// runOnAll calls f concurrently for every member and returns the errors by rank.
func runOnAll(g []allreduce.Group, f func(allreduce.Group) error) []error {
	errs := make([]error, len(g))
	var wg sync.WaitGroup
	for i, m := range g {
		wg.Go(func() { errs[i] = f(m) })
	}
	wg.Wait()
	return errs
}
