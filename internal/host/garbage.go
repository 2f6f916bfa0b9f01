package host

import (
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

// garbageLimit is held during LimitGarbage, because the setting belongs to the process.
var garbageLimit sync.Mutex

// LimitGarbage keeps the heap within 10 % or 12 MiB of its live size until stop is called. By default
// Go lets it double, which is too much for the list of a large dataset.
func LimitGarbage() (stop func()) {
	if !garbageLimit.TryLock() {
		return func() {}
	}

	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() { adjustGCPercent(stopped) })
	return func() {
		close(stopped)
		wg.Wait()
		garbageLimit.Unlock()
	}
}

func adjustGCPercent(stopped <-chan struct{}) {
	const minPercent, minGarbage = 10, 12 << 20
	samples := []metrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples)
	original := int(samples[0].Value.Uint64())
	current := original

	for {
		select {
		case <-stopped:
			if current != original {
				debug.SetGCPercent(original)
			}
			return
		case <-time.After(50 * time.Millisecond):
		}

		metrics.Read(samples)
		live := max(int(samples[1].Value.Uint64()), 1)
		if wanted := min(max(100*minGarbage/live, minPercent), original); wanted != current {
			current = wanted
			debug.SetGCPercent(current)
		}
	}
}
