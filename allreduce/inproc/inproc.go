// Package inproc implements allreduce.Group for goroutines of one process. Each member reduces one
// slice of the vector in shared memory.
package inproc

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"mp/allreduce"
)

// New returns the members of a new group of size n, which must be positive.
func New(n int) []allreduce.Group {
	g := &group{n: n, done: make(chan struct{}), skew: make([]time.Duration, n)}
	g.max = newCollective[byte](g)
	g.sum = newCollective[int32](g)
	g.exchange = newCollective[byte](g)
	members := make([]allreduce.Group, n)
	for i := range members {
		members[i] = &member{group: g, rank: i}
	}
	return members
}

// group is the state that all members share.
type group struct {
	n    int
	max  *collective[byte]
	sum  *collective[int32]
	done chan struct{} // closed when the group breaks

	exchange *collective[byte] // for Exchange

	mu     sync.Mutex // guards the fields below and the collectives' barriers
	broken bool
	skew   []time.Duration // by rank: total delay behind the first member to reach each collective
}

// collective is the shared state of one kind of operation. It is reused for each call.
type collective[T any] struct {
	*group
	arrived        int           // members that have reached the current barrier
	firstArrival   time.Time     // when the first member entered the current call
	phase          chan struct{} // closed and replaced when the last member reaches the barrier
	data           [][]T         // inputs by rank
	result         []T
	lengthMismatch bool // the inputs differ in length
}

func newCollective[T any](g *group) *collective[T] {
	return &collective[T]{group: g, phase: make(chan struct{}), data: make([][]T, g.n)}
}

type member struct {
	*group
	rank int
}

func (m *member) Rank() int { return m.rank }
func (m *member) Size() int { return m.n }

func (m *member) Max(ctx context.Context, data []byte) error {
	return m.group.max.reduce(ctx, m, data, func(dst, src []byte) {
		for i, x := range src {
			dst[i] = max(dst[i], x)
		}
	})
}

func (m *member) Sum(ctx context.Context, data []int32) error {
	return m.group.sum.reduce(ctx, m, data, func(dst, src []int32) {
		for i, x := range src {
			dst[i] += x
		}
	})
}

// Exchange is an all-gather: it returns every member's message in rank order.
func (m *member) Exchange(ctx context.Context, local []byte) ([][]byte, error) {
	if len(local) > allreduce.MaxMessageBytes {
		return nil, fmt.Errorf("exchange %d bytes: %w", len(local), allreduce.ErrTooLong)
	}
	c := m.exchange
	if err := c.publish(ctx, m, local); err != nil {
		return nil, err
	}
	all := make([][]byte, m.n)
	for i, d := range c.data {
		all[i] = append([]byte{}, d...)
	}
	return all, c.barrier(ctx, m, func() {})
}

// Skew returns, by rank, the total time that the group has waited for each member.
func (m *member) Skew() []time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.skew)
}

// Close breaks the group.
func (m *member) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.broken {
		m.broken = true
		close(m.done)
	}
	return nil
}

// reduce runs three phases, each followed by a barrier: publish the input, reduce this member's
// slice of all inputs, and copy the result.
func (c *collective[T]) reduce(ctx context.Context, m *member, data []T, combine func(dst, src []T)) error {
	if err := c.publish(ctx, m, data); err != nil {
		return err
	}
	if c.lengthMismatch {
		m.Close()
		return fmt.Errorf("%w: reduce %d elements: %w", allreduce.ErrBroken, len(data), allreduce.ErrLength)
	}
	begin := len(data) * m.rank / m.n
	end := len(data) * (m.rank + 1) / m.n
	local := c.result[begin:end]
	copy(local, c.data[0][begin:end])
	for _, d := range c.data[1:] {
		combine(local, d[begin:end])
	}
	if err := c.barrier(ctx, m, func() {}); err != nil {
		return err
	}
	copy(data, c.result)
	return c.barrier(ctx, m, func() {})
}

// publish stores m's input and waits until all members have stored theirs.
func (c *collective[T]) publish(ctx context.Context, m *member, data []T) error {
	return c.barrier(ctx, m, func() {
		now := time.Now()
		c.data[m.rank] = data
		if c.arrived == 1 {
			c.firstArrival = now
			c.lengthMismatch = false
			if cap(c.result) < len(data) {
				c.result = make([]T, len(data))
			}
			c.result = c.result[:len(data)]
		}
		c.skew[m.rank] += now.Sub(c.firstArrival)
		c.lengthMismatch = c.lengthMismatch || len(data) != len(c.result)
	})
}

// barrier blocks until all members have called it. onArrival runs first, with the lock held.
func (c *collective[T]) barrier(ctx context.Context, m *member, onArrival func()) error {
	if err := ctx.Err(); err != nil {
		m.Close()
		return fmt.Errorf("%w: %w", allreduce.ErrBroken, err)
	}
	c.mu.Lock()
	if c.broken {
		c.mu.Unlock()
		return allreduce.ErrBroken
	}
	c.arrived++
	onArrival()
	phase := c.phase
	if c.arrived == c.n {
		c.arrived = 0
		c.phase = make(chan struct{})
		close(phase)
	}
	c.mu.Unlock()
	select {
	case <-phase:
		return nil
	case <-c.done:
		select {
		case <-phase: // the barrier completed before the group broke
			return nil
		default:
			return allreduce.ErrBroken
		}
	case <-ctx.Done():
		m.Close()
		return fmt.Errorf("%w: %w", allreduce.ErrBroken, ctx.Err())
	}
}
