package ops

// #include "csrc/ops.h"
import "C"

import (
	"runtime"
	"unsafe"

	torch "github.com/wangkuiyi/gotorch"
)

// Text is an argument of an operation that is a word, such as the "tanh" of gelu.
type Text string

// Call runs the ATen operation name ("conv2d" or "sum.dim_IntList") and returns its first result. Arguments are of the types that setValue
// knows; those left out at the end have ATen's defaults.
func (s *Scope) Call(name string, args ...any) torch.Tensor {
	if name == "conv2d" {
		args = s.thinned(args)
	}
	if !s.device.IsCPU() {
		if y, ok := s.rewritten(name, args); ok {
			return y
		}
	}
	return s.call(name, args...)
}

// CallAll is Call for an operation of several results, or of a list. It returns all of them, at most 256.
func (s *Scope) CallAll(name string, args ...any) []torch.Tensor {
	if name == "adaptive_max_pool2d" && !s.device.IsCPU() {
		return s.gatheredMaxPool(args[0].(torch.Tensor), args[1])
	}
	out := s.calls(name, 256, args...)
	n := len(out)
	for n > 0 && !Defined(out[n-1]) {
		n--
	}
	return out[:n]
}

// fused runs one of our own operations. ok is false where that leaves the work to the library.
func (s *Scope) fused(name string, inputs []torch.Tensor, call func(y *C.mp_tensor, message *C.char) C.int) (y torch.Tensor, ok bool) {
	if s.device.recorder != nil {
		return torch.Tensor{}, false
	}
	message := s.message()
	var made C.mp_tensor
	status := call(&made, &message[0])
	runtime.KeepAlive(inputs)
	if status != C.MP_OK {
		s.Fail(check(status, name+" "+shapes(inputs), message))
		return torch.Tensor{}, true
	}
	if made == nil {
		return torch.Tensor{}, false
	}
	return s.own(adopt(made)), true
}

// Share returns a second handle on t, which lives as long as the scope whatever becomes of the first.
func (s *Scope) Share(t torch.Tensor) torch.Tensor {
	if s.err != nil || !Defined(t) {
		return torch.Tensor{}
	}
	return s.record(s.own(adopt(C.mp_tensor_share(handle(t)))), "alias", t)
}

// Drop frees a tensor that the scope owns before the scope ends; any other is left alone.
func (s *Scope) Drop(t torch.Tensor) {
	for i := len(s.owned) - 1; i >= 0; i-- {
		if s.owned[i].T == t.T {
			Free(t)
			last := len(s.owned) - 1
			s.owned[i], s.owned[last] = s.owned[last], torch.Tensor{}
			s.owned = s.owned[:last]
			return
		}
	}
}

// LimitMemory lets CPU tensors occupy so many bytes more than now, until the function that it returns is called: an operation that needs
// more fails.
func LimitMemory(more int64) (restore func()) {
	before := C.mp_memory_limit(C.int64_t(HostMemory().Used + more))
	return func() { C.mp_memory_limit(before) }
}

// setText makes an argument of a word.
func setText(v *C.mp_value, text Text, pin *runtime.Pinner) {
	bytes := append([]byte(text), 0)
	pin.Pin(&bytes[0])
	v.kind, v.n, v.text = C.MP_TEXT, C.int32_t(len(text)), (*C.char)(unsafe.Pointer(&bytes[0]))
}
