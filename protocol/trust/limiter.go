package trust

import (
	"sync"
	"time"
)

// maxHosts is the number of addresses that get their own bucket. Further addresses share one.
const maxHosts = 4096

// Limiter is a token-bucket rate limiter with one bucket per address. It is safe for concurrent
// use.
type Limiter struct {
	burst, perSecond float64
	now              func() time.Time

	mu    sync.Mutex
	hosts map[string]*bucket
	swept time.Time // when idle buckets were last removed
}

type bucket struct {
	tokens float64
	last   time.Time
}

// NewLimiter returns a limiter with the given bucket size and refill rate. now is its clock.
func NewLimiter(burst, perSecond float64, now func() time.Time) *Limiter {
	return &Limiter{burst: burst, perSecond: perSecond, now: now, hosts: map[string]*bucket{}}
}

// Allow consumes one token from the host's bucket and reports whether one was available.
func (l *Limiter) Allow(host string) bool { return l.take(host, 1) }

// HasCapacity reports whether the host's bucket has a token, without consuming it.
func (l *Limiter) HasCapacity(host string) bool { return l.take(host, 0) }

// take refills the host's bucket and, if it has at least one token, consumes n and returns true. With
// maxHosts buckets, it drops the idle ones.
func (l *Limiter) take(host string, n float64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.now()
	if l.hosts[host] == nil && len(l.hosts) >= maxHosts && now.Sub(l.swept).Abs() >= time.Second {
		l.swept = now
		for h, b := range l.hosts { // a bucket that has refilled completely can be dropped
			if now.Sub(b.last).Seconds() > l.burst/l.perSecond {
				delete(l.hosts, h)
			}
		}
	}
	if l.hosts[host] == nil && len(l.hosts) >= maxHosts {
		host = ""
	}
	b := l.hosts[host]
	if b == nil {
		b = &bucket{tokens: l.burst, last: now}
		l.hosts[host] = b
	}
	b.tokens = min(l.burst, b.tokens+max(0, now.Sub(b.last).Seconds())*l.perSecond)
	b.last = now
	if b.tokens < 1 {
		return false
	}
	b.tokens -= n
	return true
}
