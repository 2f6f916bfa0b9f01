package ops

import torch "github.com/wangkuiyi/gotorch"

// WithDoubleBackward is like Run, but the layers that f calls can be differentiated twice: convolutions, norms and
// attention are libtorch's plain ones, which are slower and round differently. The custom kernels fail by name in a
// differentiable backward pass.
func (s *Scope) WithDoubleBackward(f func(c *Scope) torch.Tensor) torch.Tensor {
	before := s.device.doubleBackward
	s.device.doubleBackward = true
	defer func() { s.device.doubleBackward = before }()
	return s.Run(f)
}

// AllowThirdDerivatives makes the norms and average pools of s and its later children give correct third derivatives,
// which libtorch's do not; see libtorchBugs. The norms are then slower and round differently.
func (s *Scope) AllowThirdDerivatives() { s.thirdDerivatives = true }

// RetainedGrad is like Grad but keeps the autograd graph, and returns zeros for an input that loss does not depend
// on. If differentiable is set, the gradients have a graph of their own (create_graph), and loss must have been
// computed under WithDoubleBackward.
func (s *Scope) RetainedGrad(loss torch.Tensor, differentiable bool, inputs ...torch.Tensor) []torch.Tensor {
	return s.callMulti("mp::retained_grad", len(inputs), loss, inputs, differentiable)
}
