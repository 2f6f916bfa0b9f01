package ops

// #include <stdlib.h>
// #include "csrc/ops.h"
import "C"

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"
)

// Scope owns the tensors that its operations create and frees them in Close, without waiting for
// the garbage collector.
//
// Errors are sticky, as in bufio.Writer: after the first error, operations do nothing and return
// the zero Tensor. Model code can therefore read like a formula, and the scope's creator checks Err
// once. The error contains the operation, the shapes and libtorch's message.
//
// A Scope may be used only on its Device's thread, except for that of DoOnSideStreams.
type Scope struct {
	device *Device
	parent *Scope
	owned  []torch.Tensor
	err    error
	noise  *noiseStream // see KeyNoise; nil means the device's

	tunedGPULayers bool         // see WithTunedGPULayers
	weights        *WeightCache // may be nil

	thirdDerivatives bool     // see AllowThirdDerivatives
	observer         Observer // see Observe; may be nil

	ownErrorBuffer *[C.MP_ERR]C.char // nil on the device's thread
}

// Device returns the device of the scope's tensors.
func (s *Scope) Device() *Device { return s.device }

// Err returns the first error of the scope or of its closed children.
func (s *Scope) Err() error { return s.err }

// Fail records err as the scope's error if it is the first.
func (s *Scope) Fail(err error) {
	if s.err == nil {
		s.err = err
	}
	if err != nil {
		s.device.countReported(err)
	}
}

// Child opens a scope within s. Close it before s.
func (s *Scope) Child() *Scope {
	return &Scope{
		device: s.device, parent: s, err: s.err, noise: s.noise,
		tunedGPULayers: s.tunedGPULayers, weights: s.weights,
		thirdDerivatives: s.thirdDerivatives, observer: s.observer,
	}
}

// Close frees every tensor that the scope owns and propagates its error to the parent. It is
// idempotent.
func (s *Scope) Close() {
	for _, t := range s.owned {
		Free(t)
	}
	s.owned = nil
	if s.parent != nil && s.err != nil {
		s.parent.Fail(s.err)
	}
}

// Run calls f in a child scope and keeps only its result. Intermediate tensors are freed before Run
// returns.
func (s *Scope) Run(f func(c *Scope) torch.Tensor) torch.Tensor {
	c := s.Child()
	defer c.Close()
	out := f(c)
	if c.err != nil {
		return torch.Tensor{}
	}
	return s.own(c.Release(out))
}

// Try calls f in a child scope, and returns that scope's error instead of failing s with it.
func (s *Scope) Try(f func(c *Scope)) error {
	c := s.Child()
	c.parent = nil
	defer c.Close()
	f(c)
	return c.err
}

// Release transfers the ownership of t to the caller, which must free it. If the scope does not own
// t, such as an input or a parameter, Release returns a second handle on it.
func (s *Scope) Release(t torch.Tensor) torch.Tensor {
	if !Defined(t) {
		return torch.Tensor{}
	}
	for i := len(s.owned) - 1; i >= 0; i-- {
		if s.owned[i].T == t.T {
			s.owned[i] = s.owned[len(s.owned)-1]
			s.owned = s.owned[:len(s.owned)-1]
			return t
		}
	}
	return s.record(fromHandle(C.mp_tensor_share(handle(t))), "alias", t)
}

// FreeExcept frees all tensors that the scope owns, except those in keep.
func (s *Scope) FreeExcept(keep ...torch.Tensor) {
	rest := s.owned[:0]
next:
	for _, t := range s.owned {
		for _, k := range keep {
			if k.T == t.T {
				rest = append(rest, t)
				continue next
			}
		}
		Free(t)
	}
	clear(s.owned[len(rest):])
	s.owned = rest
}

// NoGrad runs f with autograd disabled.
func (s *Scope) NoGrad(f func()) {
	before := C.mp_set_grad_enabled(0)
	defer C.mp_set_grad_enabled(before)
	f()
}

// errorBuffer returns the buffer for error messages from C. The scopes of a device's thread share one,
// because it runs one call at a time.
func (s *Scope) errorBuffer() *[C.MP_ERR]C.char {
	if s.ownErrorBuffer != nil {
		return s.ownErrorBuffer
	}
	return &s.device.errorBuffer
}

// own makes s free t in Close, and returns t.
func (s *Scope) own(t torch.Tensor) torch.Tensor {
	if Defined(t) {
		s.owned = append(s.owned, t)
	}
	return t
}

// callGotorch runs f, an operation that gotorch implements. It converts gotorch's panic into a
// scope error and removes the finalizer from the result. rest are the arguments that follow inputs;
// they are needed only to trace the call (see Scope.Record).
func (s *Scope) callGotorch(op string, inputs []torch.Tensor, f func() torch.Tensor, rest ...any) (out torch.Tensor) {
	if s.err != nil {
		return torch.Tensor{}
	}
	for i, t := range inputs { // gotorch would dereference null in C++
		if !Defined(t) {
			s.Fail(fmt.Errorf("%s: argument %d: %w", op, i, errUndefined))
			return torch.Tensor{}
		}
	}
	if s.observer != nil {
		return s.callByName(op, inputs, rest)
	}

	defer func() {
		if p := recover(); p != nil {
			out = torch.Tensor{}
			s.Fail(fmt.Errorf("%s %s: %w", op, formatShapes(inputs), classifyError(fmt.Sprint(p))))
		}
	}()
	out = f()
	runtime.SetFinalizer(out.T, nil)
	runtime.KeepAlive(inputs)

	if s.device.recorder != nil {
		var args []any
		for _, t := range inputs {
			args = append(args, t)
		}
		s.record(out, op, append(args, rest...)...)
	}
	return s.own(out)
}

