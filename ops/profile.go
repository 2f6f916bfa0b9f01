package ops

// #include "csrc/ops.h"
import "C"

import (
	"context"
	"errors"
	"time"
)

// Cost is the time spent in one ATen operation, one kind of autograd node, or one GPU kernel.
type Cost struct {
	Name  string
	Calls int
	Self  time.Duration // excludes nested operations
}

// maxCosts is the number of costs that a profile keeps.
const maxCosts = 256

// Profile runs f and returns the cost of the operations that ran meanwhile on any device of this
// process, most expensive first. It uses libtorch's observers. On a GPU it measures launch time,
// not execution time. Calls must not overlap.
func Profile(f func() error) ([]Cost, error) {
	var message [C.MP_ERR]C.char
	if err := statusError(C.mp_profile_start(&message[0]), "profile", &message); err != nil {
		return nil, err
	}

	err := f()
	var rows [maxCosts]C.mp_cost
	var n C.int
	stopErr := statusError(C.mp_profile_stop(&rows[0], maxCosts, &n, &message[0]), "profile", &message)
	return convertCosts(rows[:n]), errors.Join(err, stopErr)
}

// ProfileKernels is Profile for the device time of a GPU's kernels and copies, also inside CUDA graphs. busy is the time in which
// at least one of them ran. The GPU must be idle when f starts and when it returns.
func (d *Device) ProfileKernels(ctx context.Context, f func() error) (costs []Cost, busy time.Duration, err error) {
	var message [C.MP_ERR]C.char
	err = d.Do(ctx, func(*Scope) error { return statusError(C.mp_trace_start(&message[0]), "trace kernels", &message) })
	if err != nil {
		return nil, 0, err
	}

	err = f()
	var rows [maxCosts]C.mp_cost
	var n C.int
	var nanoseconds C.int64_t
	stopErr := d.Do(context.Background(), func(*Scope) error {
		return statusError(C.mp_trace_stop(&rows[0], maxCosts, &n, &nanoseconds, &message[0]), "trace kernels", &message)
	})
	if stopErr == nil && n == 0 {
		stopErr = errors.New("trace kernels: CUPTI reported none: stop other profilers, such as Nsight or DCGM")
	}
	return convertCosts(rows[:n]), time.Duration(nanoseconds), errors.Join(err, stopErr)
}

func convertCosts(rows []C.mp_cost) []Cost {
	costs := make([]Cost, len(rows))
	for i := range rows {
		costs[i] = Cost{Name: C.GoString(&rows[i].name[0]), Calls: int(rows[i].calls), Self: time.Duration(rows[i].nanoseconds)}
	}
	return costs
}
