package worker

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"mp/allreduce"
	"mp/allreduce/inproc"
)

// slowGroup is a group whose operations take a fixed time.
type slowGroup struct {
	allreduce.Group
	delay time.Duration
}

func (g slowGroup) Max(context.Context, []byte) error {
	<-time.After(g.delay)
	return nil
}

func (g slowGroup) SumStream(_ context.Context, n int, s allreduce.Stream) error {
	q := make([]int32, n)
	if err := s.Load(q, 0); err != nil {
		return err
	}
	<-time.After(g.delay)
	s.Store(q, 0)
	return nil
}

// Overlapping operations count once, and waiting for gradients in Load does not count.
func TestBusyTimeCountsOverlapOnce(t *testing.T) {
	const takes = 50 * time.Millisecond
	count := 0
	g := &meteredGroup{Group: slowGroup{inproc.New(1)[0], takes}, onProgress: func() { count++ }}
	streamer, ok := g.withStreaming().(allreduce.Streamer)
	if !ok {
		t.Fatal("the wrapper of a Streamer is not a Streamer")
	}
	start := time.Now()
	end := g.beginOp() // a second operation that encloses the first
	if err := g.Max(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	end()
	if busy, all := g.endStep(), time.Since(start); busy < takes || busy > all {
		t.Errorf("overlapping operations: busy for %v, want between %v and %v", busy, takes, all)
	}
	load := 4 * takes
	start = time.Now()
	err := streamer.SumStream(t.Context(), 1, allreduce.Stream{
		Load:  func([]int32, int) error { <-time.After(load); return nil },
		Store: func([]int32, int) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	if busy, all := g.endStep(), time.Since(start); busy < takes || busy > all-load {
		t.Errorf("stream: busy for %v of %v, want at least %v, without the %v in Load", busy, all, takes, load)
	}
	if count < 4 {
		t.Errorf("%d progress reports, want one per operation and chunk", count)
	}
	broken := errors.New("broken")
	if err := streamer.SumStream(t.Context(), 1, allreduce.Stream{Load: func([]int32, int) error { return broken }}); !errors.Is(err, broken) {
		t.Errorf("got %v, want Load's error", err)
	}
	if g.active != 0 {
		t.Errorf("%d active operations after all have finished, want 0", g.active)
	}
}

func TestMeteredGroupDoesNotAddStreaming(t *testing.T) {
	g := &meteredGroup{Group: struct{ allreduce.Group }{inproc.New(1)[0]}, onProgress: func() {}}
	if _, ok := g.withStreaming().(allreduce.Streamer); ok {
		t.Error("the wrapper of a plain Group is a Streamer")
	}
}

func TestPauseDoesNotCountAsSkew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var wg sync.WaitGroup
		for rank, member := range inproc.New(2) {
			wg.Go(func() {
				g := &meteredGroup{Group: member, onProgress: func() {}}
				sumWithRank1Late := func(by time.Duration) {
					time.Sleep(time.Duration(rank) * by)
					if err := g.Sum(t.Context(), []int32{1}); err != nil {
						t.Error(err)
					}
				}
				sumWithRank1Late(time.Hour) // a validation
				g.endPause()
				sumWithRank1Late(time.Minute)
				if got, want := g.endStep(), time.Duration(1-rank)*time.Minute; got != want {
					t.Errorf("rank %d: got busy time %s, want %s", rank, got, want)
				}
				sumWithRank1Late(time.Second)
				g.endStep()
				if got := g.arrivalSkew.seconds; got != float64(rank) {
					t.Errorf("rank %d: got skew %g s, want %d", rank, got, rank)
				}
			})
		}
		wg.Wait()
	})
}