// call runs the ATen operation name ("conv2d" or "sum.dim_IntList") and returns its first result.
func (s *Scope) call(name string, args ...any) torch.Tensor {
	out := s.callMulti(name, 1, args...)
	return s.record(out[0], name, args...)
}

// callMulti runs an ATen operation and returns its first n results.
func (s *Scope) callMulti(name string, n int, args ...any) []torch.Tensor {
	out := make([]torch.Tensor, n)
	if s.err != nil {
		return out
	}
	if s.observer != nil {
		defer s.observer(name, args)(out)
	}

	op, overload, _ := strings.Cut(name, ".")
	qualified := op
	if !strings.Contains(op, "::") { // csrc/ registers operations in the namespace mp
		qualified = "aten::" + op
	}
	cname := C.CString(qualified)
	coverload := C.CString(overload)
	defer C.free(unsafe.Pointer(cname))
	defer C.free(unsafe.Pointer(coverload))

	var pin runtime.Pinner
	defer pin.Unpin()
	values := make([]C.mp_value, len(args)+1)
	var inputs []torch.Tensor
	for i, arg := range args {
		if err := setValue(&values[i], arg, &pin); err != nil {
			s.Fail(fmt.Errorf("%s: argument %d: %w", op, i, err))
			return out
		}
		if t, ok := arg.(torch.Tensor); ok {
			inputs = append(inputs, t)
		}
	}

	results := make([]C.mp_tensor, max(n, 8))
	var count C.int
	message := s.errorBuffer()
	status := C.mp_call(cname, coverload, &values[0], C.int(len(args)), &results[0], C.int(len(results)), &count, &message[0])
	runtime.KeepAlive(args)
	if status != C.MP_OK {
		s.Fail(statusError(status, op+" "+formatShapes(inputs), message))
		return out
	}

	for i := 0; i < int(count); i++ {
		t := fromHandle(results[i])
		if i < n {
			out[i] = s.own(t)
		} else {
			Free(t)
		}
	}
	return out
}

var errUndefined = errors.New("undefined tensor")

// setValue converts an argument of an ATen call to its C representation. The supported types are
// torch.Tensor, *torch.Tensor (nil is None), int, int64, DType, float64, bool, *Device, []int64,
// []bool, []torch.Tensor, Text and nil (None).
func setValue(v *C.mp_value, arg any, pin *runtime.Pinner) error {
	switch a := arg.(type) {
	case nil:
		v.kind = C.MP_NONE
	case torch.Tensor:
		if !Defined(a) {
			return errUndefined
		}
		v.kind = C.MP_TENSOR
		v.t = handle(a)
	case *torch.Tensor:
		v.kind = C.MP_NONE
		if a != nil && Defined(*a) {
			v.kind = C.MP_TENSOR
			v.t = handle(*a)
		}

	case int:
		v.kind = C.MP_INT
		v.i = C.int64_t(a)
	case int64:
		v.kind = C.MP_INT
		v.i = C.int64_t(a)
	case Text:
		setText(v, a, pin)
	case DType:
		v.kind = C.MP_INT
		v.i = C.int64_t(a)
	case float64:
		v.kind = C.MP_FLOAT
		v.f = C.double(a)
	case *Device:
		v.kind = C.MP_DEVICE
		v.i = C.int64_t(a.config.GPU)
	case bool:
		v.kind = C.MP_BOOL
		v.i = boolToInt(a)

	case []int64:
		v.kind = C.MP_INTS
		v.n = C.int32_t(len(a))
		if len(a) > 0 {
			pin.Pin(&a[0])
			v.ints = (*C.int64_t)(unsafe.Pointer(&a[0]))
		}

	case []bool:
		ints := make([]int64, len(a)+1)
		for i, b := range a {
			ints[i] = int64(boolToInt(b))
		}
		pin.Pin(&ints[0])
		v.kind = C.MP_BOOLS
		v.n = C.int32_t(len(a))
		v.ints = (*C.int64_t)(unsafe.Pointer(&ints[0]))

	case []torch.Tensor:
		handles := make([]C.mp_tensor, len(a)+1)
		for i, t := range a {
			if !Defined(t) {
				return fmt.Errorf("element %d: %w", i, errUndefined)
			}
			handles[i] = handle(t)
		}
		pin.Pin(&handles[0])
		v.kind = C.MP_TENSORS
		v.n = C.int32_t(len(a))
		v.tensors = &handles[0]
	default:
		return fmt.Errorf("unsupported argument type %T", arg)
	}
	return nil
}

func boolToInt(b bool) C.int64_t {
	if b {
		return 1
	}
	return 0
}

// formatShapes formats the shapes of inputs for an error message: "[2 3 8 8] x [4 3 3 3]".
func formatShapes(inputs []torch.Tensor) string {
	var b strings.Builder
	for _, t := range inputs {
		if b.Len() > 0 {
			b.WriteString(" x ")
		}
		if Defined(t) {
			fmt.Fprint(&b, t.Shape())
		} else {
			b.WriteString("undefined")
		}
	}
	return b.String()
}
