package ops

// #include "csrc/ops.h"
import "C"

import (
	"runtime"
	"time"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"
)

// A report is a float64 tensor in which a device says how a step went, so that the host need not wait for it. Its first element is
// 0 until something was no finite number; from then on Update changes nothing that it is given the report for.

// StepsAlone says whether the device can do a whole step without the host: Tally, FixedSum and Update with a report.
func (d *Device) StepsAlone() bool { return C.mp_steps_alone(C.int(d.config.GPU)) != 0 }

// TallySize is the number of elements that Tally writes.
const TallySize = 3

// Tally writes into report [at...] how many images' label has the greatest of the logits [N K], how many one of the five
// greatest, and the mean loss. labels are int64 [N]. A loss that is no finite number stops the report. limbs [32] gets the same,
// with a hash of the images, int64 [1], as tallies travel in a sum.
func (s *Scope) Tally(logits, labels, loss, hash, report torch.Tensor, at int, limbs torch.Tensor) {
	if s.err != nil {
		return
	}
	s.NoGrad(func() {
		c := s.Child()
		defer c.Close()
		logits, loss := c.Contiguous(c.To(logits, Float32)), c.To(loss, Float32)
		if c.err != nil {
			return
		}
		message := c.message()
		if status := C.mp_tally(handle(logits), handle(labels), handle(loss), handle(hash), handle(report), C.int64_t(at), handle(limbs), &message[0]); status != C.MP_OK {
			c.Fail(check(status, "tally", message))
		}
		runtime.KeepAlive([]torch.Tensor{labels, hash})
	})
}

// FixedSum writes into sum [at least n] what allreduce.SumShards makes of the first n elements of vectors where a group of one
// has them all; bits is that of their integers. A value that is no finite number stops the report.
func (s *Scope) FixedSum(sum torch.Tensor, vectors []torch.Tensor, n, bits int, report torch.Tensor) {
	if s.err != nil {
		return
	}
	all, message := handles(vectors), s.message()
	status := C.mp_fixed_sum(unsafe.SliceData(all), C.int(len(all)), C.int64_t(n), C.int(bits), handle(sum), handle(report), &message[0])
	runtime.KeepAlive(vectors)
	if status != C.MP_OK {
		s.Fail(check(status, "sum", message))
	}
}

// Reading is a tensor's content on its way to the host.
type Reading struct{ reading *C.mp_reading }

// ReadLater reads t as it will be after all that the device was asked for so far, without waiting. Values or Free must follow.
func (s *Scope) ReadLater(t torch.Tensor) *Reading {
	if s.err != nil {
		return nil
	}
	r, message := &Reading{}, s.message()
	if status := C.mp_read_later(handle(t), &r.reading, &message[0]); status != C.MP_OK {
		s.Fail(check(status, "read", message))
		return nil
	}
	return r
}

// Values waits for the content of a float64 tensor of n elements, and frees the reading. Any goroutine may call it.
func (r *Reading) Values(n int) ([]float64, error) {
	out := make([]float64, n)
	return out, r.arrived(unsafe.Pointer(unsafe.SliceData(out)), 8*n)
}

// Wait waits until the content has arrived where it was asked to go, and frees the reading.
func (r *Reading) Wait() error { return r.arrived(nil, 0) }

func (r *Reading) arrived(to unsafe.Pointer, bytes int) error {
	defer r.Free()
	var message [C.MP_ERR]C.char
	return check(C.mp_read_arrived(r.reading, to, C.int64_t(bytes), &message[0]), "read", &message)
}

// Free gives the reading up. A nil one is free.
func (r *Reading) Free() {
	if r != nil && r.reading != nil {
		C.mp_reading_free(r.reading)
		r.reading = nil
	}
}

// Clock measures how long a device works.
type Clock struct {
	clock *C.mp_clock // nil on a CPU
	from  time.Time
	took  time.Duration
}

// StartClock begins with what the device is asked for from now on.
func (s *Scope) StartClock() *Clock {
	c, message := &Clock{from: time.Now()}, s.message()
	if s.err == nil && !s.device.IsCPU() {
		s.Fail(check(C.mp_clock_start(C.int(s.device.config.GPU), &c.clock, &message[0]), "start a clock", message))
	}
	return c
}

// Stop ends with what the device was asked for until now. It does not wait.
func (c *Clock) Stop(s *Scope) {
	c.took = time.Since(c.from)
	if message := s.message(); s.err == nil && c.clock != nil {
		s.Fail(check(C.mp_clock_stop(c.clock, &message[0]), "stop a clock", message))
	}
}

// Read waits for the end, and frees the clock: call it once, after Stop.
func (c *Clock) Read() (time.Duration, error) {
	if c.clock == nil {
		return c.took, nil
	}
	var message [C.MP_ERR]C.char
	var seconds C.double
	err := check(C.mp_clock_read(c.clock, &seconds, &message[0]), "read a clock", &message)
	c.clock = nil
	return time.Duration(float64(seconds) * float64(time.Second)), err
}
