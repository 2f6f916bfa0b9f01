package metrics

import "time"

// Meter measures the speed of a run and estimates its end. It reads no clock: the caller gives the time.
type Meter struct {
	start  time.Time // when the first update here began
	first  int       // updates done before
	done   int
	left   func(done int) float64
	last   time.Time     // of the last call
	images int           // since the last Rate
	worked time.Duration // since then, without pauses
}

// NewMeter starts after done updates. left returns the work that remains after a number of updates, in any unit.
func NewMeter(done int, left func(done int) float64, now time.Time) *Meter {
	return &Meter{start: now, first: done, done: done, left: left, last: now}
}

// Update notes one update made of so many images.
func (m *Meter) Update(images int, now time.Time) {
	m.done++
	m.images += images
	m.worked, m.last = m.worked+now.Sub(m.last), now
}

// Rate is images per second since the last Rate.
func (m *Meter) Rate(now time.Time) float64 {
	rate := perSecond(m.images, m.worked+now.Sub(m.last))
	m.images, m.worked, m.last = 0, 0, now
	return rate
}

// Pause takes the time since the last update out of the next Rate: after a validation, or while members change. The
// estimate of the end counts it.
func (m *Meter) Pause(now time.Time) { m.last = now }

// ETA is the time to the end of the run, as fast as it has gone here so far, pauses included; 0 before the first update.
func (m *Meter) ETA(now time.Time) time.Duration {
	left := m.left(m.done)
	here := m.left(m.first) - left
	if here <= 0 {
		return 0
	}
	return time.Duration(float64(now.Sub(m.start)) / here * left)
}

func perSecond(n int, d time.Duration) float64 {
	if d <= 0 {
		return 0
	}
	return float64(n) / d.Seconds()
}
