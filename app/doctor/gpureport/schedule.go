package gpureport

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"

	"mp/internal/host"
)

// The bytes to allow for one process of a check. Most are those of CUDA's libraries, and of a family's activations.
const (
	hostBytesPerProcess = 3 << 30
	gpuBytesPerProcess  = 5 << 30
)

// countSlots returns the number of processes that may compute at the same time, with one thread each.
func (s *suite) countSlots() int {
	slots := uint64(host.Local.Cores())
	if total, free := host.Local.Memory(); total > 0 {
		slots = min(slots, free/hostBytesPerProcess)
	}
	if !s.isCPU() {
		slots = min(slots, s.devices.Memory/gpuBytesPerProcess)
	}
	return int(max(slots, 1))
}

// schedule calls run with the index of each check, in order, as soon as the check's processes have slots. A check that
// needs more than there are runs alone. No check starts once ctx is done. schedule returns when all calls have.
func schedule(ctx context.Context, checks []check, slots int, run func(index int)) {
	free := semaphore.NewWeighted(int64(slots))
	var running sync.WaitGroup
	defer running.Wait()
	for i, c := range checks {
		needed := int64(slots)
		if c.processes > 0 {
			needed = int64(min(c.processes, slots))
		}
		if free.Acquire(ctx, needed) != nil {
			return
		}
		running.Go(func() {
			defer free.Release(needed)
			run(i)
		})
	}
}
