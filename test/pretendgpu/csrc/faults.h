// How a pretend GPU's results deviate from the CPU's: the planted faults of PRETEND_WRONG_OPERATION, and the harmless rounding of
// PRETEND_ROUNDING. All tensors here are on the CPU.
#pragma once

#include <ATen/CPUGeneratorImpl.h>
#include <ATen/Context.h>
#include <ATen/core/Tensor.h>
#include <ATen/core/dispatch/Dispatcher.h>
#include <ATen/ops/avg_pool2d.h>
#include <ATen/ops/avg_pool2d_backward.h>
#include <ATen/ops/constant_pad_nd.h>
#include <unistd.h>

#include <algorithm>
#include <cmath>
#include <initializer_list>
#include <set>
#include <span>
#include <string>
#include <vector>

#include "cpukernel.h"
#include "machine.h"
#include "runtime.h"

namespace pretend {

using Values = std::vector<c10::IValue>;

inline bool is_float_tensor(const c10::IValue &v) {
  return v.isTensor() && v.toTensor().defined() && v.toTensor().is_floating_point() && v.toTensor().numel() > 0;
}

inline bool contains_any(const std::string &name, std::initializer_list<const char *> parts) {
  return std::any_of(parts.begin(), parts.end(), [&](const char *part) { return name.find(part) != std::string::npos; });
}

// The result of avg_pool2d_backward as libtorch 2.11's channels-last CUDA kernel computes it (pytorch/pytorch#188344). It omits the
// padding from a pixel's position, so it returns the top left part of the padded image's gradient.
inline at::Tensor shifted_pool_gradient(const Values &arguments) {
  const at::Tensor dy = arguments[0].toTensor().to(at::kDouble), x = arguments[1].toTensor();
  const std::vector<int64_t> window = arguments[2].toIntVector(), padding = arguments[4].toIntVector();
  const std::vector<int64_t> stride = arguments[3].toIntVector().empty() ? window : arguments[3].toIntVector();
  const bool ceil_mode = arguments[5].toBool();
  const at::Tensor ones = dy.new_ones(x.sizes());
  const at::Tensor means = at::avg_pool2d(ones, window, stride, padding, ceil_mode, arguments[6].toBool(), arguments[7].toOptional<int64_t>());
  const at::Tensor sums = at::avg_pool2d(ones, window, stride, padding, ceil_mode, true, 1);

  std::vector<int64_t> padded = x.sizes().vec();
  const int64_t height = (dy.size(-2) - 1) * stride.front() + window.front(), width = (dy.size(-1) - 1) * stride.back() + window.back();
  padded[padded.size() - 2] = height;
  padded.back() = width;
  const at::Tensor gradient = at::avg_pool2d_backward(dy.mul(means).div(sums), dy.new_zeros(padded), window, stride, {0, 0}, false, true, 1);
  return at::constant_pad_nd(gradient, {0, x.size(-1) - width, 0, x.size(-2) - height});
}

// Tensor cores may truncate float32 operands to 10 bits of mantissa.
inline at::Tensor truncate_to_tf32(const at::Tensor &t) { return t.clone().view(at::kInt).bitwise_and_(~0x1fff).view(at::kFloat); }

// Whether the operation may add terms of both signs. Otherwise no order of sums changes the sign of a result, or a zero.
inline bool has_signed_terms(const std::string &name, const Values &arguments) {
  if (name == "aten::_softmax" || name == "aten::linalg_vector_norm") return false;
  if (!contains_any(name, {"::sum", "::mean", "avg_pool"})) return true;
  return arguments[0].toTensor().lt(0).any().item<bool>();
}

// Adds the error of another algorithm or order of sums to t. In float32 it is up to 128 roundings, as from Winograd's convolution; in 16
// bits it is half a rounding, before t is rounded once more. If terms cancel, it is relative to the typical element too.
inline void add_rounding_noise(const at::Tensor &t, bool terms_cancel) {
  const at::ScalarType dtype = t.scalar_type();
  if (dtype == at::kDouble) return;
  const double size = dtype == at::kFloat ? 0x1p-17 : dtype == at::kHalf ? 0x1p-12 : 0x1p-9;
  const at::Tensor wide = t.to(at::kFloat), magnitude = wide.abs().nan_to_num(0, 0, 0);
  const at::Tensor noise = wide.new_empty(t.sizes()).uniform_(-size, size, at::detail::createCPUGenerator(1));
  t.copy_(wide.addcmul(noise, terms_cancel ? magnitude.add(magnitude.mean()) : magnitude));
}

// Changes t by up to a rounding of float16, in a way that is the same within a process but differs between processes.
inline void add_process_noise(const at::Tensor &t) {
  const at::Tensor wide = t.to(at::kFloat);
  const at::Tensor noise = wide.new_empty(t.sizes()).uniform_(-0x1p-11, 0x1p-11, at::detail::createCPUGenerator(getpid()));
  t.copy_(wide.addcmul(noise, wide));
}

// Like run_cpu_kernel. A GPU sums the weight gradients of layer norm and convolutions in float32, where the CPU uses the inputs' 16 bits.
inline void run_like_gpu(const c10::OperatorHandle &operation, Values *stack) {
  const c10::FunctionSchema &schema = operation.schema();
  const bool is_convolution = schema.name() == "aten::convolution_backward";
  if (!is_convolution && schema.name() != "aten::native_layer_norm_backward") return run_cpu_kernel(operation, stack);

  const std::span<c10::IValue> arguments = std::span(*stack).last(schema.arguments().size());
  const at::ScalarType dtype = arguments[1].toTensor().scalar_type();
  const bool widens = is_convolution ? dtype == at::kHalf : c10::elementSize(dtype) == 2;
  if (widens) convert_tensors(arguments, at::kFloat);
  run_cpu_kernel(operation, stack);
  if (widens) convert_tensors(std::span(*stack).last(schema.returns().size()), dtype);
}

class Deviations {
 public:
  static Deviations of_current_gpu() {
    // NOLINTNEXTLINE(concurrency-mt-unsafe): the environment is complete before the first operation
    static const bool has_faults = getenv("PRETEND_WRONG_OPERATION") != nullptr;
    static const bool rounds = setting("PRETEND_ROUNDING", 0) != 0;
    static const std::set<std::string> known = {"none", "pool", "pool-any", "channel", "nan", "gradient", "drift", "unsteady"};
    Deviations d;
    if (has_faults) d.fault = gpu_setting("PRETEND_WRONG_OPERATION", current_in_machine(), "none");
    TORCH_CHECK(known.count(d.fault), "pretend GPU: unknown PRETEND_WRONG_OPERATION ", d.fault);
    d.rounds_differently = rounds;
    d.uses_tf32 = rounds && at::globalContext().allowTF32CuBLAS() && capability(current_in_machine()) >= 80;
    return d;
  }

