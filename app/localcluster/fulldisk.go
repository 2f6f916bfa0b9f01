package localcluster

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"time"

	"mp/coordinator/membership"
	"mp/internal/ctxtime"
	"mp/internal/diskfull"
	"mp/internal/fspath"
	"mp/run/metrics"
)

// fullDiskFilter is a Sink that shows one warning for a full disk, which the workers, the coordinator and the logs each
// report repeatedly. Their own messages become details.
type fullDiskFilter struct {
	next metrics.Sink
	dir  string // of the run

	mu         sync.Mutex
	isReported bool
	savedSince int // checkpoints since the last failure
}

// savesAfterRecovery is the number of consecutive checkpoints that show that there is space again. One is not enough,
// because a best checkpoint is smaller than the others.
const savesAfterRecovery = 2

// Emit forwards e.
func (f *fullDiskFilter) Emit(e metrics.Event) {
	switch m := e.Message; {
	case m == nil:
	case m.Warning && diskfull.FindCause(m.Text) != nil:
		f.report(diskfull.FindCause(m.Text))
		e.Message = &metrics.Message{Topic: m.Topic, Text: m.Text, Detail: true}
	case m.Topic == membership.TopicDisk && !m.Warning: // a worker's scratch folder has space, but the run may not
		e.Message = &metrics.Message{Topic: m.Topic, Text: m.Text, Detail: true}
	case m.Topic == membership.TopicCheckpoint && !m.Warning:
		f.countSave()
	}
	f.next.Emit(e)
}

func (f *fullDiskFilter) countSave() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.savedSince++
	if f.savedSince >= savesAfterRecovery {
		f.isReported = false
	}
}

func (f *fullDiskFilter) report(cause error) {
	f.mu.Lock()
	isRepeated := f.isReported
	f.isReported = true
	f.savedSince = 0
	f.mu.Unlock()
	if isRepeated {
		return
	}
	f.next.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindMessage, Message: &metrics.Message{
		Topic: membership.TopicDisk, Warning: true, Text: fmt.Sprintf("cannot write to %s: %v", f.dir, cause),
		Advice: "free up space and leave this command running: it then saves its progress and continues",
	}})
}

// watch reports a disk that is too full for the coordinator to pass on any event. It returns when ctx is done.
func (f *fullDiskFilter) watch(ctx context.Context) {
	const minLogSpace = 1 << 20
	for ctxtime.Sleep(ctx, time.Second) == nil {
		if free, size, err := fspath.Space(f.dir); err == nil && size > 0 && free < minLogSpace {
			f.report(syscall.ENOSPC)
		}
	}
}

// startWatching runs watch until stop is called.
func (f *fullDiskFilter) startWatching(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { f.watch(ctx) })
	return func() {
		cancel()
		watcher.Wait()
	}
}
