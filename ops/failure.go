package ops

// #include "csrc/failure.h"
// extern void mpHandleTerminate(char *message);
import "C"

import (
	"errors"
	"fmt"
	"sync/atomic"
)

// After a persistent ("sticky") CUDA error every CUDA call of the process fails. Even freeing a pinned
// tensor then throws, in a destructor, which aborts the process (pytorch/pytorch 178154). This file ends the
// process through fastpath.Journal.FailDevice instead:
//
//   - after a hardware error at once, so that no fast path is blamed;
//   - after a kernel's error when Do ends, so that the fast path that ran the kernel can disable itself;
//   - after either when a destructor throws.

// watchedGPU is the GPU that this process has opened last, or nil. It is global, as std::terminate is.
var watchedGPU atomic.Pointer[Device]

// watchForFailure makes every later error of the process check d, a GPU.
func (d *Device) watchForFailure() {
	watchedGPU.Store(d)
	C.mp_on_terminate((*[0]byte)(C.mpHandleTerminate))
}

//export mpHandleTerminate
func mpHandleTerminate(message *C.char) {
	err := classifyError(C.GoString(message))
	watchedGPU.Load().exitIfFailed(err)
}

// checkWatchedGPU returns the GPU's persistent error if it has one, and otherwise err, which a native call has
// returned. It asks CUDA, because cuBLAS, cuDNN and NCCL replace that error with their own, even with a lack of memory.
func checkWatchedGPU(err error) error {
	d := watchedGPU.Load()
	if d == nil {
		return err
	}
	failure := asPersistent(d.probe())
	if failure == nil {
		failure = asPersistent(err)
	}
	if failure == nil {
		return err
	}

	d.failure.CompareAndSwap(nil, failure)
	if failure.origin == originHardware {
		d.FastPaths().FailDevice(fmt.Errorf("GPU %d: %w", d.config.GPU, failure), true)
	}
	return failure
}

// probe returns the error of a trivial CUDA call, or nil.
func (d *Device) probe() error {
	text := C.mp_cuda_probe(C.int(d.config.GPU))
	if text == nil {
		return nil
	}
	return matchError("CUDA error: " + C.GoString(text))
}

// asPersistent returns err as a *DeviceError if it is a persistent one, and otherwise nil.
func asPersistent(err error) *DeviceError {
	e, ok := errors.AsType[*DeviceError](err)
	if !ok || e.origin == originNone {
		return nil
	}
	return e
}

// exitIfFailed ends the process if the GPU has a persistent error. err is the result of the last work,
// which may name the operation.
func (d *Device) exitIfFailed(err error) {
	failure := d.failure.Load()
	if failure == nil {
		return
	}
	if asPersistent(err) == nil {
		err = failure
	}
	d.FastPaths().FailDevice(fmt.Errorf("GPU %d: %w", d.config.GPU, err), failure.origin == originHardware)
}
