package ops

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"
)

// libtorchBug is a bug of libtorch 2.11 that mp can reach, and the way around it.
type libtorchBug struct {
	reports string // issues or pull requests of pytorch/pytorch; empty: none is known
	fixedIn string // the first version of libtorch that is known to have the fix; empty: none
	fault   string

	operations []string // the calls that guard inspects
	// guard returns the replacement of a call that would meet the bug, and nil for any other call, which keeps its bits.
	guard func(s *Scope, call operationCall) replacement
}

// replacement computes the result of a call in another way.
type replacement func(c *Scope) torch.Tensor

// libtorchBugs lists the known bugs. All guards of an operation apply, in this order. A guard calls Scope.call, because
// Scope.Call would apply it again.
//
// These bugs are out of reach: 196431 (bmm) is in a Triton kernel that only Python launches, 196678 (NaN in attention)
// is in cuDNN's attention, which is disabled, and 187506 (CPU attention) needs a direct call of the fused kernel.
var libtorchBugs = []libtorchBug{
	{
		reports: "181600 188031 141831", fixedIn: "2.15, except for upsampling",
		fault:      "GPU: 32-bit indices overflow in tensors of 2^31 elements or more",
		operations: []string{"layer_norm", "rms_norm", "softmax.int", "log_softmax.int", "upsample_nearest2d"},
		guard:      (*Scope).guardHugeTensor,
	},
	{
		reports: "188344", fixedIn: "2.14",
		fault:      "GPU: the channels-last gradient of an average pool with padding is shifted",
		operations: []string{"avg_pool1d", "avg_pool2d"},
		guard:      (*Scope).guardPaddedAveragePool,
	},
	{
		reports:    "175754 186256",
		fault:      "third derivatives of norms treat the mean and the variance as constants",
		operations: []string{"layer_norm", "batch_norm", "instance_norm"},
		guard:      (*Scope).guardThirdDerivativeOfNorm,
	},
	{
		reports: "183946 190245", fixedIn: "2.14",
		fault:      "GPU: group norm rounds its mean and variance to 16 bits before it applies them",
		operations: []string{"group_norm"},
		guard:      (*Scope).guardGroupNorm,
	},
	{
		reports: "196125", fixedIn: "2.15",
		fault:      "GPU: batch norm's backward pass rounds products to 16 bits, unless input and gradient are channels last",
		operations: []string{"batch_norm", "instance_norm"},
		guard:      (*Scope).guardBatchNormProducts,
	},
	{
		reports: "193016", fixedIn: "2.15",
		fault:      "GPU: over 65,536 rows, a norm writes its gradients out of bounds if it has several dimensions, or trains only its bias",
		operations: []string{"layer_norm", "rms_norm"},
		guard:      (*Scope).guardNormOfManyRows,
	},
	{
		reports:    "148476",
		fault:      "GPU: fused attention accesses illegal memory if only the mask needs a gradient",
		operations: []string{"scaled_dot_product_attention"},
		guard:      (*Scope).guardTrainedMask,
	},
	{
		reports: "198922", fixedIn: "2.15",
		fault:      "Ampere, Ada and RTX 50: memory-efficient attention gives NaN at random for heads of 256 features or more",
		operations: []string{"scaled_dot_product_attention"},
		guard:      (*Scope).guardWideHeads,
	},
	{
		reports: "191937", fixedIn: "2.14",
		fault:      "GPU: memory-efficient attention masks the last of 32k+1 queries wrongly if the heads share keys and values",
		operations: []string{"scaled_dot_product_attention"},
		guard:      (*Scope).guardSharedKeys,
	},
	{
		fault:      "GPU: libtorch chooses fused attention for unaligned views, which its kernels reject",
		operations: []string{"scaled_dot_product_attention"},
		guard:      (*Scope).guardUnalignedHeads,
	},
	{
		fault:      "GPU: channel shuffle rejects an image or gradient whose rows are not adjacent",
		operations: []string{"channel_shuffle"},
		guard:      (*Scope).guardShuffleOfView,
	},
	{
		reports: "190112 191701", fixedIn: "2.14",
		fault:      "RTX 50: cuDNN's convolutions access illegal memory with cuBLAS 13.5; PyPI's libtorch has 13.1",
		operations: []string{"conv1d", "conv2d", "conv2d.padding", "conv_transpose2d.input"},
		guard:      (*Scope).guardFaultyCuBLAS,
	},
	{
		fault:      "CPU: with a size of 1, batch norm's backward pass can read a channels-last tensor as contiguous",
		operations: []string{"batch_norm", "instance_norm"},
		guard:      (*Scope).guardAmbiguousLayout,
	},
	{
		fault:      "CPU: with a size of 1, a convolution's weight gradient fails or is wrong if only one channels-last operand is inferred as such",
		operations: []string{"conv2d", "conv2d.padding", "conv_transpose2d.input"},
		guard:      (*Scope).guardAmbiguousConvOperand,
	},
	{
		fault:      "CPU: layer norm sums the gradients of its weight and bias in 16 bits",
		operations: []string{"layer_norm"},
		guard:      (*Scope).guardLayerNormSums,
	},
	{
		fault:      "CPU: oneDNN reads uninitialized memory in the bfloat16 weight gradient of a padded convolution that is narrower than its stride",
		operations: []string{"conv1d", "conv2d", "conv_transpose2d.input"},
		guard:      (*Scope).guardNarrowConv,
	},
	{
		reports:    "169688",
		fault:      "CPU: a strided bfloat16 convolution is wrong if its output is one column",
		operations: []string{"conv2d", "conv2d.padding", "conv_transpose2d.input"},
		guard:      (*Scope).guardColumnConv,
	},
	{
		fault:      "CPU: some bfloat16 convolutions with wide kernels are wrong, corrupt the heap or never return",
		operations: []string{"conv1d", "conv2d", "conv2d.padding", "conv_transpose2d.input"},
		guard:      (*Scope).guardWideKernel,
	},
	{
		fault:      "CPU: oneDNN overflows a buffer in the gradient of a strided 1 x 1 convolution",
		operations: []string{"conv2d"},
		guard:      (*Scope).guardStridedPointwiseConv,
	},
	{
		reports: "178154",
		fault:   "GPU: after a persistent error, freeing pinned memory throws in a destructor; failure.go exits before that",
	},
}

