// Package ops is the safe boundary to libtorch. It turns C++ exceptions into errors and frees
// tensors when their scope is closed.
//
// It implements everything that gotorch lacks or gets wrong. Only this package and its subpackages
// import "C". Tensors are gotorch's torch.Tensor. Operations that gotorch has are called through
// it, and all others through libtorch's dispatcher by their ATen name. The package must never
// import model, data or worker.
//
// Start reading at Scope (scope.go), then Device (device.go), then nn.go for the layers.
package ops

// The libraries come from `make libs`; build/libtorch links to the libtorch in use. The paths also
// serve gotorch. It names -ltorch, which would load all of CUDA, so build/lib has an empty one.

// #cgo LDFLAGS: -L${SRCDIR}/../build/lib -L${SRCDIR}/../build/libtorch/lib
// #cgo LDFLAGS: -Wl,--enable-new-dtags -Wl,-rpath,${SRCDIR}/../build/lib -Wl,-rpath,${SRCDIR}/../build/libtorch/lib
// #cgo LDFLAGS: -Wl,--as-needed -Wl,--allow-shlib-undefined -lmpops
// #include <stdlib.h>
// #include "csrc/ops.h"
import "C"

import (
	"errors"
	"fmt"
	"runtime"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"
)

// DType is an element type. The values are those of libtorch and gotorch.
type DType = int8

// The element types that mp uses.
const (
	Uint8    DType = torch.Byte
	Int32    DType = torch.Int
	Int64    DType = torch.Long
	Float32  DType = torch.Float
	Float64  DType = torch.Double
	Bool     DType = torch.Bool
	BFloat16 DType = torch.BFloat16
	Float16  DType = torch.Half
)

// SizeOf returns the size of one element in bytes, or 0 for a type that mp does not use.
func SizeOf(d DType) int {
	switch d {
	case Uint8, Bool:
		return 1
	case BFloat16, Float16:
		return 2
	case Int32, Float32:
		return 4
	case Int64, Float64:
		return 8
	}
	return 0
}

// statusError converts the status and message of a C call into an error that starts with op. It returns nil for
// success. A known device error, such as out of memory, becomes a *DeviceError (classifyError).
func statusError(status C.int, op string, message *[C.MP_ERR]C.char) error {
	if status == C.MP_OK {
		return nil
	}
	return fmt.Errorf("%s: %w", op, classifyError(C.GoString(&message[0])))
}

// handle returns the C handle of t, or nil for the zero Tensor.
func handle(t torch.Tensor) C.mp_tensor {
	if t.T == nil {
		return nil
	}
	return C.mp_tensor(*t.T)
}

// fromHandle wraps a new C handle in a Tensor. Unlike gotorch's tensors it has no finalizer, so a Scope
// or another owner must free it.
func fromHandle(h C.mp_tensor) torch.Tensor {
	if h == nil {
		return torch.Tensor{}
	}
	p := unsafe.Pointer(h)
	return torch.Tensor{T: &p}
}

// Free releases a tensor that no scope owns. It accepts the zero Tensor. Each tensor must be freed
// exactly once.
func Free(t torch.Tensor) {
	if t.T != nil && *t.T != nil {
		C.mp_tensor_free(C.mp_tensor(*t.T))
		*t.T = nil
	}
}

// Defined reports whether t is a tensor rather than the zero value.
func Defined(t torch.Tensor) bool { return t.T != nil && *t.T != nil }

// Numel returns the number of elements of a shape.
func Numel(shape []int64) int64 {
	n := int64(1)
	for _, d := range shape {
		n *= d
	}
	return n
}

// Info describes a tensor.
type Info struct {
	Shape        []int64
	DType        DType
	GPU          int // index of the GPU that holds it, -1 on the CPU
	ChannelsLast bool
	RequiresGrad bool
}

// Describe returns the metadata of t without reading its elements.
func Describe(t torch.Tensor) (Info, error) {
	if !Defined(t) {
		return Info{}, errors.New("describe: undefined tensor")
	}

	var message [C.MP_ERR]C.char
	var dtype, device, last, grad C.int
	status := C.mp_describe(handle(t), &dtype, &device, &last, &grad, &message[0])
	info := Info{DType: DType(dtype), GPU: int(device), ChannelsLast: last != 0, RequiresGrad: grad != 0}
	if err := statusError(status, "describe", &message); err != nil {
		return info, err
	}
	info.Shape = t.Shape()
	runtime.KeepAlive(t)
	return info, nil
}

// Read copies the elements of t, C-contiguous and in its own dtype, into bytes, whose length must be exact.
func Read(t torch.Tensor, bytes []byte) error {
	if !Defined(t) {
		return errors.New("read: undefined tensor")
	}
	var message [C.MP_ERR]C.char
	status := C.mp_read(handle(t), unsafe.Pointer(unsafe.SliceData(bytes)), C.int64_t(len(bytes)), &message[0])
	runtime.KeepAlive(t)
	return statusError(status, "read", &message)
}

// Bytes returns the memory of a dense CPU tensor in storage order, without copying. The slice is
// valid until t is freed.
func Bytes(t torch.Tensor) ([]byte, error) {
	if !Defined(t) {
		return nil, errors.New("bytes: undefined tensor")
	}
	info, err := Describe(t)
	if err != nil {
		return nil, err
	}
	if info.GPU >= 0 {
		return nil, fmt.Errorf("bytes: tensor is on GPU %d; copy it to the CPU first", info.GPU)
	}

	var message [C.MP_ERR]C.char
	var data unsafe.Pointer
	var size C.int64_t
	if err := statusError(C.mp_data(handle(t), &data, &size, &message[0]), "bytes", &message); err != nil {
		return nil, err
	}
	return unsafe.Slice((*byte)(data), int(size)), nil
}
