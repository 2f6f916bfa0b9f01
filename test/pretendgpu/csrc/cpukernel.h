// Runs libtorch's CPU kernels for the pretend GPU, without the bugs that only they have; see libtorchBugs in ops/libtorchbugs.go.
#pragma once

#include <ATen/core/Tensor.h>
#include <ATen/core/dispatch/Dispatcher.h>

#include <span>
#include <string>
#include <vector>

namespace pretend {

inline void convert_tensors(std::span<c10::IValue> values, at::ScalarType dtype) {
  for (c10::IValue &v : values) {
    if (v.isTensor() && v.toTensor().defined()) v = v.toTensor().to(dtype);
  }
}

// Replaces the arguments at the end of the stack by the operation's results.
inline void run_cpu_kernel(const c10::OperatorHandle &operation, std::vector<c10::IValue> *stack) {
  const c10::FunctionSchema &schema = operation.schema();
  const std::span<c10::IValue> arguments = std::span(*stack).last(schema.arguments().size());
  if (schema.name() == "aten::native_batch_norm_backward") {
    const at::Tensor dy = arguments[0].toTensor(), x = arguments[1].toTensor();
    const bool mixes_layouts = x.dim() == 4 && dy.suggest_memory_format() == x.suggest_memory_format() && dy.is_contiguous() != x.is_contiguous();
    if (mixes_layouts) arguments[0] = dy.clone(at::MemoryFormat::ChannelsLast);
  }
  const bool is_convolution = schema.name() == "aten::convolution" || schema.name() == "aten::convolution_backward";
  const bool widens = is_convolution && arguments[1].toTensor().scalar_type() == at::kBFloat16;
  if (widens) convert_tensors(arguments, at::kFloat);

  operation.redispatchBoxed(c10::DispatchKeySet(c10::DispatchKey::CPU), stack);
  if (widens) convert_tensors(std::span(*stack).last(schema.returns().size()), at::kBFloat16);
}

}  // namespace pretend
