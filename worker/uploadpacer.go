package worker

import (
	"context"
	"io"
	"sync"
	"time"
)

const (
	// minUploadFraction is the upload's bytes per step, relative to the sum's, on a link that is never idle.
	minUploadFraction = 0.05
	// unpacedBytes of each checkpoint are sent at once.
	unpacedBytes = 1 << 20
	// maxPacedTime bounds how much older the stored checkpoint gets.
	maxPacedTime = time.Minute
)

// linkUse describes a step's use of the link between machines.
type linkUse struct {
	sumBytes float64
	busy     time.Duration // with the sum
	step     time.Duration
}

// spareBytes estimates what the link could carry in the rest of the step.
func (u linkUse) spareBytes() float64 {
	idle := u.step - u.busy
	return u.sumBytes * max(minUploadFraction, idle.Seconds()/max(u.busy, time.Microsecond).Seconds())
}

// uploadPacer keeps a checkpoint's upload out of the sum's bandwidth. After each step it releases as many bytes as the
// link can carry before the next sum. Without steps it does not delay the upload. It is safe for concurrent use.
type uploadPacer struct {
	changed chan struct{} // wakes wait

	mu        sync.Mutex
	allowance float64   // bytes; negative after a read that exceeded it
	stepsEnd  time.Time // when steps count as stopped, unless another one ends before
	deadline  time.Time // when the current checkpoint is no longer paced
}

func newUploadPacer() *uploadPacer { return &uploadPacer{changed: make(chan struct{}, 1)} }

// startCheckpoint paces the next upload.
func (p *uploadPacer) startCheckpoint() {
	p.update(func() {
		p.allowance = unpacedBytes
		p.deadline = time.Now().Add(maxPacedTime)
	})
}

// release lets the current upload proceed at full speed.
func (p *uploadPacer) release() { p.update(func() { p.deadline = time.Time{} }) }

// endStep must be called when a step's sum is complete, and the link therefore idle.
func (p *uploadPacer) endStep(use linkUse) {
	p.update(func() {
		spare := use.spareBytes()
		p.allowance = max(p.allowance, min(spare, p.allowance+spare)) // Unused bandwidth cannot be saved.
		p.stepsEnd = time.Now().Add(2 * use.step)
	})
}

func (p *uploadPacer) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// wait blocks until the upload may send this many bytes.
func (p *uploadPacer) wait(ctx context.Context, bytes int) error {
	for {
		delay := p.take(bytes)
		if delay <= 0 {
			return nil
		}
		select {
		case <-p.changed:
		case <-time.After(delay):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// take charges bytes to the allowance, or returns the time until pacing ends.
func (p *uploadPacer) take(bytes int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.allowance > 0 {
		p.allowance -= float64(bytes)
		return 0
	}
	return min(time.Until(p.stepsEnd), time.Until(p.deadline))
}

// pace returns file with reads that wait for p, which may be nil.
func (p *uploadPacer) pace(ctx context.Context, file io.ReaderAt) io.ReaderAt {
	if p == nil {
		return file
	}
	return pacedFile{file, func(bytes int) error { return p.wait(ctx, bytes) }}
}

// pacedFile is a file whose reads wait for a pacer.
type pacedFile struct {
	file io.ReaderAt
	wait func(bytes int) error
}

func (f pacedFile) ReadAt(b []byte, offset int64) (int, error) {
	if err := f.wait(len(b)); err != nil {
		return 0, err
	}
	return f.file.ReadAt(b, offset)
}
