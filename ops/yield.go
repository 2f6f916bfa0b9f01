package ops

// #include "csrc/ops.h"
import "C"

import (
	"context"
	"time"
)

// DoYielding is Do for a long task with its own number of intra-op threads, and without TF32. f calls yield between its steps. If other
// work is waiting, it then runs with the device's own settings for as long as the step took. Calls must not overlap.
func (d *Device) DoYielding(ctx context.Context, threads int, f func(s *Scope, yield func()) error) error {
	return d.Do(ctx, func(s *Scope) error {
		tf32, since := false, time.Now()
		swap := func(threads int) {
			c := &Scope{device: d, parent: s} // unlike a child, it also works after s has failed
			defer c.Close()
			if tf32 = c.TF32(tf32); threads != d.now {
				c.Fail(check(C.mp_set_threads(C.int(threads), &c.message()[0]), "set threads", c.message()))
				d.now = threads
			}
		}
		swap(threads)
		defer func() { swap(d.Threads()) }()
		return f(s, func() {
			select {
			case other := <-d.work:
				turn, cancel := context.WithTimeout(ctx, time.Since(since))
				defer cancel()
				defer C.mp_set_grad_enabled(C.mp_set_grad_enabled(1))
				for swap(d.Threads()); other != nil; {
					other()
					select {
					case other = <-d.work:
					case <-turn.Done():
						other = nil
					}
				}
				swap(threads)
			default:
			}
			since = time.Now()
		})
	})
}