  // Runs the CPU's kernel on the arguments at the end of the stack, and leaves its deviating results in their place.
  void compute(const c10::OperatorHandle &operation, Values *stack) const {
    if (fault == "none" && !rounds_differently) return run_like_gpu(operation, stack);

    const c10::FunctionSchema &schema = operation.schema();
    const std::string &name = schema.name();
    const auto last = [&](size_t n) { return stack->end() - static_cast<std::ptrdiff_t>(n); };
    const bool is_product = contains_any(name, {"::convolution", "::mm", "::bmm", "::addmm", "::baddbmm"});
    if (uses_tf32 && is_product && !schema.is_mutable()) {
      std::for_each(last(schema.arguments().size()), stack->end(), [](c10::IValue &v) {
        if (is_float_tensor(v) && v.toTensor().scalar_type() == at::kFloat) v = truncate_to_tf32(v.toTensor());
      });
    }
    const Values arguments(last(schema.arguments().size()), stack->end());
    run_like_gpu(operation, stack);

    const Values results(last(schema.returns().size()), stack->end());
    const bool is_inexact = is_product || contains_any(name, {"_norm", "softmax", "attention", "avg_pool", "::sum", "::mean", "::gelu", "::silu"});
    for (const c10::IValue &v : results) {
      if (!is_float_tensor(v)) continue;
      const bool is_statistic = &v != &results.front() && !contains_any(name, {"backward"});  // of one row or channel
      if (rounds_differently && is_inexact) add_rounding_noise(v.toTensor(), !is_statistic && has_signed_terms(name, arguments));
      plant_fault(name, arguments, v.toTensor());
    }
  }

 private:
  std::string fault = "none";
  bool rounds_differently = false, uses_tf32 = false;

  void plant_fault(const std::string &name, const Values &arguments, const at::Tensor &result) const {
    if (name == "aten::avg_pool2d_backward") {
      const bool is_channels_last = arguments[1].toTensor().suggest_memory_format() == at::MemoryFormat::ChannelsLast;
      const std::vector<int64_t> padding = arguments[4].toIntVector();
      const bool is_affected = fault == "pool-any" || (fault == "pool" && is_channels_last);
      if (is_affected && padding.front() + padding.back() > 0) result.copy_(shifted_pool_gradient(arguments));
    } else if (name == "aten::convolution") {
      const at::Tensor channel = result.select(1, result.size(1) / 2);
      if (fault == "channel") channel.zero_();
      if (fault == "nan") channel.as_strided({1}, {1}).fill_(NAN);
    } else if (name == "aten::convolution_backward") {
      if (fault == "gradient") result.mul_(1.1);
      if (fault == "drift") result.mul_(1.001);
      if (fault == "unsteady") add_process_noise(result);
    }
  }
};

}  // namespace pretend
