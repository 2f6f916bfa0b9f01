package worker

import (
	"context"
	"sync"

	"mp/allreduce"
	"mp/ops"
)

// deviceSource supplies an all-reduce with gradient vectors that are in device memory; it
// implements allreduce.Source. It copies each bucket's exponents and fixed-point values to the host
// asynchronously, while the backward pass continues.
type deviceSource struct {
	device      *ops.Device
	format      allreduce.Format
	terms       ops.FixedTerms   // the vectors of allreduce.Terms.Shards, and then any accumulator
	readyEvents *ops.ReadyEvents // signal when ranges of the last vector are final; if nil, copies wait for all enqueued work
	addActive   func(delta int)  // starts (1) or stops (-1) counting time as all-reduce time
	fixedPoint  []int32          // pinned memory for all elements

	mu      sync.Mutex
	buckets []*bucketCopy
}

// bucketCopy is an enqueued copy of fixedPoint[lo:hi] to the host.
type bucketCopy struct {
	lo, hi  int
	reading *ops.AsyncRead
	arrived bool // guarded by deviceSource.mu, as is err
	err     error
}

// Exponents writes the exponent of each block in elements [lo, hi) to exponents. It blocks until
// those gradients are computed.
func (d *deviceSource) Exponents(exponents []byte, lo, hi int) error {
	if len(d.terms.Tensors) == 0 {
		return nil
	}
	var reading *ops.AsyncRead
	err := d.device.DoOnSideStreams(func(s *ops.Scope) {
		reading = s.StartExponents(d.terms.Tensors, lo, hi, d.readyEvents)
	})
	if err != nil {
		return err
	}
	return reading.Exponents(exponents) // This waits for the backward pass, so it does not count as busy time.
}

// SetExponents starts to convert elements [lo, hi) to fixed point with the group's exponents, and
// to copy them to the host.
func (d *deviceSource) SetExponents(exponents []byte, lo, hi, _ int) error {
	if len(d.terms.Tensors) == 0 {
		return nil
	}
	d.addActive(1)
	defer d.addActive(-1)
	b := &bucketCopy{lo: lo, hi: hi}
	err := d.device.DoOnSideStreams(func(s *ops.Scope) {
		b.reading = s.StartQuantize(d.terms, lo, exponents, d.format, d.fixedPoint[lo:hi])
	})
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.buckets = append(d.buckets, b)
	return nil
}

// Quantize fills q with the fixed-point values from element lo on, once their copy has completed.
func (d *deviceSource) Quantize(q []int32, _ []byte, lo, _ int) error {
	if len(d.terms.Tensors) == 0 {
		clear(q)
		return nil
	}
	d.addActive(1)
	defer d.addActive(-1)
	if err := d.waitForCopies(lo, lo+len(q)); err != nil {
		return err
	}
	copy(q, d.fixedPoint[lo:])
	return nil
}

// waitForCopies blocks until the copies that SetExponents enqueued for elements [lo, hi) have completed.
func (d *deviceSource) waitForCopies(lo, hi int) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, b := range d.buckets {
		if b.lo >= hi || lo >= b.hi {
			continue
		}
		if !b.arrived {
			b.err = b.reading.Wait()
			b.arrived = true
		}
		if b.err != nil {
			return b.err
		}
	}
	return nil
}

// close waits for any copies that a failed sum left running, because their memory is reused, and
// then frees all copies.
func (d *deviceSource) close() {
	_ = d.waitForCopies(0, len(d.fixedPoint)) // The sum has already returned its error.
	for _, b := range d.buckets {
		b.reading.Free()
	}
}

// Vector copies the i-th shard's vector to the host.
func (d *deviceSource) Vector(i int) (values []float32, err error) {
	err = d.device.Do(context.Background(), func(s *ops.Scope) error {
		values = ops.Values[float32](s, d.terms.Tensors[i])
		return s.Err()
	})
	return values, err
}
