package ops

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	torch "github.com/wangkuiyi/gotorch"
)

// Other work runs between a long task's steps with the device's usual settings: its thread count,
// TF32 and autograd, even if the long task has disabled autograd.
func TestDoYieldingRunsOtherWork(t *testing.T) {
	d, err := OpenDevice(DeviceConfig{GPU: CPU, Threads: 2})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	ctx := t.Context()
	started, done := make(chan struct{}), make(chan error, 1)
	var phase, threads, ran atomic.Int64
	_ = d.Do(ctx, func(s *Scope) error { s.TF32(true); return nil }) // as training with --precision tf32 does
	err = d.DoYielding(ctx, 1, func(s *Scope, yield func()) error {
		if d.activeThreads != 1 || d.tf32 {
			t.Errorf("the long task computes with %d threads and TF32 %t, want 1 and false", d.activeThreads, d.tf32)
		}
		yield() // no task is waiting
		phase.Store(1)
		go func() {
			close(started)
			err := d.Do(ctx, func(s *Scope) error {
				ran.Store(phase.Load())
				threads.Store(int64(d.activeThreads))
				if !d.tf32 {
					t.Error("other work has lost TF32")
				}
				x := s.Leaf(From(s, []float32{3}, 1))
				if got := Values[float32](s, s.Grad(s.Sum(s.Mul(x, x)), x)[0]); len(got) != 1 || got[0] != 6 {
					t.Errorf("during a long task the gradient is %v, want 6", got)
				}
				return s.Err()
			})
			if err == nil {
				err = d.SetThreads(ctx, 3)
			}
			done <- err
		}()
		<-started
		s.NoGrad(func() {
			for len(done) == 0 { // the other goroutine may submit its work at any time
				yield()
			}
			x := s.Leaf(From(s, []float32{3}, 1))
			if y := s.Mul(x, x); Defined(y) && recordsGradient(s, y) {
				t.Error("autograd is enabled in NoGrad after yielding")
			}
		})
		if d.activeThreads != 1 || d.tf32 {
			t.Errorf("after yielding, the long task computes with %d threads and TF32 %t, want 1 and false", d.activeThreads, d.tf32)
		}
		phase.Store(2)
		return nil
	})
	if err := errors.Join(err, <-done); err != nil {
		t.Fatal(err)
	}
	if ran.Load() != 1 || threads.Load() != 2 {
		t.Errorf("the other work ran in phase %d with %d threads, want phase 1 and 2 threads", ran.Load(), threads.Load())
	}
	err = d.Do(ctx, func(*Scope) error { threads.Store(int64(d.activeThreads)); return nil })
	hasNewThreads := threads.Load() == 3 && d.Threads() == 3
	if err != nil || !hasNewThreads || !d.tf32 {
		t.Errorf("after the long task: got %d threads, TF32 %t, error %v; want 3 threads and TF32", threads.Load(), d.tf32, err)
	}
}

// recordsGradient reports whether y can be differentiated.
func recordsGradient(s *Scope, y torch.Tensor) bool {
	c := s.Child()
	c.Grad(c.Sum(y), y)
	failed := c.err != nil
	c.err = nil
	c.Close()
	return !failed
}

// Other work gets the device for as long as the long task's step took, not just for one call.
func TestDoYieldingSharesTimeEvenly(t *testing.T) {
	d, err := OpenDevice(DeviceConfig{GPU: CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	ctx, cancel := context.WithCancel(t.Context())
	calls, ended := 0, make(chan struct{})
	go func() { // submits work continuously
		defer close(ended)
		for d.Do(ctx, func(*Scope) error { calls++; return nil }) == nil {
		}
	}()
	before, after := 0, 0
	err = d.DoYielding(ctx, 1, func(_ *Scope, yield func()) error {
		for calls == before { // wait for the other goroutine to start
			yield()
		}
		before = calls
		for after = calls; after == before; after = calls { // it may not have submitted its next call yet
			time.Sleep(20 * time.Millisecond) // simulates a step
			yield()
		}
		return nil
	})
	cancel()
	<-ended
	if err != nil || after-before < 2 {
		t.Errorf("%d other calls ran in one time slice, want at least 2; error %v", after-before, err)
	}
}