// tryGuards runs the replacement of a call that would meet one of libtorchBugs. ok is false for any other call.
func (s *Scope) tryGuards(name string, args ...any) (y torch.Tensor, ok bool) {
	replace := s.findReplacement(operationCall{name: name, args: args, bugs: libtorchBugs})
	if replace == nil {
		return torch.Tensor{}, false
	}
	// A traced graph has the original call, because the guards apply again when it runs.
	recorder := s.device.recorder
	s.device.recorder = nil
	y = s.Run(replace)
	s.device.recorder = recorder
	return s.record(y, name, args...), true
}

// findReplacement returns the replacement of the first guard that objects to a call, or nil.
func (s *Scope) findReplacement(call operationCall) replacement {
	if s.err != nil || !Defined(call.tensor(0)) {
		return nil
	}
	for i, bug := range call.bugs {
		if !slices.Contains(bug.operations, call.name) {
			continue
		}
		if replace := bug.guard(s, operationCall{name: call.name, args: call.args, bugs: call.bugs[i+1:]}); replace != nil {
			return replace
		}
	}
	return nil
}

// operationCall is a call of an ATen operation. Its arguments are not validated: the accessors return zero values for
// missing ones, and guards leave invalid calls to libtorch, which reports them.
type operationCall struct {
	name string
	args []any
	bugs []libtorchBug // whose guards have yet to see the call
}

// run computes the call, through the remaining guards.
func (call operationCall) run(s *Scope) torch.Tensor {
	if replace := s.findReplacement(call); replace != nil {
		return s.Run(replace)
	}
	return s.call(call.name, call.args...)
}

// with returns a copy of the call with another argument i, which may follow the last.
func (call operationCall) with(i int, arg any) operationCall {
	args := make([]any, max(len(call.args), i+1))
	copy(args, call.args)
	args[i] = arg
	call.args = args
	return call
}

func argumentOf[T any](call operationCall, i int) (arg T) {
	if i < len(call.args) {
		arg, _ = call.args[i].(T)
	}
	return arg
}

func (call operationCall) tensor(i int) torch.Tensor { return argumentOf[torch.Tensor](call, i) }

func (call operationCall) ints(i int) []int64 { return argumentOf[[]int64](call, i) }

// lastInt returns the last of the integers of argument i, which belongs to the width, or a default.
func (call operationCall) lastInt(i int, otherwise int64) int64 {
	values := call.ints(i)
	if len(values) == 0 {
		return otherwise
	}
	return values[len(values)-1]
}

func (call operationCall) hasPadding(i int) bool {
	return slices.ContainsFunc(call.ints(i), func(width int64) bool { return width != 0 })
}

// optional returns the argument for an optional tensor, which is nil if t is undefined.
func optional(t torch.Tensor) any {
	if !Defined(t) {
		return nil
	}
	return t
}
