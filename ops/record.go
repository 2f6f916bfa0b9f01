package ops

import torch "github.com/wangkuiyi/gotorch"

// In this file, to record means to trace ATen calls, from which a network's graph is exported.

// Recorder is called after each successful ATen call, with the arguments in the form that Call
// takes. A second handle on a tensor is reported as "alias".
type Recorder func(name string, args []any, result torch.Tensor)

// Record runs f and reports its ATen calls to r. Custom fused kernels are disabled meanwhile, so
// every operation goes through libtorch.
func (s *Scope) Record(r Recorder, f func()) {
	s.device.recorder = r
	defer func() { s.device.recorder = nil }()
	f()
}

// record reports an ATen call to the active Recorder, if there is one, and returns result.
func (s *Scope) record(result torch.Tensor, name string, args ...any) torch.Tensor {
	if s.device.recorder != nil && s.err == nil {
		s.device.recorder(withOverload(name), args, result)
	}
	return result
}

// withOverload returns the dispatcher's name for an operation of callGotorch, and any other name unchanged.
func withOverload(name string) string {
	switch name {
	case "add", "sub", "mul":
		return name + ".Tensor"
	case "log_softmax":
		return name + ".int"
	}
	return name
}
